//! The encoding of transfer chunks. Integers are little-endian.
//!
//! ```text
//! chunk    version u8 | kind u8 | checksum of the previous chunk u64 | body | checksum u64
//! basis    last sequence u64
//! header   index | after | messages | bytes | erasures | last sequence (u64 each) | has time u8 | time i64
//!          | erased sequence u64*
//! ranges   (first u64 | last u64)*; a chunk without ranges ends them
//! messages (sequence u64 | time i64 | expiry u8 [| time i64] | subject | headers | payload)*
//! items    (name | part of the value)*; parts with the same name are joined
//! ```
//!
//! Byte strings have a u32 length. The checksum is XXH3-64, seeded with the stream's group. Chaining the
//! checksums exposes lost, repeated and reordered chunks, and chunks of another transfer.

use bytes::{Buf, BufMut, Bytes, TryGetError};
use store::Timestamp;
use store::record::{Identity, checksum};
use store::stream::{Append, Expiry};

const VERSION: u8 = 1;

/// Bytes that are not valid transfer data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// Written by a newer server.
    #[error("snapshot format {0} is not supported (expected {VERSION}); upgrade this server")]
    Version(u8),
    /// Corrupted, or meant for another stream.
    #[error("a snapshot chunk has the wrong checksum")]
    Checksum,
    /// Truncated or inconsistent.
    #[error("a snapshot chunk has invalid content")]
    Content,
}

impl From<TryGetError> for Malformed {
    fn from(_: TryGetError) -> Self {
        Self::Content
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Basis = 1,
    Header = 2,
    Ranges = 3,
    Messages = 4,
    Items = 5,
    End = 6,
    Repair = 7,
}

const KINDS: [Kind; 7] =
    [Kind::Basis, Kind::Header, Kind::Ranges, Kind::Messages, Kind::Items, Kind::End, Kind::Repair];

/// Starts a chunk. The caller appends the body and calls [`finish`].
pub(super) fn start(kind: Kind, previous: u64) -> Vec<u8> {
    let mut out = vec![VERSION, kind as u8];
    out.put_u64_le(previous);
    out
}

/// Returns the complete chunk and its checksum.
pub(super) fn finish(group: u64, mut out: Vec<u8>) -> (Bytes, u64) {
    let sum = checksum(Identity::new(&[group]), 0, &out);
    out.put_u64_le(sum);
    (out.into(), sum)
}

/// A verified chunk.
pub(super) struct Chunk<'a> {
    pub kind: Kind,
    pub previous: u64,
    pub checksum: u64,
    pub body: &'a [u8],
}

impl<'a> Chunk<'a> {
    pub(super) fn parse(group: u64, bytes: &'a [u8]) -> Result<Self, Malformed> {
        let (covered, sum) = bytes.split_last_chunk().ok_or(Malformed::Content)?;
        let (mut body, sum) = (covered, u64::from_le_bytes(*sum));
        let version = body.try_get_u8()?;
        if version != VERSION {
            return Err(Malformed::Version(version));
        }
        if sum != checksum(Identity::new(&[group]), 0, covered) {
            return Err(Malformed::Checksum);
        }
        let tag = body.try_get_u8()?;
        let kind = KINDS.into_iter().find(|kind| *kind as u8 == tag).ok_or(Malformed::Content)?;
        Ok(Self { kind, previous: body.try_get_u64_le()?, checksum: sum, body })
    }

    pub(super) fn body_of(self, kind: Kind) -> Result<&'a [u8], Malformed> {
        if self.kind == kind { Ok(self.body) } else { Err(Malformed::Content) }
    }
}

/// The summary of a pinned stream.
#[derive(Debug)]
pub(super) struct Header {
    pub index: u64,
    /// The receiver's basis. Only later messages are sent.
    pub after: u64,
    pub messages: u64,
    pub bytes: u64,
    pub erasures: u64,
    pub last_sequence: u64,
    pub last_timestamp: Option<Timestamp>,
    /// The sequences of the latest `erasures`, as far as the sender knows them.
    pub erased: Vec<u64>,
}

impl Header {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        for number in [self.index, self.after, self.messages, self.bytes, self.erasures, self.last_sequence] {
            out.put_u64_le(number);
        }
        out.put_u8(u8::from(self.last_timestamp.is_some()));
        out.put_i64_le(self.last_timestamp.map_or(0, |time| time.0));
        self.erased.iter().for_each(|sequence| out.put_u64_le(*sequence));
    }

    pub(super) fn parse(mut body: &[u8]) -> Result<Self, Malformed> {
        Ok(Self {
            index: body.try_get_u64_le()?,
            after: body.try_get_u64_le()?,
            messages: body.try_get_u64_le()?,
            bytes: body.try_get_u64_le()?,
            erasures: body.try_get_u64_le()?,
            last_sequence: get_sequence(&mut body)?,
            last_timestamp: (body.try_get_u8()? != 0).then_some(Timestamp(body.try_get_i64_le()?)),
            erased: body.chunks(8).map(|mut own| get_sequence(&mut own)).collect::<Result<_, _>>()?,
        })
    }
}

/// Reads a sequence. Stores reserve the top bit.
pub(super) fn get_sequence(body: &mut &[u8]) -> Result<u64, Malformed> {
    u64::try_from(body.try_get_i64_le()?).map_err(|_| Malformed::Content)
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32_le(bytes.len() as u32);
    out.extend_from_slice(bytes);
}

pub(super) fn get_bytes<'a>(body: &mut &'a [u8]) -> Result<&'a [u8], Malformed> {
    let length = body.try_get_u32_le()? as usize;
    body.split_off(..length).ok_or(Malformed::Content)
}

pub(super) fn put_message(out: &mut Vec<u8>, message: &Append<'_>) {
    out.put_u64_le(message.sequence);
    out.put_i64_le(message.timestamp.0);
    match message.expiry {
        Expiry::MaxAge => out.put_u8(0),
        Expiry::Never => out.put_u8(1),
        Expiry::At(time) => {
            out.put_u8(2);
            out.put_i64_le(time.0);
        }
    }
    for part in [message.subject, message.headers, message.payload] {
        put_bytes(out, part);
    }
}

/// Parses messages, which must ascend by sequence.
pub(super) fn messages(mut body: &[u8]) -> Result<Vec<Append<'_>>, Malformed> {
    let mut messages: Vec<Append<'_>> = Vec::new();
    while !body.is_empty() {
        let message = Append {
            sequence: get_sequence(&mut body)?,
            timestamp: Timestamp(body.try_get_i64_le()?),
            expiry: match body.try_get_u8()? {
                0 => Expiry::MaxAge,
                1 => Expiry::Never,
                2 => Expiry::At(Timestamp(body.try_get_i64_le()?)),
                _ => return Err(Malformed::Content),
            },
            subject: get_bytes(&mut body)?,
            headers: get_bytes(&mut body)?,
            payload: get_bytes(&mut body)?,
        };
        if message.sequence <= messages.last().map_or(0, |last| last.sequence) {
            return Err(Malformed::Content);
        }
        messages.push(message);
    }
    Ok(messages)
}
