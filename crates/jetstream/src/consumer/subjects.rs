//! Parses ack and flow control subjects, in their short form and in the long one of NATS ADR-15.

/// The numbers in an ack subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AckTokens {
    /// How often the message was delivered.
    pub deliveries: u64,
    /// Sequence of the message.
    pub stream_sequence: u64,
    /// The consumer sequence.
    pub consumer_sequence: u64,
    /// Timestamp of the message; zero if unknown.
    pub timestamp: u64,
}

/// A parsed ack subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AckSubject<'a> {
    /// The stream.
    pub stream: &'a str,
    /// The consumer.
    pub consumer: &'a str,
    /// `None` if they are not numbers.
    pub tokens: Option<AckTokens>,
}

/// A parsed reply subject of a flow control request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FlowControlSubject<'a> {
    /// The stream.
    pub stream: &'a str,
    /// The consumer.
    pub consumer: &'a str,
}

/// The tokens that are used: domain, account, stream, consumer and four numbers.
const TOKENS: usize = 8;

/// Splits either form into stream, consumer and the following tokens. Every ack passes through here, so it
/// takes one pass and does not allocate.
fn split<'a>(subject: &'a [u8], prefix: &[u8], following: usize) -> Option<[&'a [u8]; TOKENS]> {
    let rest = subject.strip_prefix(prefix)?;
    let mut tokens = [&rest[..0]; TOKENS];
    let mut count = 0;
    for token in rest.split(|byte| *byte == b'.') {
        if let Some(place) = tokens.get_mut(count) {
            *place = token;
        }
        count += 1;
    }
    let short = 2 + following;
    if count >= short + 2 {
        tokens.rotate_left(2);
    } else if count != short {
        return None;
    }
    Some(tokens)
}

/// Parses decimal digits.
fn number(digits: &[u8]) -> Option<u64> {
    let add = |value: u64, digit: &u8| {
        let digit = digit.wrapping_sub(b'0');
        if digit > 9 { None } else { value.checked_mul(10)?.checked_add(u64::from(digit)) }
    };
    if digits.is_empty() { None } else { digits.iter().try_fold(0, add) }
}

impl<'a> AckSubject<'a> {
    /// Parses `$JS.ACK.<stream>.<consumer>.<deliveries>.<sequence>.<delivery>.<time>.<pending>`, with or
    /// without `<domain>.<account>` before the stream.
    pub fn parse(subject: &'a [u8]) -> Option<Self> {
        let [stream, consumer, deliveries, sequence, position, time, ..] = split(subject, b"$JS.ACK.", 5)?;
        let tokens = || {
            Some(AckTokens {
                deliveries: number(deliveries)?,
                stream_sequence: number(sequence)?,
                consumer_sequence: number(position)?,
                timestamp: number(time).unwrap_or(0),
            })
        };
        let name = |token| std::str::from_utf8(token).ok();
        Some(Self { stream: name(stream)?, consumer: name(consumer)?, tokens: tokens() })
    }
}

impl<'a> FlowControlSubject<'a> {
    /// Parses `$JS.FC.<stream>.<consumer>.<id>`, with or without `<domain>.<account>` before the stream.
    pub fn parse(subject: &'a [u8]) -> Option<Self> {
        let [stream, consumer, ..] = split(subject, b"$JS.FC.", 1)?;
        let name = |token| std::str::from_utf8(token).ok();
        Some(Self { stream: name(stream)?, consumer: name(consumer)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_acknowledgement_subjects_are_read() {
        let tokens = AckTokens {
            deliveries: 2,
            stream_sequence: 33,
            consumer_sequence: 44,
            timestamp: 1_796_206_330_860_469_954,
        };
        let expected = Some(AckSubject { stream: "S", consumer: "c", tokens: Some(tokens) });
        assert_eq!(AckSubject::parse(b"$JS.ACK.S.c.2.33.44.1796206330860469954.0"), expected);
        assert_eq!(AckSubject::parse(b"$JS.ACK._.abcdefgh.S.c.2.33.44.1796206330860469954.0"), expected);
        assert_eq!(
            AckSubject::parse(b"$JS.ACK.hub.abcdefgh.S.c.2.33.44.1796206330860469954.0.more"),
            expected
        );
        assert_eq!(AckSubject::parse(b"$JS.ACK.S.c.1.9.9"), None);
        let unreadable = Some(AckSubject { stream: "S", consumer: "c", tokens: None });
        for subject in ["1.x.9.0.0", "1..9.0.0", "1.+2.9.0.0", "1.18446744073709551616.9.0.0"] {
            let subject = format!("$JS.ACK.S.c.{subject}");
            assert_eq!(AckSubject::parse(subject.as_bytes()), unreadable, "{subject}");
        }
        assert_eq!(AckSubject::parse(b"$JS.ACK.S.c.1.9.9.0.0.0"), None);
    }

    #[test]
    fn both_forms_of_flow_control_subjects_are_read() {
        let expected = Some(FlowControlSubject { stream: "S", consumer: "c" });
        assert_eq!(FlowControlSubject::parse(b"$JS.FC.S.c.a1B2"), expected);
        assert_eq!(FlowControlSubject::parse(b"$JS.FC._.abcdefgh.S.c.a1B2"), expected);
        assert_eq!(FlowControlSubject::parse(b"$JS.FC.S.c"), None);
    }
}
