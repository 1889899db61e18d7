//! The header block of a message: `NATS/1.0[ status[ text]]`, lines of `Name: value`, and an empty line.
//!
//! Names are case-sensitive, and the first of equal names counts. Parsing never allocates. A server does not validate
//! blocks, so a malformed one is read as nats-server reads it:
//!
//! - Only CRLF ends a line. The first line is skipped, whatever it holds.
//! - Empty lines and lines without a colon are skipped, and do not end the block.
//! - Spaces before a value are not part of it. Tabs and trailing spaces are.
//!
//! Unlike in nats-server, a last line without CRLF is ignored. Replicas parse stored headers when they apply an
//! entry, so changing any of these rules would make servers of different releases disagree.
//!
//! nats-server has other rules for message tracing, which are the mode [`trace`].

mod builder;
pub mod trace;

pub use builder::{Builder, no_responders, without};

/// The QoS with which an MQTT client has published a message.
pub const MQTT_QOS: &str = "Nmqtt-Pub";
/// Whether the account has a stored copy of a live MQTT message, for its subscriptions with QoS 1 or 2.
pub const MQTT_STORED: &str = "Nmqtt-Stored";

const VERSION: &[u8] = b"NATS/1.0";
/// The first line of a block without a status.
const VERSION_LINE: &[u8] = b"NATS/1.0\r\n";
const CRLF: &[u8] = b"\r\n";

/// The names and values of a block, in order.
#[inline]
pub fn fields(block: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    lines(block).filter_map(split_field)
}

/// The value of the first header with this name.
#[inline]
pub fn find<'a>(block: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    fields(block).find(|(found, _)| *found == name).map(|(_, value)| value)
}

/// The non-empty lines after the first, with their line ends.
#[inline]
fn lines(block: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = split_line(block).map_or(&[][..], |(_, rest)| rest);
    std::iter::from_fn(move || {
        loop {
            let (line, after) = split_line(rest)?;
            rest = after;
            if line != CRLF {
                return Some(line);
            }
        }
    })
}

/// Splits after the first CRLF.
#[inline]
fn split_line(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = memchr::memchr_iter(b'\n', text).find(|&end| end > 0 && text[end - 1] == b'\r')?;
    Some(text.split_at(end + 1))
}

/// Splits a line that ends in CRLF into name and value.
#[inline]
fn split_field(line: &[u8]) -> Option<(&[u8], &[u8])> {
    let colon = memchr::memchr(b':', line)?;
    let value = &line[colon + 1..line.len() - CRLF.len()];
    let spaces = value.iter().take_while(|byte| **byte == b' ').count();
    Some((&line[..colon], &value[spaces..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_name_at_the_start_of_a_line_is_found() {
        let block = b"NATS/1.0\r\nX-Nats-Msg-Id: a\r\nNats-Msg-Id-X: c\r\nNats-Msg-Id: b\r\nEmpty:\r\n\
            Nats-Msg-Id: second\r\nOther:   Nats-Ttl: 5\r\n\r\n";
        for (name, expected) in [
            ("Nats-Msg-Id", Some("b")),
            ("X-Nats-Msg-Id", Some("a")),
            ("Msg-Id", None),
            ("Nats-Msg", None),
            ("nats-msg-id", None),
            ("Nats-Ttl", None),
            ("Other", Some("Nats-Ttl: 5")),
            ("Empty", Some("")),
            ("NATS/1.0", None),
            ("", None),
        ] {
            assert_eq!(find(block, name.as_bytes()), expected.map(str::as_bytes), "{name}");
        }
    }

    /// The broker's test `compare::headers` sends such blocks to nats-server too.
    #[test]
    fn malformed_blocks_are_read_by_the_rules_of_each_mode() {
        for (block, by_line, by_trace) in [
            ("", None, None),
            ("NATS/1.0", None, None),
            ("A: b\r\n\r\n", None, None),
            ("NATS/1.0\r\nA:b\r\n", Some("b"), Some("b")),
            ("NATS/1.0\r\nA: b", None, None),
            ("NATS/1.0\r\nA : b\r\n\r\n", None, None),
            ("NATS/1.0\r\n A: b\r\n\r\n", None, None),
            ("NATS/1.0\r\nA: \tb \r\n\r\n", Some("\tb "), Some("b")),
            ("NATS/1.0\r\nA:\r\nA: b\r\n\r\n", Some(""), Some("b")),
            ("NATS/1.0 503\r\nA: b\r\n\r\n", Some("b"), None),
            ("HTTP/1.1\r\nA: b\r\n\r\n", Some("b"), None),
            ("NATS/1.0\r\nno colon\r\nA: b\r\n\r\n", Some("b"), None),
            ("NATS/1.0\r\n\r\nA: b\r\n\r\n", Some("b"), None),
            ("NATS/1.0\nA: b\n\n", None, None),
            ("NATS/1.0\r\nB: c\nA: b\r\n\r\n", None, None),
            ("NATS/1.0\r\nA: b\nc\rd\r\n\r\n", Some("b\nc\rd"), Some("b\nc\rd")),
        ] {
            let traced = trace::fields(block.as_bytes()).find(|field| field.name == b"A");
            assert_eq!(find(block.as_bytes(), b"A"), by_line.map(str::as_bytes), "{block:?}");
            assert_eq!(traced.map(|field| field.value), by_trace.map(str::as_bytes), "{block:?}");
        }
    }
}
