//! Reads the fields of messages and memberships, with limits on their values.

use bytes::{Buf, Bytes};
use codec::{ReadError, varint};

/// The largest index or term accepted from outside, so that arithmetic on them cannot overflow.
pub(crate) const NUMBER_MAX: u64 = 1 << 62;

/// Why a batch or a membership cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input is truncated.
    #[error("input is truncated by at least {missing} bytes")]
    Short {
        /// A lower bound of the missing bytes.
        missing: usize,
    },
    /// The format version is unknown.
    #[error("format version {version} is not supported")]
    Version {
        /// The version found.
        version: u8,
    },
    /// A message is damaged.
    #[error("message has checksum {found:#010x}, expected {expected:#010x}")]
    Checksum {
        /// The stored checksum.
        found: u32,
        /// The computed checksum.
        expected: u32,
    },
    /// The message kind is unknown.
    #[error("message has unknown kind {code}")]
    Kind {
        /// The kind found.
        code: u8,
    },
    /// A number is out of range.
    #[error("number {number} is out of range")]
    Number {
        /// The number.
        number: u64,
    },
    /// The terms in an append decrease or exceed the leader's.
    #[error("entry {index} has term {term}, expected {floor} to {ceiling}")]
    Term {
        /// Index of the entry.
        index: u64,
        /// Its term.
        term: u64,
        /// The preceding term.
        floor: u64,
        /// The leader's term.
        ceiling: u64,
    },
    /// A membership contradicts itself.
    #[error("membership has no voter, or a member that is zero or listed twice")]
    Membership,
}

pub(crate) fn take_byte(input: &mut impl Buf) -> Result<u8, DecodeError> {
    if input.has_remaining() { Ok(input.get_u8()) } else { Err(DecodeError::Short { missing: 1 }) }
}

pub(crate) fn take_bytes(input: &mut Bytes, len: usize) -> Result<Bytes, DecodeError> {
    if len > input.len() {
        return Err(DecodeError::Short { missing: len - input.len() });
    }
    Ok(input.split_to(len))
}

pub(crate) fn take_version(input: &mut impl Buf, expected: u8) -> Result<(), DecodeError> {
    let version = take_byte(input)?;
    if version == expected { Ok(()) } else { Err(DecodeError::Version { version }) }
}

pub(crate) fn take_number(input: &mut (impl Buf + AsRef<[u8]>), max: u64) -> Result<u64, DecodeError> {
    let (number, length) = varint::decode(input.as_ref()).map_err(|error| match error {
        ReadError::Short { missing } => DecodeError::Short { missing },
        ReadError::OutOfRange => DecodeError::Number { number: u64::MAX },
    })?;
    input.advance(length);
    if number > max { Err(DecodeError::Number { number }) } else { Ok(number) }
}
