//! Counter streams (ADR-49): each subject holds an integer of any size, and each message adds to it.

use std::collections::BTreeMap;

use api::error::jetstream::ErrorCode;
use bytes::Bytes;
use codec::header;
use num_bigint::BigInt;
use serde::{Deserialize, Serialize};

use crate::headers::Known;
use crate::source::mark::Mark;

/// The header with the last value of each sourced counter.
pub(super) const SOURCES: &[u8] = b"Nats-Counter-Sources";
/// The header with a message's increment.
pub(super) const INCREMENT: &[u8] = b"Nats-Incr";

/// Body of a stored counter.
#[derive(Debug, Serialize, Deserialize)]
struct Body {
    val: String,
}

/// The last value of each sourced counter, by origin stream and subject.
type SourceValues = BTreeMap<String, BTreeMap<String, String>>;

/// The state of one counter.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Counter {
    pub(super) value: BigInt,
    /// The value of the `Nats-Counter-Sources` header.
    pub(super) sources: Option<Bytes>,
}

impl Counter {
    /// Reads a counter from its stored message.
    pub(super) fn of(message: &store::stream::Message) -> Result<Self, ErrorCode> {
        let sources =
            header::find(&message.headers, SOURCES).map(|sources| message.headers.slice_ref(sources));
        Ok(Self { value: value(&message.payload)?, sources })
    }

    /// Adds the change of a sourced counter, whose new value is in `payload`. Returns that change.
    pub(super) fn follow(&mut self, mark: &Mark<'_>, payload: &[u8]) -> Result<BigInt, ErrorCode> {
        let broken = ErrorCode::MESSAGE_COUNTER_BROKEN;
        let mut sources: SourceValues = match &self.sources {
            Some(sources) => serde_json::from_slice(sources).map_err(|_| broken)?,
            None => SourceValues::new(),
        };
        let now = value(payload)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let of_stream = sources.entry(text(mark.origin)).or_default();
        let before = of_stream.insert(text(mark.subject.unwrap_or_default()), now.to_string());
        let before = before.and_then(|before| parse(before.as_bytes())).unwrap_or_default();
        let increment = now - before;
        self.value += &increment;
        self.sources = Some(serde_json::to_vec(&sources).map_err(|_| broken)?.into());
        Ok(increment)
    }
}

/// Validates a message's increment, if it has one.
pub(super) fn increment(
    known: &Known<'_>,
    allowed: bool,
    has_payload: bool,
) -> Result<Option<BigInt>, ErrorCode> {
    let Some(text) = known.increment else { return Ok(None) };
    let value = parse(text).ok_or(ErrorCode::MESSAGE_INCR_INVALID)?;
    if !allowed {
        return Err(ErrorCode::MESSAGE_INCR_DISABLED);
    }
    if has_payload {
        return Err(ErrorCode::MESSAGE_INCR_PAYLOAD);
    }
    let forbidden = known.rollup.is_some()
        || known.expected_stream.is_some()
        || known.expected_last.is_some()
        || known.expected_last_subject.is_some()
        || known.expected_last_subject_filter.is_some()
        || known.expected_last_id.is_some();
    if forbidden { Err(ErrorCode::MESSAGE_INCR_INVALID) } else { Ok(Some(value)) }
}

/// Reads a decimal number with an optional sign.
fn parse(text: &[u8]) -> Option<BigInt> {
    let digits = text.strip_prefix(b"-").or_else(|| text.strip_prefix(b"+")).unwrap_or(text);
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let value = BigInt::parse_bytes(digits, 10)?;
    Some(if text.starts_with(b"-") { -value } else { value })
}

/// Parses the body of a stored counter.
fn value(payload: &[u8]) -> Result<BigInt, ErrorCode> {
    let body: Body = serde_json::from_slice(payload).map_err(|_| ErrorCode::MESSAGE_COUNTER_BROKEN)?;
    parse(body.val.as_bytes()).ok_or(ErrorCode::MESSAGE_COUNTER_BROKEN)
}

/// Encodes the body of a stored counter.
pub(super) fn body(value: &BigInt) -> Vec<u8> {
    format!("{{\"val\":\"{value}\"}}").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sourced_counter_adds_its_difference() {
        let mut count = Counter { value: 5.into(), sources: None };
        let mark = Mark::parse(b"O 1 > > c.a id").unwrap();
        assert_eq!(count.follow(&mark, b"{\"val\":\"3\"}"), Ok(3.into()));
        assert_eq!(count.follow(&mark, b"{\"val\":\"-1\"}"), Ok((-4).into()));
        let other = Mark::parse(b"P 1 > > c.a id").unwrap();
        assert_eq!(count.follow(&other, b"{\"val\":\"10\"}"), Ok(10.into()));
        assert_eq!(count.value.to_string(), "14");
        assert_eq!(count.sources.as_deref(), Some(&b"{\"O\":{\"c.a\":\"-1\"},\"P\":{\"c.a\":\"10\"}}"[..]));
        assert_eq!(count.follow(&other, b"x"), Err(ErrorCode::MESSAGE_COUNTER_BROKEN));
        count.sources = Some(Bytes::from_static(b"x"));
        assert_eq!(count.follow(&other, b"{\"val\":\"10\"}"), Err(ErrorCode::MESSAGE_COUNTER_BROKEN));
    }

    #[test]
    fn numbers_of_any_size_and_both_signs_are_read() {
        for (text, value) in [("+7", "7"), ("-7", "-7"), ("007", "7"), ("-0", "0")] {
            assert_eq!(parse(text.as_bytes()).unwrap().to_string(), value);
        }
        let large = "9".repeat(100);
        assert_eq!(value(&body(&parse(large.as_bytes()).unwrap())).unwrap().to_string(), large);
        for text in ["", "-", "1_0", "0x1", " 1", "1.0"] {
            assert_eq!(parse(text.as_bytes()), None, "{text}");
        }
        assert_eq!(value(b"5"), Err(ErrorCode::MESSAGE_COUNTER_BROKEN));
        assert_eq!(value(b"{\"val\":\"x\"}"), Err(ErrorCode::MESSAGE_COUNTER_BROKEN));
    }
}
