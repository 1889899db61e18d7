//! Translates between a test that expects one server and a cluster with R3 streams.
//!
//! Requests for R1 streams ask for three replicas instead. Responses lose what only a cluster reports. All
//! edits are textual, so that everything else is still compared byte for byte.

use serde_json::Value;

/// What the test wrote, and what the cluster gets. The odd spacing lets audit advisories be translated back.
const REPLICAS: [(&str, &str); 3] = [
    (r#""num_replicas":1"#, r#""num_replicas" :3"#),
    (r#""num_replicas":0"#, r#""num_replicas"  :3"#),
    (r#""name":"#, r#""num_replicas"   :3,"name":"#),
];
/// Numbers in account info that count every replica.
const USAGE: [&str; 2] = ["memory", "storage"];

/// The body to send in place of a client's.
pub(super) fn request(subject: &str, body: &str) -> String {
    let configures =
        [".STREAM.CREATE.", ".STREAM.UPDATE.", ".STREAM.RESTORE."].iter().any(|api| subject.contains(api));
    let document: Value = serde_json::from_str(if configures { body } else { "" }).unwrap_or_default();
    let config = document.get("config").unwrap_or(&document);
    // These two kinds of stream cannot be replicated.
    if !config.is_object() || config["persist_mode"] == "async" || config["subjects"][0] == ">" {
        return body.to_owned();
    }
    let (from, to) = match config.get("num_replicas").map(Value::as_i64) {
        Some(Some(1)) => REPLICAS[0],
        Some(Some(0)) => REPLICAS[1],
        None => REPLICAS[2],
        Some(_) => return body.to_owned(),
    };
    // Mirrors and sources have names too, so look for the place that takes effect.
    let mut edits =
        body.match_indices(from).map(|(at, _)| [&body[..at], to, &body[at + from.len()..]].concat());
    let is_replicated = |edited: &String| {
        let document: Value = serde_json::from_str(edited).unwrap_or_default();
        document.get("config").unwrap_or(&document)["num_replicas"] == 3
    };
    edits.find(is_replicated).unwrap_or_else(|| body.to_owned())
}

/// The body to deliver in place of the cluster's; `None` for an advisory that a single server does not send.
pub(super) fn response(body: &str) -> Option<String> {
    let Some((kind, _)) =
        body.strip_prefix(r#"{"type":"io.nats.jetstream."#).and_then(|rest| rest.split_once('"'))
    else {
        return Some(body.to_owned());
    };
    if kind.ends_with("_leader_elected") {
        return None;
    }
    let mut body = body.to_owned();
    if kind.ends_with("api_audit") {
        for peer in ["peer0", "peer1", "peer2"] {
            body = body.replace(&format!(r#""server":"{peer}""#), r#""server":"js""#);
        }
    }
    // Audit advisories hold requests and responses as strings.
    for quote in ["\"", "\\\""] {
        let quoted = |text: &str| text.replace('"', quote);
        for (original, sent) in REPLICAS {
            body = body.replace(&quoted(sent), &quoted(original));
        }
        body = body.replace(&quoted(r#""num_replicas":3"#), &quoted(r#""num_replicas":1"#));
        body = body.replace(&quoted(r#","cluster":"r3""#), "");
        // A single server names itself as the leader, in stream info only.
        let is_info = body.contains(&quoted(r#".stream_info_response""#));
        let cluster = if is_info { r#","cluster":{"leader":"js"}"# } else { "" };
        replace_members(&mut body, &quoted(r#","cluster":{"name":"r3""#), &quoted(cluster));
        replace_members(&mut body, &quoted(r#","alternates":["#), "");
    }
    if kind.ends_with("account_info_response") {
        let document: Value = serde_json::from_str(&body).unwrap_or_default();
        for key in USAGE {
            let bytes = document[key].as_u64().unwrap_or(0);
            body = body.replacen(&format!("\"{key}\":{bytes},"), &format!("\"{key}\":{},", bytes / 3), 1);
        }
    }
    Some(body)
}

/// Replaces every member that starts with `opening`, up to its closing bracket.
fn replace_members(body: &mut String, opening: &str, replacement: &str) {
    while let Some(start) = body.find(opening) {
        let mut depth = 0;
        let length = body[start..].find(|letter| {
            depth += i32::from("{[".contains(letter)) - i32::from("}]".contains(letter));
            depth == 0 && "}]".contains(letter)
        });
        let Some(length) = length else { return };
        body.replace_range(start..=start + length, replacement);
    }
}
