//! Bodies and what the reference says of them; `tests/testdata/decode.json` was recorded from it.

use base64::Engine as _;
use serde::Deserialize;

use super::*;
use crate::jetstream::request;

/// A body, and the text of the refusal in each mode.
#[derive(Deserialize)]
struct Case {
    request: String,
    #[serde(default)]
    body: String,
    #[serde(default)]
    body_base64: String,
    strict: Option<String>,
    lenient: Option<String>,
}

fn refusal(request: &str, body: &[u8], mode: Mode) -> Option<String> {
    fn text<T>(result: Result<T, DecodeError>) -> Option<String> {
        result.err().map(|error| ApiError::from(error).description)
    }
    match request {
        "stream" => text(stream_request(body, mode)),
        "consumer" => text(decode::<request::CreateConsumerRequest>(body, mode)),
        "pause" => text(decode::<request::Pause>(body, mode)),
        "get" => text(decode::<request::MsgGet>(body, mode)),
        "list" => text(decode::<request::StreamList>(body, mode)),
        "names" => text(decode::<request::StreamNames>(body, mode)),
        "consumers" => text(decode::<request::Consumers>(body, mode)),
        "info" => text(decode::<request::StreamInfoDetails>(body, mode)),
        "restore" => text(decode::<request::Restore>(body, mode)),
        "purge" => text(decode::<request::Purge>(body, mode)),
        other => panic!("no such request: {other}"),
    }
}

/// Only the text for an unknown field is that of nats-server. A syntax error behind that field comes first.
fn is_alike(told: Option<&str>, expected: Option<&str>) -> bool {
    let is_unknown = |text: &str| text.starts_with("invalid JSON: json: unknown field ");
    match (told, expected) {
        (Some(told), Some(expected)) if is_unknown(expected) => {
            told == expected || told.contains(" at line ")
        }
        _ => told.is_some() == expected.is_some(),
    }
}

#[test]
fn bodies_are_refused_as_by_the_reference() {
    let cases: Vec<Case> = serde_json::from_str(include_str!("../../../tests/testdata/decode.json")).unwrap();
    assert!(cases.len() > 150, "{}", cases.len());
    let mut failed = 0;
    for case in &cases {
        let body = match case.body_base64.as_str() {
            "" => case.body.clone().into_bytes(),
            text => base64::engine::general_purpose::STANDARD.decode(text).unwrap(),
        };
        for (mode, expected) in [(Mode::Strict, &case.strict), (Mode::Lenient, &case.lenient)] {
            let told = refusal(&case.request, &body, mode);
            if !is_alike(told.as_deref(), expected.as_deref()) {
                failed += 1;
                eprintln!(
                    "{} {mode:?} {}\n  told     {told:?}\n  expected {expected:?}",
                    case.request,
                    body.escape_ascii()
                );
            }
        }
    }
    assert_eq!(failed, 0);
}

#[test]
fn members_are_read_whatever_their_case_and_the_last_counts() {
    let request = stream_request(
        br#"{"NAME":"A","Subjects":["a.\u003e","\ud83d\ude00"],"max_msgs":1,"max_msgs":-5,"pedantic":true,
            "max_age":1000000000,"mirror":{"opt_start_time":"2026-12-02T07:08:09.5Z"},"metadata":{"Key":"v","n":null}}
            {"max_bytes":7,"placement":null}"#,
        Mode::Strict,
    )
    .unwrap();
    let config = request.config;
    assert!(request.pedantic);
    assert_eq!((config.name.as_str(), config.max_msgs, config.max_bytes), ("A", -5, 7));
    assert_eq!(config.subjects, ["a.>", "😀"]);
    assert_eq!(config.max_age, crate::duration::Nanos::from_secs(1));
    assert_eq!(config.mirror.unwrap().opt_start_time, Some("2026-12-02T07:08:09.5Z".parse().unwrap()));
    assert_eq!(config.metadata["Key"], "v");
    assert_eq!(config.metadata["n"], "");
}

#[test]
fn a_refusal_names_the_field_or_the_position() {
    for (config, expected) in [
        (r#"{"backoff":[1,"x"]}"#, "config.backoff[1]: expected a 64-bit integer, found a string"),
        (r#"{"OPT_START_SEQ":-1}"#, "config.opt_start_seq: expected an unsigned 64-bit integer, found -1"),
        (r#"{"metadata":{"a":[]}}"#, "config.metadata.a: expected a string, found an array"),
        (
            r#"{"replay_policy":"x"}"#,
            "config.replay_policy: unknown variant `x`, expected `instant` or `original`",
        ),
        (
            r#"{"opt_start_time":"2026-01-01T00:00:00+24:00"}"#,
            "config.opt_start_time: invalid time \"2026-01-01T00:00:00+24:00\": the zone must be between -23:59 and +23:59",
        ),
        (r#"{"x":1}"#, r#"json: unknown field "x""#),
        ("{,}", "key must be a string at line 1 column 12"),
    ] {
        let told = refusal("consumer", format!(r#"{{"config":{config}}}"#).as_bytes(), Mode::Strict);
        assert_eq!(told, Some(format!("invalid JSON: {expected}")));
    }
}

#[test]
fn invalid_characters_in_a_string_are_replaced() {
    let body = b"{\"filter\":\"\\ud83d-\\ude00\\ud83d\\ud83d\\ude00\xff\\ud7ff\"}";
    let request: request::Purge = decode(body, Mode::Strict).unwrap();
    assert_eq!(request.filter, "\u{fffd}-\u{fffd}\u{fffd}😀\u{fffd}\u{d7ff}");
}

#[test]
fn nesting_cannot_exhaust_the_stack() {
    #[derive(Default, Deserialize)]
    struct Chain {
        #[serde(rename = "x")]
        _next: Option<Box<Self>>,
    }
    let nested = |depth: usize| format!("{}null{}", r#"{"x":"#.repeat(depth), "}".repeat(depth));
    let told = |depth| decode::<Chain>(nested(depth).as_bytes(), Mode::Lenient).err();
    assert_eq!(told(value::DEPTH_MAX.into()), None);
    for depth in [usize::from(value::DEPTH_MAX) + 1, 9_000] {
        assert!(told(depth).unwrap().to_string().ends_with("x: nested deeper than 32 levels"));
    }
    // An unknown field is skipped without recursion.
    assert_eq!(refusal("purge", nested(100_000).as_bytes(), Mode::Lenient), None);
    assert!(refusal("purge", "[".repeat(3_000_000).as_bytes(), Mode::Lenient).is_some());
}

#[test]
fn bodies_that_say_nothing_are_recognised() {
    for body in ["", "{}", "{ }", " {\n} "] {
        assert!(is_empty_request(body.as_bytes()), "{body}");
    }
    for body in ["[]", "x", "{\"a\":1}", "{", "null", "{}{}"] {
        assert!(!is_empty_request(body.as_bytes()), "{body}");
    }
    assert!(
        is_object_or_array(b" {")
            && is_object_or_array(b"[")
            && !is_object_or_array(b"")
            && !is_object_or_array(b"x")
    );
}

#[test]
fn every_cut_and_every_changed_byte_ends_in_an_answer() {
    let body = br#"{"stream_name":"S","config":{"backoff":[1,2],"opt_start_time":"2026-12-02T07:08:09.5+01:00",
        "metadata":{"a":"\u00e9\n"},"filter_subjects":["a","b.*"],"deliver_policy":"new"},"action":"create"}"#;
    for cut in 0..body.len() {
        let _ = refusal("consumer", &body[..cut], Mode::Strict);
        for byte in [0, b'"', b'{', b'\\', b'9', 0xff] {
            let mut changed = body.to_vec();
            changed[cut] = byte;
            let _ = refusal("consumer", &changed, Mode::Strict);
        }
    }
    assert_eq!(refusal("consumer", body, Mode::Strict), None);
}
