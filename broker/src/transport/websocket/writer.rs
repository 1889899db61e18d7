//! Wraps outgoing bytes in WebSocket frames as they are written.
//!
//! Headers are interleaved with the caller's slices in one vectored write. A frame announces only bytes that the
//! caller has offered, and the caller must offer unaccepted bytes again.

use std::cell::RefCell;
use std::io::{self, IoSlice};

use flate2::{Compress, Compression, FlushCompress};
use protocol::websocket::frame::{self, Header};
use protocol::websocket::upgrade::Framing;

use super::DEFLATE_TAIL;
use super::reader::PONG_BYTES_MAX;
use crate::transport::held::{Held, Lower, prefix};
use crate::transport::stream::TLS_WRITE_BYTES_MAX;

/// Frames per write.
const FRAMES_MAX: usize = 32;
/// Slices per write: each frame adds its header and may split one of the caller's slices.
const SLICES_MAX: usize = 3 * FRAMES_MAX;
/// Writes up to this size are not compressed, as in nats-server.
const UNCOMPRESSED_BYTES_MAX: usize = 64;
/// Most input of one compressed or masked message.
const COPY_BYTES_MAX: usize = 64 * 1024;

thread_local! {
    static DEFLATER: RefCell<Compress> = RefCell::new(Compress::new(Compression::fast(), false));
}

/// The write state of one connection.
#[derive(Debug)]
pub(in crate::transport) struct Writer {
    framing: Framing,
    /// The rest of a header, control frames or a compressed message.
    held: Held,
    /// Payload bytes that the current frame still needs.
    owed: usize,
    /// Control frames that wait for the end of the current frame.
    control: Vec<u8>,
    close: Option<Vec<u8>>,
}

impl Writer {
    pub(in crate::transport) fn new(framing: Framing) -> Self {
        Self { framing, held: Held::default(), owed: 0, control: Vec::new(), close: None }
    }

    /// Queues pong frames. They replace older ones if the client does not read.
    pub(in crate::transport) fn queue_pongs(&mut self, pongs: &[u8]) {
        if self.control.len() > PONG_BYTES_MAX {
            self.control.clear();
        }
        self.control.extend_from_slice(pongs);
    }

    /// Chooses the close frame, unless one is chosen already.
    pub(in crate::transport) fn set_close(&mut self, frame: Vec<u8>) {
        self.close.get_or_insert(frame);
    }

    /// Queues the close frame. Call it after the last payload.
    pub(in crate::transport) fn queue_close(&mut self) {
        self.control.extend(self.close.take().unwrap_or_default());
    }

    /// Frames and writes without blocking. Returns the number of payload bytes accepted.
    pub(in crate::transport) fn try_write(
        &mut self,
        mut lower: impl Lower,
        is_tls: bool,
        payload: &[IoSlice<'_>],
    ) -> io::Result<usize> {
        self.try_flush(&mut lower)?;
        let available = payload.iter().map(|slice| slice.len()).sum::<usize>();
        if self.owed > 0 {
            let written = lower(&prefix(payload, self.owed).map(IoSlice::new).collect::<Vec<_>>())?;
            self.owed -= written;
            return Ok(written);
        }
        if self.framing.compression && available > UNCOMPRESSED_BYTES_MAX {
            let length = available.min(COPY_BYTES_MAX);
            self.hold_compressed(&deflate(prefix(payload, length), length)?);
            return Ok(length);
        }
        if self.masks() {
            let (length, mut frame) = (available.min(COPY_BYTES_MAX), Vec::new());
            frame::append_masked(&mut frame, Header::binary(length), rand::random(), prefix(payload, length));
            self.held = Held::new(frame);
            return Ok(length);
        }
        let frame_max = self.framing.frame_bytes_max.unwrap_or(usize::MAX);
        // A TLS write that takes whole frames saves a system call for their rest.
        let write_max = if is_tls { TLS_WRITE_BYTES_MAX - 4096 } else { usize::MAX };
        let total = available.min(write_max).min(frame_max.saturating_mul(FRAMES_MAX));
        let written = write_frames(lower, payload, total, frame_max)?;
        Ok(self.account(written, total, frame_max))
    }

    /// Writes the rest of a frame that was accepted whole, without blocking.
    pub(in crate::transport) fn try_finish_frame(&mut self, lower: impl Lower) -> io::Result<()> {
        self.held.try_flush(lower)
    }

    /// Writes everything except owed payload, without blocking.
    pub(in crate::transport) fn try_flush(&mut self, mut lower: impl Lower) -> io::Result<()> {
        self.held.try_flush(&mut lower)?;
        if self.owed == 0 && !self.control.is_empty() {
            let frames = std::mem::take(&mut self.control);
            self.held =
                Held::new(if self.masks() { frame::mask_control(&frames, rand::random) } else { frames });
            self.held.try_flush(&mut lower)?;
        }
        Ok(())
    }

    const fn masks(&self) -> bool {
        self.framing.is_client && !self.framing.no_masking
    }

    /// Records where a write of frames stopped, and returns the payload bytes among those written.
    fn account(&mut self, mut written: usize, total: usize, frame_max: usize) -> usize {
        let mut accepted = 0;
        while written > 0 {
            let length = (total - accepted).min(frame_max);
            let header = Header::binary(length);
            let Some(after_header) = written.checked_sub(header.as_bytes().len()) else {
                (self.held, self.owed) = (Held::new(header.as_bytes()[written..].to_vec()), length);
                break;
            };
            let part = after_header.min(length);
            (accepted, written, self.owed) = (accepted + part, after_header - part, length - part);
        }
        accepted
    }

    fn hold_compressed(&mut self, message: &[u8]) {
        let frame_max = self.framing.frame_bytes_max.filter(|_| !self.framing.keeps_compressed_whole);
        let fragments = message.chunks(frame_max.unwrap_or(usize::MAX));
        let count = fragments.len();
        let mut frames = Vec::with_capacity(message.len() + count * size_of::<Header>());
        for (index, fragment) in fragments.enumerate() {
            let header = Header::compressed(fragment.len(), index == 0, index + 1 == count);
            if self.masks() {
                frame::append_masked(&mut frames, header, rand::random(), [fragment]);
            } else {
                frames.extend(header.as_bytes());
                frames.extend_from_slice(fragment);
            }
        }
        self.held = Held::new(frames);
    }
}

/// Writes the first `total` bytes of `payload` as messages of at most `frame_max` bytes.
fn write_frames(
    mut lower: impl Lower,
    payload: &[IoSlice<'_>],
    total: usize,
    frame_max: usize,
) -> io::Result<usize> {
    let (full, last) = (Header::binary(frame_max), Header::binary(total % frame_max));
    let mut slices = [IoSlice::new(&[]); SLICES_MAX];
    let (mut count, mut offset) = (0, 0);
    'payload: for mut bytes in prefix(payload, total) {
        while !bytes.is_empty() {
            if count + 2 > SLICES_MAX {
                break 'payload;
            }
            if offset % frame_max == 0 {
                slices[count] =
                    IoSlice::new(if total - offset >= frame_max { &full } else { &last }.as_bytes());
                count += 1;
            }
            let (part, rest) = bytes.split_at(bytes.len().min(frame_max - offset % frame_max));
            slices[count] = IoSlice::new(part);
            (count, offset, bytes) = (count + 1, offset + part.len(), rest);
        }
    }
    lower(&slices[..count])
}

/// Compresses one message of `length` bytes.
fn deflate<'a>(parts: impl Iterator<Item = &'a [u8]>, length: usize) -> io::Result<Vec<u8>> {
    DEFLATER.with_borrow_mut(|deflater| {
        deflater.reset();
        let mut message = Vec::with_capacity(length + length / 8 + 128);
        for (mut input, flush) in
            parts.map(|part| (part, FlushCompress::None)).chain([(&[][..], FlushCompress::Sync)])
        {
            loop {
                message.reserve(64);
                let before = deflater.total_in();
                deflater.compress_vec(input, &mut message, flush).map_err(io::Error::other)?;
                input = &input[(deflater.total_in() - before) as usize..];
                if input.is_empty() && message.len() < message.capacity() {
                    break;
                }
            }
        }
        message.truncate(message.len() - DEFLATE_TAIL.len());
        Ok(message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_may_stop_anywhere_in_a_header_or_payload() {
        // 300 bytes in frames of at most 200 have headers of 4 and 2 bytes.
        for (written, accepted, held, owed) in [
            (1, 0, &[126, 0, 200][..], 200),
            (4, 0, &[], 200),
            (104, 100, &[], 100),
            (204, 200, &[], 0),
            (205, 200, &[100], 100),
            (305, 299, &[], 1),
            (306, 300, &[], 0),
        ] {
            let mut writer = Writer::new(Framing::default());
            assert_eq!(writer.account(written, 300, 200), accepted);
            assert_eq!((writer.held.bytes(), writer.owed), (held, owed), "{written}");
        }
    }
}
