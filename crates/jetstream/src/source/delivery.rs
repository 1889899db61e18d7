//! Parses the messages of the origin's consumer: deliveries, heartbeats and flow control requests.

use api::jetstream::stream::SEQUENCE_MAX;
use bytes::Bytes;
use codec::header;
use store::Timestamp;

const ACK: &[u8] = b"$JS.ACK.";
const STATUS: &[u8] = b"NATS/1.0 100 ";
const LEADERSHIP_CHANGE: &[u8] = b"NATS/1.0 409 Leadership Change\r\n\r\n";
const LAST_CONSUMER: &[u8] = b"Nats-Last-Consumer";
const STALLED: &[u8] = b"Nats-Consumer-Stalled";

/// Tokens that follow stream and consumer in a reply subject.
const NUMBERS: usize = 5;

/// The fields of an ack subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Delivery<'a> {
    /// Consumer that delivers it.
    pub(crate) consumer: &'a [u8],
    /// How often it was delivered.
    pub(crate) deliveries: u64,
    /// Its sequence in the origin.
    pub(crate) stream: u64,
    /// The consumer sequence.
    pub(crate) number: u64,
    /// When the origin stored it.
    pub(crate) timestamp: Timestamp,
    /// Messages after it.
    pub(crate) pending: u64,
}

impl<'a> Delivery<'a> {
    /// Parses an ack subject of either form. `None` if it is malformed or its sequence is out of range.
    pub(crate) fn parse(reply: &'a [u8]) -> Option<Self> {
        let rest = reply.strip_prefix(ACK)?;
        // The longer form has domain and account in front, and perhaps more at the end.
        let skip = match subject::tokens(rest).count() {
            7 => 1,
            9.. => 3,
            _ => return None,
        };
        let mut tokens = subject::tokens(rest).skip(skip);
        let consumer = tokens.next()?;
        let mut numbers = [0u64; NUMBERS];
        for number in &mut numbers {
            *number = decimal(tokens.next()?)?;
        }
        let [deliveries, stream, number, timestamp, pending] = numbers;
        let timestamp = Timestamp(i64::try_from(timestamp).ok()?);
        if stream > SEQUENCE_MAX {
            return None;
        }
        Some(Self { consumer, deliveries, stream, number, timestamp, pending })
    }
}

/// A status message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Status<'a> {
    FlowControl {
        reply: &'a Bytes,
    },
    /// The consumer has ended with the origin's leader.
    LeadershipChange,
    Heartbeat {
        /// Consumer sequence of the last delivery; zero if absent.
        last: u64,
        /// The reply subject of an unanswered flow control request.
        stalled: Option<&'a [u8]>,
    },
}

impl<'a> Status<'a> {
    /// `None` for a stored message.
    pub(crate) fn parse(block: &'a [u8], payload: &[u8], reply: Option<&'a Bytes>) -> Option<Self> {
        if reply.is_none() && block == LEADERSHIP_CHANGE {
            return Some(Self::LeadershipChange);
        }
        if !payload.is_empty() || !block.starts_with(STATUS) {
            return None;
        }
        if let Some(reply) = reply {
            return Some(Self::FlowControl { reply });
        }
        let last = header::find(block, LAST_CONSUMER).and_then(decimal).unwrap_or(0);
        let stalled = header::find(block, STALLED).filter(|subject| !subject.is_empty());
        Some(Self::Heartbeat { last, stalled })
    }
}

/// A number in decimal digits.
pub(super) fn decimal(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_a_reply_are_read() {
        let short = Delivery::parse(b"$JS.ACK.O.JS_MIRROR_x-y.1.22.3.1796209620109251284.2").unwrap();
        let expected = Delivery {
            consumer: b"JS_MIRROR_x-y",
            deliveries: 1,
            stream: 22,
            number: 3,
            timestamp: Timestamp(1_796_209_620_109_251_284),
            pending: 2,
        };
        assert_eq!(short, expected);
        for long in [
            "$JS.ACK._.h4sh.O.JS_MIRROR_x-y.1.22.3.1796209620109251284.2",
            "$JS.ACK.d.h.O.JS_MIRROR_x-y.1.22.3.1796209620109251284.2.more",
        ] {
            assert_eq!(Delivery::parse(long.as_bytes()), Some(expected), "{long}");
        }
        for bad in [
            "",
            "$JS.FC.O.c.1234",
            "$JS.ACK.O.c.1.2.3.4",
            "$JS.ACK.O.c.1.x.3.4.5",
            "$JS.ACK.O.c.1.9223372036854775808.3.4.5",
            "$JS.ACK.O.c.1.2.3.4.5.6",
        ] {
            assert_eq!(Delivery::parse(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn status_messages_are_told_from_stored_ones() {
        let beat = b"NATS/1.0 100 Idle Heartbeat\r\nNats-Last-Consumer: 7\r\nNats-Last-Stream: 9\r\n\r\n";
        assert_eq!(Status::parse(beat, b"", None), Some(Status::Heartbeat { last: 7, stalled: None }));
        assert_eq!(Status::parse(beat, b"x", None), None);
        let flow = b"NATS/1.0 100 FlowControl Request\r\n\r\n";
        let reply = &Bytes::from_static(b"$JS.FC.O.c.i");
        assert_eq!(Status::parse(flow, b"", Some(reply)), Some(Status::FlowControl { reply }));
        let stalled = b"NATS/1.0 100 Idle Heartbeat\r\nNats-Last-Consumer: 7\r\nNats-Consumer-Stalled: $JS.FC.O.c.i\r\n\r\n";
        let expected = Status::Heartbeat { last: 7, stalled: Some(b"$JS.FC.O.c.i") };
        assert_eq!(Status::parse(stalled, b"", None), Some(expected));
        assert_eq!(Status::parse(b"NATS/1.0\r\nA: b\r\n\r\n", b"", None), None);
    }
}
