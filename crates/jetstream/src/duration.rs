//! Parses durations in Go's syntax, as clients send them in headers and bodies.

/// The nanoseconds in a text such as `1h30m`, `1.5s`, `-20ms` or `0`; `None` if it is invalid or overflows.
pub(crate) fn parse(text: &[u8]) -> Option<i64> {
    api::duration::parse(std::str::from_utf8(text).ok()?, &[]).ok()
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn numbers_with_units_add_up() {
        let cases: [(&str, i64); 9] = [
            ("0", 0),
            ("5ns", 5),
            ("1.5s", 1_500_000_000),
            ("1h30m", 5_400_000_000_000),
            ("-20ms", -20_000_000),
            ("+.5us", 500),
            ("1.s", 1_000_000_000),
            ("2562047h", 9_223_369_200_000_000_000),
            ("1\u{b5}s", 1_000),
        ];
        for (text, nanos) in cases {
            assert_eq!(parse(text.as_bytes()), Some(nanos), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_refused() {
        for text in ["", "-", "5", "s", ".s", "1x", "1s5", " 1s", "1s ", "9999999h", "1..s"] {
            assert_eq!(parse(text.as_bytes()), None, "{text}");
        }
    }
}
