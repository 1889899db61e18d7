//! Checksummed frames, bound to their file and position.
//!
//! ```text
//! length u32 | guard u32 | checksum u64 | body
//! ```
//!
//! Numbers are little-endian. The length is that of the body and is never zero, so unwritten space is never a
//! frame. The guard is half of a hash of identity, position and length. It validates the length before the
//! body is read, so a file can be searched for frames in one pass. The checksum is XXH3-64 of the body,
//! seeded with the whole hash.
//!
//! The identity names the file and its generation. A frame therefore fails verification if it was written to
//! the wrong offset or file, or is left over in a recycled file.

use twox_hash::XxHash3_64;

/// Bytes before the body.
pub const HEADER_BYTES: usize = 16;

/// Multiplier of the first round of [`mix`], from the finaliser of SplitMix64.
const MIX_FIRST: u64 = 0xbf58_476d_1ce4_e5b9;
/// Multiplier of the second round.
const MIX_SECOND: u64 = 0x94d0_49bb_1331_11eb;

/// Identifies a file and its generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity(u64);

impl Identity {
    /// Derives an identity from numbers such as the file's sequence and a random stamp. Their order matters.
    #[must_use]
    pub fn new(parts: &[u64]) -> Self {
        Self(parts.iter().fold(parts.len() as u64, |state, part| mix(state ^ part).wrapping_add(*part)))
    }

    /// The seed of a frame's guard and checksum.
    #[inline]
    fn seed(self, position: u64, length: u32) -> u64 {
        mix(mix(self.0 ^ position).wrapping_add(u64::from(length)))
    }
}

/// Every bit of the result depends on every bit of the value.
#[inline]
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(MIX_FIRST);
    let value = (value ^ (value >> 27)).wrapping_mul(MIX_SECOND);
    value ^ (value >> 31)
}

/// A reason why bytes are not a valid frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The bytes end before the header does.
    #[error("truncated frame header of {have} bytes")]
    TruncatedHeader {
        /// Bytes available.
        have: usize,
    },
    /// The space was never written.
    #[error("nothing was written")]
    Empty,
    /// The header does not belong to this file and position.
    #[error("invalid frame header")]
    Guard,
    /// The header is valid, but the body is truncated.
    #[error("truncated frame: {have} of {need} bytes")]
    TruncatedBody {
        /// Length of header and body.
        need: usize,
        /// Bytes available.
        have: usize,
    },
    /// The header is valid, but the body is corrupt.
    #[error("a body of {length} bytes has checksum {computed:016x} instead of {stored:016x}")]
    Checksum {
        /// Length of the body.
        length: usize,
        /// The checksum in the header.
        stored: u64,
        /// The checksum of the body as read.
        computed: u64,
    },
}

/// Checksum of `bytes` at `position` in the file `identity`, for data stored without a frame.
#[inline]
#[must_use]
pub fn checksum(identity: Identity, position: u64, bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot_with_seed(identity.seed(position, bytes.len() as u32), bytes)
}

/// The hasher that gives the [`checksum`] of `length` bytes which arrive in parts.
pub(crate) fn checksum_in_parts(identity: Identity, position: u64, length: u32) -> XxHash3_64 {
    XxHash3_64::with_seed(identity.seed(position, length))
}

/// Appends a frame around `body`, which is not empty and shorter than 4 GiB, to `out`.
pub fn encode(out: &mut Vec<u8>, identity: Identity, position: u64, body: &[u8]) {
    let start = begin(out);
    out.extend_from_slice(body);
    finish(out, start, identity, position);
}

/// Begins a frame at the end of `out` and returns its start. The bytes appended before [`finish`] are its
/// body.
pub fn begin(out: &mut Vec<u8>) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    start
}

/// Completes the frame at `start` of `out`, which will be written at `position` of its file.
pub fn finish(out: &mut [u8], start: usize, identity: Identity, position: u64) {
    let (header, body) = out[start..].split_at_mut(HEADER_BYTES);
    assert!(!body.is_empty() && body.len() <= u32::MAX as usize, "a body of {} bytes", body.len());
    let length = body.len() as u32;
    let seed = identity.seed(position, length);
    header[..4].copy_from_slice(&length.to_le_bytes());
    header[4..8].copy_from_slice(&(seed as u32).to_le_bytes());
    header[8..].copy_from_slice(&XxHash3_64::oneshot_with_seed(seed, body).to_le_bytes());
}

/// Verifies the frame header at the start of `bytes` and returns the length of the body.
#[inline]
pub fn body_length(bytes: &[u8], identity: Identity, position: u64) -> Result<usize, FrameError> {
    let Some((fields, _)) = bytes.split_at_checked(HEADER_BYTES) else {
        return Err(FrameError::TruncatedHeader { have: bytes.len() });
    };
    let length = u32_at(fields, 0);
    if length == 0 {
        return Err(if fields.iter().all(|byte| *byte == 0) { FrameError::Empty } else { FrameError::Guard });
    }
    if u32_at(fields, 4) != identity.seed(position, length) as u32 {
        return Err(FrameError::Guard);
    }
    Ok(length as usize)
}

/// Verifies the frame at the start of `bytes` and returns its body.
#[inline]
pub fn decode(bytes: &[u8], identity: Identity, position: u64) -> Result<&[u8], FrameError> {
    let length = body_length(bytes, identity, position)?;
    let need = HEADER_BYTES + length;
    let Some(body) = bytes.get(HEADER_BYTES..need) else {
        return Err(FrameError::TruncatedBody { need, have: bytes.len() });
    };
    let stored = u64_at(bytes, 8);
    let computed = checksum(identity, position, body);
    if stored != computed {
        return Err(FrameError::Checksum { length, stored, computed });
    }
    Ok(body)
}

/// Reads the number at `offset`, which must be in bounds.
#[inline]
pub(crate) fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    let mut number = [0; 4];
    number.copy_from_slice(&bytes[offset..offset + 4]);
    u32::from_le_bytes(number)
}

/// Reads the number at `offset`, which must be in bounds.
#[inline]
pub(crate) fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    let mut number = [0; 8];
    number.copy_from_slice(&bytes[offset..offset + 8]);
    u64::from_le_bytes(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(body: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        encode(&mut out, Identity::new(&[7, 1]), 4096, body);
        out
    }

    #[test]
    fn a_frame_round_trips() {
        for length in [1, 7, 16, 240, 241, 5000] {
            let body = vec![0xa5; length];
            let mut bytes = frame(&body);
            bytes.extend_from_slice(b"what follows");
            assert_eq!(decode(&bytes, Identity::new(&[7, 1]), 4096), Ok(body.as_slice()));
        }
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        let good = frame(b"payload of a frame");
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&bad, Identity::new(&[7, 1]), 4096).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn a_wrong_offset_file_or_generation_is_detected() {
        let bytes = frame(b"payload");
        assert_eq!(decode(&bytes, Identity::new(&[7, 1]), 4104), Err(FrameError::Guard));
        assert_eq!(decode(&bytes, Identity::new(&[7, 2]), 4096), Err(FrameError::Guard));
        assert_eq!(decode(&bytes, Identity::new(&[1, 7]), 4096), Err(FrameError::Guard));
        assert_ne!(Identity::new(&[0]), Identity::new(&[0, 0]));
    }

    #[test]
    fn truncation_empty_space_and_corruption_have_distinct_errors() {
        let identity = Identity::new(&[7, 1]);
        let bytes = frame(b"payload");
        assert_eq!(decode(&bytes[..15], identity, 4096), Err(FrameError::TruncatedHeader { have: 15 }));
        assert_eq!(
            decode(&bytes[..22], identity, 4096),
            Err(FrameError::TruncatedBody { need: 23, have: 22 })
        );
        assert_eq!(decode(&[0; 64], identity, 4096), Err(FrameError::Empty));
        let mut bad = bytes;
        bad[20] ^= 1;
        assert!(matches!(decode(&bad, identity, 4096), Err(FrameError::Checksum { length: 7, .. })));
    }
}
