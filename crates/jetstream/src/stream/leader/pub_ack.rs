//! Publish acks. They are encoded by hand, for speed and to match nats-server byte for byte.

use api::ApiError;
use bytes::{BufMut, Bytes, BytesMut};

use crate::facts::Identity;

/// Acks share allocations of this size.
const CHUNK: usize = 8 * 1024;

/// The field that marks a duplicate. nats-server writes the space too.
const DUPLICATE: &str = ",\"duplicate\": true";

/// Most digits of a sequence.
const NUMBER: usize = 20;

/// The ack that is due when a message is applied.
#[derive(Debug)]
pub(super) enum Ack {
    None,
    /// The sequence, sent to this subject.
    Plain(Bytes),
    Detailed(Box<DetailedAck>),
    Fast(Box<FastAck>),
}

/// The ack of a counter, a whole batch or a dead letter.
#[derive(Debug, Default)]
pub(super) struct DetailedAck {
    pub(super) reply: Bytes,
    /// The value of the counter.
    pub(super) value: Option<String>,
    pub(super) duplicate: bool,
    /// The message is a dead letter, and the stream meets its conditions.
    pub(super) kept: bool,
    /// The id of the batch and its number of messages.
    pub(super) batch: Option<(Bytes, u64)>,
}

/// A message of a fast batch. It is acknowledged if it completes a group.
#[derive(Debug)]
pub(super) struct FastAck {
    pub(super) batch: Bytes,
    /// Its sequence within the batch.
    pub(super) sequence: u64,
    pub(super) reply: Bytes,
    /// It is a ping, which is answered in any case.
    pub(super) is_ping: bool,
}

/// Encodes the acks of one stream.
#[derive(Debug)]
pub(super) struct PubAcks {
    /// The text before the sequence.
    start: Box<[u8]>,
    /// `,"stream":<name>,"seq":0}`, the end of a refusal.
    refusal: Box<[u8]>,
    chunk: BytesMut,
}

impl PubAcks {
    pub(super) fn new(identity: &Identity) -> Self {
        let name = quoted(&identity.name);
        let domain = match &identity.domain {
            Some(domain) => format!("\"domain\":{},", quoted(domain)),
            None => String::new(),
        };
        Self {
            start: format!("{{\"stream\":{name},{domain}\"seq\":").into_bytes().into(),
            refusal: refusal_end(&name).into_bytes().into(),
            chunk: BytesMut::new(),
        }
    }

    pub(super) fn release_chunk(&mut self) {
        self.chunk = BytesMut::new();
    }

    fn begin(&mut self, sequence: u64, more: usize) {
        let needed = self.start.len() + NUMBER + 1 + more;
        if self.chunk.capacity() < needed {
            self.chunk.reserve(needed.max(CHUNK));
        }
        self.chunk.put_slice(&self.start);
        self.chunk.put_slice(itoa::Buffer::new().format(sequence).as_bytes());
    }

    /// The ack of a stored message.
    pub(super) fn stored(&mut self, sequence: u64) -> Bytes {
        self.begin(sequence, 0);
        self.chunk.put_u8(b'}');
        self.chunk.split().freeze()
    }

    /// The ack of a counter, a batch or a dead letter.
    pub(super) fn detailed(&mut self, sequence: u64, detailed: &DetailedAck) -> Bytes {
        let mut more = String::new();
        if let Some(value) = &detailed.value {
            more.push_str(",\"val\":");
            more.push_str(&quoted(value));
        }
        if detailed.duplicate {
            more.push_str(DUPLICATE);
        }
        if detailed.kept {
            more.push_str(",\"kept\":true");
        }
        if let Some((id, count)) = &detailed.batch {
            more.push_str(",\"batch\":");
            more.push_str(&quoted(&String::from_utf8_lossy(id)));
            more.push_str(",\"count\":");
            more.push_str(itoa::Buffer::new().format(*count));
        }
        self.begin(sequence, more.len());
        self.chunk.put_slice(more.as_bytes());
        self.chunk.put_u8(b'}');
        self.chunk.split().freeze()
    }

    /// The ack of a duplicate.
    pub(super) fn duplicate(&mut self, sequence: u64) -> Bytes {
        self.begin(sequence, DUPLICATE.len());
        self.chunk.put_slice(DUPLICATE.as_bytes());
        self.chunk.put_u8(b'}');
        self.chunk.split().freeze()
    }

    /// The answer to a refused message.
    pub(super) fn refused(&self, error: &ApiError) -> Bytes {
        refusal(error, &self.refusal)
    }
}

/// The answer to a message that the stream with this name has refused.
pub fn publish_error(stream: &str, error: &ApiError) -> Bytes {
    refusal(error, refusal_end(&quoted(stream)).as_bytes())
}

fn refusal_end(quoted_name: &str) -> String {
    format!(",\"stream\":{quoted_name},\"seq\":0}}")
}

fn refusal(error: &ApiError, end: &[u8]) -> Bytes {
    let description = quoted(&error.description);
    let (code, number) = (error.code, error.err_code);
    let start =
        format!("{{\"error\":{{\"code\":{code},\"err_code\":{number},\"description\":{description}}}");
    [start.as_bytes(), end].concat().into()
}

/// Encodes a JSON string with nats-server's escaping.
pub(super) fn quoted(text: &str) -> String {
    match api::json::to_vec(text) {
        Ok(json) => String::from_utf8_lossy(&json).into_owned(),
        // A string always has a JSON form.
        Err(_) => String::from("\"\""),
    }
}

#[cfg(test)]
mod tests {
    use api::error::jetstream::ErrorCode;
    use store::Timestamp;

    use super::*;

    fn acks(domain: Option<&str>) -> PubAcks {
        PubAcks::new(&Identity {
            account: "A".into(),
            name: "S".into(),
            group: 1,
            domain: domain.map(Into::into),
            created: Timestamp(0),
            early_config_version: None,
        })
    }

    #[test]
    fn acks_match_nats_server_byte_for_byte() {
        let mut acks = acks(None);
        assert_eq!(acks.stored(1), &br#"{"stream":"S","seq":1}"#[..]);
        assert_eq!(
            acks.duplicate(u64::MAX),
            &br#"{"stream":"S","seq":18446744073709551615,"duplicate": true}"#[..]
        );
        let batch = Some((Bytes::from_static(b"i"), 3));
        let batch = DetailedAck { batch, ..DetailedAck::default() };
        assert_eq!(acks.detailed(7, &batch), &br#"{"stream":"S","seq":7,"batch":"i","count":3}"#[..]);
        let counter = DetailedAck { value: Some("-2".into()), ..DetailedAck::default() };
        assert_eq!(acks.detailed(7, &counter), &br#"{"stream":"S","seq":7,"val":"-2"}"#[..]);
        let refused = r#"{"error":{"code":400,"err_code":10071,"description":"wrong last sequence: 2"},"stream":"S","seq":0}"#;
        assert_eq!(acks.refused(&ErrorCode::STREAM_WRONG_LAST_SEQUENCE.because(2)), refused.as_bytes());
        assert_eq!(self::acks(Some("D")).stored(1), &br#"{"stream":"S","domain":"D","seq":1}"#[..]);
    }
}
