//! S2's stream format: an identifier, then frames with a kind, a length and usually a checksum.

use bytes::{Buf, BytesMut};

use super::Error;
use super::block::{self, CONTENT_BYTES_MAX};
use super::{crc, search};

/// Uncompressed size of a written block. Snappy finds no matches beyond this distance.
const BLOCK_BYTES: usize = search::CONTENT_BYTES_MAX;
/// Size of a frame's kind and length.
const HEADER: usize = 4;
/// Size of a frame's checksum.
const SUM: usize = 4;
/// Longest data frame: an incompressible block with the worst-case overhead.
const FRAME_BYTES_MAX: usize = SUM + 32 + CONTENT_BYTES_MAX + CONTENT_BYTES_MAX / 6;

const PACKED: u8 = 0x00;
const PLAIN: u8 = 0x01;
/// Most bytes of skipped frames in a row: one frame of the largest size.
const PADDING_MAX: usize = HEADER + (1 << 24);
/// Frames of this and higher kinds may be skipped.
const SKIPPABLE: u8 = 0x80;
const IDENTIFIER: u8 = 0xff;
const S2: &[u8] = b"S2sTwO";
const SNAPPY: &[u8] = b"sNaPpY";

/// How hard a [`Packer`] tries to compress. All results are read in the same way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Effort {
    /// Only frames and checksums.
    None,
    /// Snappy's encoder.
    #[default]
    Fast,
    /// Tries 4 earlier positions for each match.
    Better,
    /// Tries 32.
    Best,
}

/// Writes content as frames.
#[derive(Debug, Default)]
pub struct Packer {
    content: Vec<u8>,
    begun: bool,
    effort: Effort,
}

impl Packer {
    /// Sets the effort for later blocks.
    pub fn set_effort(&mut self, effort: Effort) {
        self.effort = effort;
    }

    /// Buffers content, and appends each full block to `out` as a frame.
    pub fn write(&mut self, mut content: &[u8], out: &mut Vec<u8>) {
        while self.content.len() + content.len() >= BLOCK_BYTES {
            let (now, rest) = content.split_at(BLOCK_BYTES - self.content.len());
            self.content.extend_from_slice(now);
            self.flush(out);
            content = rest;
        }
        self.content.extend_from_slice(content);
    }

    /// Appends the buffered content as a frame.
    pub fn flush(&mut self, out: &mut Vec<u8>) {
        if !self.begun {
            self.begun = true;
            put_header(IDENTIFIER, S2.len(), out);
            out.extend_from_slice(S2);
        }
        if self.content.is_empty() {
            return;
        }
        let start = out.len();
        out.extend_from_slice(&[0; HEADER]);
        out.extend_from_slice(&crc::masked(&self.content).to_le_bytes());
        match self.effort {
            Effort::None => {}
            Effort::Fast => block::encode(&self.content, out),
            Effort::Better => search::encode(&self.content, 4, out),
            Effort::Best => search::encode(&self.content, 32, out),
        }
        let mut kind = PACKED;
        if self.effort == Effort::None || out.len() - start - HEADER - SUM >= self.content.len() {
            kind = PLAIN;
            out.truncate(start + HEADER + SUM);
            out.extend_from_slice(&self.content);
        }
        let length = (out.len() - start - HEADER) as u32;
        out[start..start + HEADER].copy_from_slice(&(length << 8 | u32::from(kind)).to_le_bytes());
        self.content.clear();
    }
}

fn put_header(kind: u8, length: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(&((length as u32) << 8 | u32::from(kind)).to_le_bytes());
}

/// Reads content from frames, which arrive in chunks of any size.
#[derive(Debug, Default)]
pub struct Unpacker {
    input: BytesMut,
    /// The remaining bytes of a skipped frame.
    skip: usize,
    /// The bytes of the skipped frames since the last content.
    padding: usize,
    begun: bool,
    content_max: Option<usize>,
}

impl Unpacker {
    /// Refuses later frames that hold more than this, compressed or not. `None` allows all that S2 allows.
    pub fn set_content_max(&mut self, bytes: Option<usize>) {
        self.content_max = bytes;
    }

    /// Buffers input. Call `next` until it returns false, so that at most one partial frame stays buffered.
    pub fn push(&mut self, bytes: &[u8]) {
        let skipped = self.skip.min(bytes.len());
        self.skip -= skipped;
        self.input.extend_from_slice(&bytes[skipped..]);
    }

    /// Appends the content of the next frame. False if it needs more bytes first.
    pub fn next(&mut self, out: &mut Vec<u8>) -> Result<bool, Error> {
        while let Some(header) = self.input.first_chunk::<HEADER>() {
            let word = u32::from_le_bytes(*header);
            let (kind, length) = (word as u8, (word >> 8) as usize);
            if !self.begun && kind != IDENTIFIER {
                return Err(frame_error(format!("it begins with a frame of kind {kind:#04x}")));
            }
            if kind >= SKIPPABLE && kind != IDENTIFIER {
                self.padding += HEADER + length;
                if self.padding > PADDING_MAX {
                    return Err(frame_error(format!(
                        "padding exceeds the size limit of {PADDING_MAX} bytes"
                    )));
                }
                self.pass_over(length);
                continue;
            }
            check(kind, length)?;
            self.check_size(length.saturating_sub(SUM))?;
            if self.input.len() < HEADER + length {
                return Ok(false);
            }
            let frame = self.input.split_to(HEADER + length);
            let body = &frame[HEADER..];
            if kind == IDENTIFIER {
                if body != S2 && body != SNAPPY {
                    return Err(frame_error(format!(
                        "unknown identifier {:?}",
                        String::from_utf8_lossy(body)
                    )));
                }
                self.begun = true;
                continue;
            }
            if kind == PACKED && self.content_max.is_some() {
                self.check_size(snap::raw::decompress_len(&body[SUM..]).unwrap_or(usize::MAX))?;
            }
            content(kind, body, out)?;
            self.padding = 0;
            return Ok(true);
        }
        Ok(false)
    }

    /// Whether the input so far ends at a frame boundary.
    pub fn is_empty(&self) -> bool {
        self.input.is_empty() && self.skip == 0
    }

    fn check_size(&self, bytes: usize) -> Result<(), Error> {
        match self.content_max {
            Some(max) if bytes > max => {
                Err(frame_error(format!("a frame holds {bytes} bytes; the limit is {max}")))
            }
            _ => Ok(()),
        }
    }

    fn pass_over(&mut self, length: usize) {
        self.input.advance(HEADER);
        let there = length.min(self.input.len());
        self.input.advance(there);
        self.skip = length - there;
    }
}

fn frame_error(reason: String) -> Error {
    Error::Frame { reason }
}

/// Checks a frame's kind and length.
fn check(kind: u8, length: usize) -> Result<(), Error> {
    let possible = match kind {
        IDENTIFIER => length..=length.min(S2.len()),
        PACKED => SUM..=FRAME_BYTES_MAX,
        PLAIN => SUM..=SUM + CONTENT_BYTES_MAX,
        _ => return Err(frame_error(format!("unknown frame of kind {kind:#04x}"))),
    };
    if possible.contains(&length) {
        return Ok(());
    }
    Err(frame_error(format!("frame of kind {kind:#04x} with {length} bytes")))
}

fn content(kind: u8, body: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
    let start = out.len();
    let Some((sum, stored)) = body.split_first_chunk::<SUM>() else { unreachable!("the length was checked") };
    if kind == PACKED {
        block::decode(stored, out)?;
    } else {
        out.extend_from_slice(stored);
    }
    if crc::masked(&out[start..]) != u32::from_le_bytes(*sum) {
        return Err(Error::Block { size: stored.len(), reason: "checksum mismatch" });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pack(content: &[u8]) -> Vec<u8> {
        let (mut packer, mut out) = (Packer::default(), Vec::new());
        content.chunks(1000).for_each(|part| packer.write(part, &mut out));
        packer.flush(&mut out);
        out
    }

    fn unpack(bytes: &[u8], cut: usize) -> Result<Vec<u8>, Error> {
        let (mut unpacker, mut out) = (Unpacker::default(), Vec::new());
        for part in bytes.chunks(cut) {
            unpacker.push(part);
            while unpacker.next(&mut out)? {}
        }
        assert!(unpacker.is_empty());
        Ok(out)
    }

    fn random(length: usize) -> Vec<u8> {
        let mut state = 0x2545_F491_4F6C_DD1Du64;
        let next = |_| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state as u8
        };
        (0..length).map(next).collect()
    }

    #[test]
    fn content_round_trips_in_chunks_of_any_size() {
        let mut content = b"subject subject subject".repeat(5000);
        content.extend(random(100_000));
        let packed = pack(&content);
        assert!(packed.len() < content.len());
        for cut in [1, 7, 4096, packed.len()] {
            assert_eq!(unpack(&packed, cut).unwrap(), content, "{cut}");
        }
        assert_eq!(unpack(&pack(b""), 3).unwrap(), b"");
    }

    #[test]
    fn snappy_readers_understand_it() {
        let content = b"subject subject subject".repeat(5000);
        let mut packed = pack(&content);
        packed[4..10].copy_from_slice(SNAPPY);
        let mut read = Vec::new();
        std::io::Read::read_to_end(&mut snap::read::FrameDecoder::new(&packed[..]), &mut read).unwrap();
        assert_eq!(read, content);
        assert_eq!(unpack(&packed, 100).unwrap(), content);
    }

    #[test]
    fn frames_of_other_kinds() {
        let mut bytes = pack(b"one");
        bytes.extend_from_slice(&[0x99, 5, 0, 0, 1, 2, 3, 4, 5]);
        bytes.extend_from_slice(&pack(b"two"));
        for cut in [1, 5, 100] {
            assert_eq!(unpack(&bytes, cut).unwrap(), b"onetwo");
        }
        bytes.extend_from_slice(&[0x02, 0, 0, 0]);
        assert_eq!(
            unpack(&bytes, 9).unwrap_err().to_string(),
            "damaged S2 stream: unknown frame of kind 0x02"
        );
    }

    #[test]
    fn padding_without_content_is_limited() {
        let mut padding = Vec::new();
        put_header(SKIPPABLE, 9 << 20, &mut padding);
        padding.resize(HEADER + (9 << 20), 0);
        let padded = [pack(b"a"), padding.clone(), pack(b"b"), padding.clone()].concat();
        assert_eq!(unpack(&padded, 1 << 20).unwrap(), b"ab");
        assert!(unpack(&[padded, padding].concat(), 1 << 20).unwrap_err().to_string().contains("size limit"));
    }

    #[test]
    fn malformed_input_is_refused() {
        let said = |bytes: &[u8]| unpack(bytes, 100).unwrap_err().to_string();
        assert_eq!(said(&[0, 9, 0, 0, 0]), "damaged S2 stream: it begins with a frame of kind 0x00");
        assert_eq!(said(b"\xff\x06\0\0S2sTwX"), "damaged S2 stream: unknown identifier \"S2sTwX\"");
        assert_eq!(said(b"\xff\x07\0\0S2sTwOo"), "damaged S2 stream: frame of kind 0xff with 7 bytes");
        assert_eq!(
            said(b"\xff\x06\0\0S2sTwO\x00\xff\xff\xff"),
            "damaged S2 stream: frame of kind 0x00 with 16777215 bytes"
        );
        let mut bytes = pack(b"content that is long enough to be a literal");
        *bytes.last_mut().unwrap() ^= 1;
        assert!(said(&bytes).ends_with("checksum mismatch"));
    }

    /// After any single bit flip, an archive is refused or read unchanged, within the memory of one block.
    #[test]
    fn bit_flips_are_detected() {
        let content = b"subject subject subject".repeat(40);
        let packed = pack(&content);
        for bit in 0..packed.len() * 8 {
            let mut damaged = packed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let (mut unpacker, mut out) = (Unpacker::default(), Vec::new());
            unpacker.push(&damaged);
            let read = loop {
                match unpacker.next(&mut out) {
                    Ok(true) => {}
                    Ok(false) => break out,
                    Err(_) => break Vec::new(),
                }
            };
            assert!(read.is_empty() || read == content, "bit {bit}");
        }
    }

    /// Blocks of random operations are decoded or refused, without access out of bounds.
    #[test]
    fn random_blocks_stay_in_bounds() {
        let bytes = random(200_000);
        for (number, block) in bytes.chunks(50).enumerate() {
            let mut block = block.to_vec();
            block.splice(..2, [0xff, 0x01]);
            let mut out = vec![7; number % 3];
            let before = out.len();
            if block::decode(&block, &mut out).is_ok() {
                assert_eq!(out.len(), before + 255);
            }
            assert!(out.len() <= before + 255 && out[..before].iter().all(|byte| *byte == 7));
        }
    }
}
