//! The texts of Go's JSON decoder, for which Myelin has its own. Codes and the rest of the answer must still be equal.

/// The text before a reason and the text that ends it, in an API error and in a status.
const FRAMES: [(&str, &str); 2] = [("invalid JSON: ", "\""), ("400 Bad Request - ", r"\r\n")];
/// The starts of the reasons that may differ. That for an unknown field is not among them.
const GO_REASONS: [&str; 9] = [
    "invalid character ",
    "unexpected end of JSON",
    "unexpected EOF",
    "json: cannot unmarshal ",
    "can not unmarshal ",
    "parsing time ",
    "unknown compression algorithm",
    "unknown priority policy",
    "unknown consumer action",
];

/// Whether `expected` has a reason of Go's decoder, and `seen` differs only in that reason.
pub(super) fn differs_in_wording(seen: &str, expected: &str) -> bool {
    let (Some([before, reason, after]), Some(seen)) = (split(expected), split(seen)) else { return false };
    GO_REASONS.iter().any(|start| reason.starts_with(start)) && [before, after] == [seen[0], seen[2]]
}

/// A line before its reason, the reason, and the rest.
fn split(line: &str) -> Option<[&str; 3]> {
    FRAMES.iter().find_map(|(start, end)| {
        let (before, rest) = line.split_at(line.find(start)? + start.len());
        let (length, _) = rest.match_indices(end).find(|(at, _)| !rest[..*at].ends_with('\\'))?;
        Some([before, &rest[..length], &rest[length..]])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reason_of_the_go_decoder_may_differ() {
        let line = |code, reason, total| {
            format!(
                r#"{{"error":{{"err_code":{code},"description":"invalid JSON: {reason}"}},"total":{total}}}"#
            )
        };
        let (go, own) = (r#"can not unmarshal \"\\\"x\\\"\""#, r#"a: invalid time \"x\""#);
        assert!(differs_in_wording(&line(10025, own, 0), &line(10025, go, 0)));
        assert!(!differs_in_wording(&line(10003, own, 0), &line(10025, go, 0)));
        assert!(!differs_in_wording(&line(10025, own, 1), &line(10025, go, 0)));
        assert!(!differs_in_wording(&line(10025, own, 0), &line(10025, r#"json: unknown field \"a\""#, 0)));

        let status = |text| format!(r#""NATS/1.0 {text}\r\n\r\n""#);
        let go = status("400 Bad Request - unexpected end of JSON input");
        assert!(differs_in_wording(&status("400 Bad Request - EOF"), &go));
        assert!(!differs_in_wording(&status("404 No Messages"), &go));
        assert!(!differs_in_wording(&go, &status("400 Bad Request - heartbeat value too large")));
    }
}
