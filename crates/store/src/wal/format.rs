//! Encoding of segment headers and frame bodies. The [module documentation](super) gives the layouts.

use crate::crypt::{ENVELOPE_BYTES, Envelope};
use crate::record::{self, Identity, u64_at};

use super::{GroupId, HardState, Record};

/// Offset of the first frame.
pub(super) const DATA_START: u64 = 4096;
/// Frames begin at multiples of this.
pub(super) const ALIGN: usize = 8;
/// The version to write, and the highest that can be read.
pub(super) const VERSION: u16 = 4;
/// The last version without positions and summaries.
const VERSION_WITHOUT_BASE: u16 = 2;
/// Length of the body of an entry without its payload.
pub(super) const ENTRY_FIXED: usize = 25;
/// Length of the bodies of marks, closes and floors.
pub(super) const CONTROL_BODY_BYTES: usize = 9;

const MAGIC: &[u8; 8] = b"MYELNWAL";
pub(super) const HEADER_COPY: usize = 2048;
/// The part of the header that all versions share, so that older servers can refuse newer segments by name.
const HEADER_BYTES: usize = 136;
const ENVELOPE_AT: usize = 56;
const ENCRYPTED: u16 = 1;

const ENTRY: u8 = 1;
pub(super) const HARD_STATE: u8 = 2;
pub(super) const RELEASED: u8 = 3;
pub(super) const REMOVED: u8 = 4;
const MARK: u8 = 5;
const CLOSED: u8 = 6;
const FLOOR: u8 = 7;
const MEMBERSHIP: u8 = 8;
pub(super) const DESCRIPTOR: u8 = 9;
pub(super) const RESET: u8 = 10;
const COPY: u8 = 11;
const RELOCATED: u8 = 12;
const SUMMARY: u8 = 13;
const PADDING: u8 = 14;

/// The header of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) sequence: u64,
    pub(super) stamp: u64,
    pub(super) previous: u64,
    pub(super) previous_end: u64,
    pub(super) floor: u64,
    pub(super) envelope: Option<Envelope>,
    /// WAL position of the first frame; `None` before version 3.
    pub(super) base: Option<u64>,
}

/// A reason why a header cannot be used.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum HeaderError {
    /// Written by a later version.
    Version(u16),
    /// Neither copy verifies.
    Damaged,
}

impl Header {
    /// Identity of the frames of the segment.
    pub(super) fn identity(&self) -> Identity {
        Identity::new(&[self.sequence, self.stamp])
    }

    /// Encodes all bytes before the first frame.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut header = Vec::with_capacity(HEADER_BYTES);
        header.extend_from_slice(MAGIC);
        let version = if self.base.is_some() { VERSION } else { VERSION_WITHOUT_BASE };
        header.extend_from_slice(&version.to_le_bytes());
        header.extend_from_slice(&if self.envelope.is_some() { ENCRYPTED } else { 0 }.to_le_bytes());
        header.extend_from_slice(&[0; 4]);
        for number in [self.sequence, self.stamp, self.previous, self.previous_end, self.floor] {
            header.extend_from_slice(&number.to_le_bytes());
        }
        header.extend_from_slice(&self.envelope.unwrap_or([0; ENVELOPE_BYTES]));
        let sum = record::checksum(Identity::new(&[self.sequence]), 0, &header);
        header.extend_from_slice(&sum.to_le_bytes());
        if let Some(base) = self.base {
            header.extend_from_slice(&base.to_le_bytes());
            let sum = record::checksum(Identity::new(&[self.sequence]), 0, &header);
            header.extend_from_slice(&sum.to_le_bytes());
        }
        let mut page = vec![0; DATA_START as usize];
        page[..header.len()].copy_from_slice(&header);
        page[HEADER_COPY..HEADER_COPY + header.len()].copy_from_slice(&header);
        page
    }

    /// Decodes the first page of the segment with this sequence.
    pub(super) fn decode(page: &[u8], sequence: u64) -> Result<Self, HeaderError> {
        match Self::decode_copy(page, sequence) {
            Err(HeaderError::Damaged) => {
                Self::decode_copy(page.get(HEADER_COPY..).unwrap_or_default(), sequence)
            }
            result => result,
        }
    }

    fn decode_copy(bytes: &[u8], sequence: u64) -> Result<Self, HeaderError> {
        let verified = |length: usize| {
            let (fields, sum) = bytes.get(..length).ok_or(HeaderError::Damaged)?.split_at(length - 8);
            let expected = record::checksum(Identity::new(&[sequence]), 0, fields);
            let is_intact = fields.starts_with(MAGIC) && u64_at(sum, 0) == expected;
            is_intact.then_some(fields).ok_or(HeaderError::Damaged)
        };
        let fields = verified(HEADER_BYTES)?;
        let base = match u16::from_le_bytes([fields[8], fields[9]]) {
            ..=VERSION_WITHOUT_BASE => None,
            3..=VERSION => Some(u64_at(verified(HEADER_BYTES + 16)?, HEADER_BYTES)),
            later => return Err(HeaderError::Version(later)),
        };
        let mut envelope = [0; ENVELOPE_BYTES];
        envelope.copy_from_slice(&fields[ENVELOPE_AT..]);
        let is_encrypted = u16::from_le_bytes([fields[10], fields[11]]) & ENCRYPTED != 0;
        Ok(Self {
            sequence: u64_at(fields, 16),
            stamp: u64_at(fields, 24),
            previous: u64_at(fields, 32),
            previous_end: u64_at(fields, 40),
            floor: u64_at(fields, 48),
            envelope: is_encrypted.then_some(envelope),
            base,
        })
    }
}

/// The content of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Body<'a> {
    /// A record of a group.
    Record(Record<'a>),
    /// This segment was synced up to here.
    Mark(u64),
    /// The segment with this sequence follows.
    Closed(u64),
    /// Segments before this sequence may be missing.
    Floor(u64),
    /// An entry that is being relocated.
    Copy(Record<'a>),
    /// The preceding copies, which end at index `last`, replace the entries of the group.
    Relocated { group: GroupId, last: u64 },
    /// An encoded [`super::summary::Summary`].
    Summary(&'a [u8]),
    /// This many zero bytes.
    Padding(usize),
}

/// One record in a summary.
#[derive(Debug, Clone, Copy)]
pub(super) struct Item {
    pub(super) offset: u64,
    /// The frame kind.
    pub(super) kind: u8,
    pub(super) group: GroupId,
    /// Zero for kinds without an index.
    pub(super) index: u64,
}

impl<'a> Body<'a> {
    /// The body's summary item, if it belongs to a group.
    pub(super) fn item(&self, offset: u64) -> Option<Item> {
        let (kind, group, index) = match *self {
            Self::Record(Record::Entry { group, index, .. }) => (ENTRY, group, index),
            Self::Record(Record::HardState { group, .. }) => (HARD_STATE, group, 0),
            Self::Record(Record::Released { group, index, .. }) => (RELEASED, group, index),
            Self::Record(Record::Descriptor { group, .. }) => (DESCRIPTOR, group, 0),
            Self::Record(Record::Reset { group, index, .. }) => (RESET, group, index),
            Self::Record(Record::Removed { group }) => (REMOVED, group, 0),
            Self::Copy(record) => return Self::Record(record).item(offset),
            Self::Relocated { group, last } => (RELOCATED, group, last),
            Self::Mark(_) | Self::Closed(_) | Self::Floor(_) | Self::Summary(_) | Self::Padding(_) => {
                return None;
            }
        };
        Some(Item { offset, kind, group, index })
    }

    /// The encoded length.
    pub(super) fn length(&self) -> usize {
        match self {
            Self::Record(Record::Entry { payload, .. }) => ENTRY_FIXED + payload.len(),
            Self::Record(Record::HardState { .. }) => 33,
            Self::Record(Record::Released { .. } | Record::Reset { .. }) => 33,
            Self::Record(Record::Descriptor { bytes, .. }) => 9 + bytes.len(),
            Self::Record(Record::Removed { .. }) => 9,
            Self::Mark(_) | Self::Closed(_) | Self::Floor(_) => CONTROL_BODY_BYTES,
            Self::Copy(record) => 1 + Self::Record(*record).length(),
            Self::Relocated { .. } => 17,
            Self::Summary(bytes) => 1 + bytes.len(),
            Self::Padding(zeros) => 1 + zeros,
        }
    }

    /// Appends the encoded body to `out`.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let mut put = |kind: u8, numbers: &[u64]| {
            out.push(kind);
            numbers.iter().for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
        };
        match *self {
            Self::Record(Record::Entry { group, index, term, is_membership, payload }) => {
                put(if is_membership { MEMBERSHIP } else { ENTRY }, &[group.0, index, term]);
                out.extend_from_slice(payload);
            }
            Self::Record(Record::HardState { group, state }) => {
                put(HARD_STATE, &[group.0, state.term, state.vote, state.commit]);
            }
            Self::Record(Record::Released { group, index, term, checkpoint }) => {
                put(RELEASED, &[group.0, index, term, checkpoint]);
            }
            Self::Record(Record::Removed { group }) => put(REMOVED, &[group.0]),
            Self::Record(Record::Descriptor { group, bytes }) => {
                put(DESCRIPTOR, &[group.0]);
                out.extend_from_slice(bytes);
            }
            Self::Record(Record::Reset { group, index, term, checkpoint }) => {
                put(RESET, &[group.0, index, term, checkpoint]);
            }
            Self::Copy(record) => {
                put(COPY, &[]);
                Self::Record(record).encode(out);
            }
            Self::Relocated { group, last } => put(RELOCATED, &[group.0, last]),
            Self::Summary(bytes) => {
                put(SUMMARY, &[]);
                out.extend_from_slice(bytes);
            }
            Self::Padding(zeros) => {
                put(PADDING, &[]);
                out.resize(out.len() + zeros, 0);
            }
            Self::Mark(offset) => put(MARK, &[offset]),
            Self::Closed(next) => put(CLOSED, &[next]),
            Self::Floor(oldest) => put(FLOOR, &[oldest]),
        }
    }

    /// Returns `None` if the bytes are not a valid body.
    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (kind, rest) = bytes.split_first()?;
        let numbers = |count: usize| (rest.len() == count * 8).then_some(rest);
        Some(match *kind {
            ENTRY | MEMBERSHIP => {
                let (fields, payload) = rest.split_at_checked(ENTRY_FIXED - 1)?;
                let group = GroupId(u64_at(fields, 0));
                Self::Record(Record::Entry {
                    group,
                    index: u64_at(fields, 8),
                    term: u64_at(fields, 16),
                    is_membership: *kind == MEMBERSHIP,
                    payload,
                })
            }
            HARD_STATE => {
                let fields = numbers(4)?;
                let state = HardState {
                    term: u64_at(fields, 8),
                    vote: u64_at(fields, 16),
                    commit: u64_at(fields, 24),
                };
                Self::Record(Record::HardState { group: GroupId(u64_at(fields, 0)), state })
            }
            RELEASED => {
                // Segments of version 1 do not name the checkpoint.
                let (fields, checkpoint) = match numbers(4) {
                    Some(fields) => (fields, u64_at(fields, 24)),
                    None => (numbers(3)?, 0),
                };
                let (index, term) = (u64_at(fields, 8), u64_at(fields, 16));
                Self::Record(Record::Released { group: GroupId(u64_at(fields, 0)), index, term, checkpoint })
            }
            REMOVED => Self::Record(Record::Removed { group: GroupId(u64_at(numbers(1)?, 0)) }),
            DESCRIPTOR => {
                let (group, bytes) = rest.split_at_checked(8)?;
                Self::Record(Record::Descriptor { group: GroupId(u64_at(group, 0)), bytes })
            }
            RESET => {
                let fields = numbers(4)?;
                let [group, index, term, checkpoint] = [0, 8, 16, 24].map(|at| u64_at(fields, at));
                Self::Record(Record::Reset { group: GroupId(group), index, term, checkpoint })
            }
            COPY if matches!(rest.first(), Some(&(ENTRY | MEMBERSHIP))) => {
                let Self::Record(entry) = Self::decode(rest)? else { return None };
                Self::Copy(entry)
            }
            RELOCATED => {
                let fields = numbers(2)?;
                Self::Relocated { group: GroupId(u64_at(fields, 0)), last: u64_at(fields, 8) }
            }
            SUMMARY => Self::Summary(rest),
            PADDING => Self::Padding(rest.len()),
            MARK => Self::Mark(u64_at(numbers(1)?, 0)),
            CLOSED => Self::Closed(u64_at(numbers(1)?, 0)),
            FLOOR => Self::Floor(u64_at(numbers(1)?, 0)),
            _ => return None,
        })
    }
}

/// The next multiple of [`ALIGN`].
pub(super) fn aligned(length: usize) -> usize {
    length.next_multiple_of(ALIGN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_is_read_from_either_copy() {
        for (envelope, base) in [(None, None), (Some([7; ENVELOPE_BYTES]), Some(77))] {
            let header =
                Header { sequence: 9, stamp: 1, previous: 8, previous_end: 5000, floor: 3, envelope, base };
            let page = header.encode();
            for bit in 0..page.len() * 8 {
                let mut bad = page.clone();
                bad[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(Header::decode(&bad, 9).as_ref(), Ok(&header), "bit {bit}");
            }
            let mut bad = page;
            bad[20] ^= 1;
            bad[HEADER_COPY + 20] ^= 1;
            assert_eq!(Header::decode(&bad, 9), Err(HeaderError::Damaged));
        }
    }

    #[test]
    fn a_header_of_another_file_or_version_is_refused() {
        let header = Header {
            sequence: 9,
            stamp: 1,
            previous: 8,
            previous_end: 5000,
            floor: 3,
            envelope: None,
            base: Some(0),
        };
        assert_eq!(Header::decode(&header.encode(), 8), Err(HeaderError::Damaged));
        assert_eq!(Header::decode(&header.encode()[..100], 9), Err(HeaderError::Damaged));
        let mut later = header.encode();
        later[8] = VERSION as u8 + 1;
        let sum = record::checksum(Identity::new(&[9]), 0, &later[..HEADER_BYTES - 8]);
        later[HEADER_BYTES - 8..HEADER_BYTES].copy_from_slice(&sum.to_le_bytes());
        assert_eq!(Header::decode(&later, 9), Err(HeaderError::Version(VERSION + 1)));
    }

    #[test]
    fn bodies_round_trip_and_invalid_ones_are_rejected() {
        let group = GroupId(5);
        let bodies = [
            Body::Record(Record::Entry { group, index: 1, term: 2, is_membership: false, payload: b"" }),
            Body::Record(Record::Entry {
                group,
                index: 1,
                term: 2,
                is_membership: false,
                payload: b"payload",
            }),
            Body::Record(Record::HardState { group, state: HardState { term: 1, vote: 2, commit: 3 } }),
            Body::Record(Record::Released { group, index: 1, term: 2, checkpoint: 3 }),
            Body::Record(Record::Removed { group }),
            Body::Record(Record::Reset { group, index: 1, term: 2, checkpoint: 3 }),
            Body::Relocated { group, last: 4 },
            Body::Mark(1),
            Body::Closed(2),
            Body::Floor(3),
        ];
        for body in bodies {
            let mut bytes = Vec::new();
            body.encode(&mut bytes);
            assert_eq!(bytes.len(), body.length());
            assert_eq!(Body::decode(&bytes), Some(body));
            if !matches!(body, Body::Record(Record::Entry { .. })) {
                assert_eq!(Body::decode(&bytes[..bytes.len() - 1]), None);
            }
        }
        let released =
            [&[RELEASED][..], &[5, 0, 0, 0, 0, 0, 0, 0], &[1, 0, 0, 0, 0, 0, 0, 0], &[2; 8]].concat();
        let term = u64::from_le_bytes([2; 8]);
        let first_version = Record::Released { group, index: 1, term, checkpoint: 0 };
        assert_eq!(Body::decode(&released), Some(Body::Record(first_version)));
        assert_eq!(Body::decode(&[0; 9]), None);
        assert_eq!(Body::decode(&[]), None);
        assert_eq!(Body::decode(&[ENTRY; 20]), None);
    }
}
