//! WebSocket frames (RFC 6455, section 5).
//!
//! The decoder treats data frames as a byte stream. It unmasks payloads in the caller's buffer as they arrive,
//! so its memory does not depend on the length that a frame announces.

use super::close;
use crate::error::CloseReason;

/// Longest payload of a control frame.
pub const CONTROL_BYTES_MAX: usize = 125;
/// Longest header: two bytes, a 64-bit length and a mask.
const HEADER_BYTES_MAX: usize = 14;

const FINAL: u8 = 0x80;
const COMPRESSED: u8 = 0x40;
const RESERVED: u8 = 0x30;
const OPCODE: u8 = 0x0f;
const MASKED: u8 = 0x80;
const LENGTH: u8 = 0x7f;
const LENGTH_16: u8 = 126;
const LENGTH_64: u8 = 127;

const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;

/// A violation that ends the connection. The text is sent in the close frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the error texts describe the variants")]
pub enum FrameError {
    #[error("RSV2 and RSV3 must be clear")]
    ReservedBits,
    #[error("compressed frame received without negotiated permessage-deflate")]
    CompressionNotNegotiated,
    #[error("mask bit missing")]
    NotMasked,
    #[error("control frame length bigger than maximum allowed of 125 bytes")]
    ControlTooLong,
    #[error("control frame does not have final bit set")]
    ControlFragmented,
    #[error("control frame must not be compressed")]
    ControlCompressed,
    #[error("new message started before final frame for previous message was received")]
    MessageInterrupted,
    #[error("invalid continuation frame")]
    Continuation,
    #[error("unknown opcode {0}")]
    Opcode(u8),
    #[error("invalid 64-bit payload length")]
    Length,
    #[error("close frame payload cannot be 1 byte")]
    CloseLength,
    #[error("invalid close status code {0}")]
    CloseStatus(u16),
    #[error("invalid utf8 body in close frame")]
    CloseText,
    #[error("invalid deflate data in compressed message")]
    Deflate,
    #[error("compressed message inflates to more than {0} bytes")]
    InflatedTooLong(usize),
}

impl FrameError {
    /// The close frame that reports the error.
    pub fn close_frame(self) -> Vec<u8> {
        let status = match self {
            Self::CloseText | Self::Deflate => close::INVALID_PAYLOAD,
            Self::InflatedTooLong(_) => close::MESSAGE_TOO_BIG,
            _ => close::PROTOCOL_ERROR,
        };
        close_frame(status, &self.to_string())
    }

    /// The reason that monitoring shows.
    pub const fn close_reason(self) -> CloseReason {
        match self {
            Self::InflatedTooLong(_) => CloseReason::MaximumMessagePayloadExceeded,
            _ => CloseReason::ProtocolViolation,
        }
    }
}

/// The result of one call of [`Decoder::next`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The consumed bytes hold nothing to act on.
    None,
    /// Part of a message, unmasked in place.
    Data {
        /// Its length. It occupies the end of the consumed bytes.
        length: usize,
        /// Whether the message uses permessage-deflate.
        is_compressed: bool,
        /// Whether the message ends here.
        is_last: bool,
    },
    /// A ping, with the pong frame that answers it.
    Ping(Vec<u8>),
    /// A close frame, with the close frame that answers it.
    Close(Vec<u8>),
}

/// An incremental decoder of frames.
#[derive(Debug, Default)]
pub struct Decoder {
    allows_unmasked: bool,
    allows_compressed: bool,
    /// A header that is split between reads.
    header: [u8; HEADER_BYTES_MAX],
    header_len: u8,
    /// The frame whose payload is arriving.
    frame: Option<Frame>,
    /// Whether a fragmented message lacks its final frame.
    is_in_message: bool,
    is_compressed: bool,
    /// Payload of the control frame that is arriving.
    control: Vec<u8>,
}

#[derive(Debug, Clone, Copy)]
struct Frame {
    opcode: u8,
    remaining: u64,
    /// Rotated so that its first byte applies to the next byte of the payload.
    mask: [u8; 4],
}

impl Decoder {
    /// Creates a decoder for the negotiated extensions.
    pub fn new(allows_unmasked: bool, allows_compressed: bool) -> Self {
        Self { allows_unmasked, allows_compressed, ..Self::default() }
    }

    /// Decodes up to the end of one frame. Returns the number of bytes consumed, which is zero only for an
    /// empty input.
    #[inline]
    pub fn next(&mut self, input: &mut [u8]) -> Result<(usize, Event), FrameError> {
        let start = if self.frame.is_none() { self.read_header(input)? } else { 0 };
        let Some(frame) = &mut self.frame else { return Ok((start, Event::None)) };
        let length = usize::try_from(frame.remaining).unwrap_or(usize::MAX).min(input.len() - start);
        let payload = &mut input[start..start + length];
        unmask(payload, frame.mask);
        frame.mask = u32::from_le_bytes(frame.mask).rotate_right(8 * (length % 4) as u32).to_le_bytes();
        frame.remaining -= length as u64;
        let (opcode, is_complete) = (frame.opcode, frame.remaining == 0);
        if is_complete {
            self.frame = None;
        }
        let event = if opcode < CLOSE {
            let is_last = is_complete && !self.is_in_message;
            Event::Data { length, is_compressed: self.is_compressed, is_last }
        } else {
            self.control.extend_from_slice(payload);
            if is_complete { answer(opcode, &std::mem::take(&mut self.control))? } else { Event::None }
        };
        Ok((start + length, event))
    }

    /// Consumes header bytes, and sets `frame` once the header is complete.
    fn read_header(&mut self, input: &[u8]) -> Result<usize, FrameError> {
        let before = usize::from(self.header_len);
        let copied = input.len().min(HEADER_BYTES_MAX - before);
        self.header[before..before + copied].copy_from_slice(&input[..copied]);
        let available = before + copied;
        self.header_len = available as u8;
        if available < 2 {
            return Ok(copied);
        }
        let [first, second, rest @ ..] = self.header;
        self.check(first, second)?;
        let length_bytes = match second & LENGTH {
            LENGTH_16 => 2,
            LENGTH_64 => 8,
            _ => 0,
        };
        let mask_bytes = if second & MASKED == 0 { 0 } else { 4 };
        let size = 2 + length_bytes + mask_bytes;
        if available < size {
            return Ok(copied);
        }
        let remaining = match length_bytes {
            0 => u64::from(second & LENGTH),
            _ => rest[..length_bytes].iter().fold(0, |value, byte| value << 8 | u64::from(*byte)),
        };
        if remaining > i64::MAX as u64 {
            return Err(FrameError::Length);
        }
        let mut mask = [0; 4];
        mask[..mask_bytes].copy_from_slice(&rest[length_bytes..length_bytes + mask_bytes]);
        let opcode = first & OPCODE;
        if opcode < CLOSE {
            self.is_in_message = first & FINAL == 0;
        }
        if matches!(opcode, TEXT | BINARY) {
            self.is_compressed = first & COMPRESSED != 0;
        }
        self.header_len = 0;
        self.frame = Some(Frame { opcode, remaining, mask });
        Ok(size - before)
    }

    /// Validates the first two bytes of a header.
    fn check(&self, first: u8, second: u8) -> Result<(), FrameError> {
        let is_compressed = first & COMPRESSED != 0;
        Err(match first & OPCODE {
            _ if first & RESERVED != 0 => FrameError::ReservedBits,
            _ if is_compressed && !self.allows_compressed => FrameError::CompressionNotNegotiated,
            _ if second & MASKED == 0 && !self.allows_unmasked => FrameError::NotMasked,
            CLOSE..=PONG if usize::from(second & LENGTH) > CONTROL_BYTES_MAX => FrameError::ControlTooLong,
            CLOSE..=PONG if first & FINAL == 0 => FrameError::ControlFragmented,
            CLOSE..=PONG if is_compressed => FrameError::ControlCompressed,
            TEXT | BINARY if self.is_in_message => FrameError::MessageInterrupted,
            CONTINUATION if !self.is_in_message || is_compressed => FrameError::Continuation,
            CONTINUATION..=BINARY | CLOSE..=PONG => return Ok(()),
            other => FrameError::Opcode(other),
        })
    }
}

fn answer(opcode: u8, payload: &[u8]) -> Result<Event, FrameError> {
    match (opcode, payload) {
        (PING, _) => Ok(Event::Ping(control_frame(PONG, payload))),
        (CLOSE, []) => Ok(Event::Close(control_frame(CLOSE, payload))),
        (CLOSE, [_]) => Err(FrameError::CloseLength),
        (CLOSE, [high, low, text @ ..]) => match u16::from_be_bytes([*high, *low]) {
            status if !close::is_valid(status) => Err(FrameError::CloseStatus(status)),
            _ if std::str::from_utf8(text).is_err() => Err(FrameError::CloseText),
            _ => Ok(Event::Close(control_frame(CLOSE, payload))),
        },
        _ => Ok(Event::None),
    }
}

#[inline]
fn unmask(payload: &mut [u8], mask: [u8; 4]) {
    if mask == [0; 4] {
        return;
    }
    // The compiler vectorizes the loop over whole words.
    let (words, rest) = payload.as_chunks_mut::<4>();
    for word in words {
        *word = (u32::from_ne_bytes(*word) ^ u32::from_ne_bytes(mask)).to_ne_bytes();
    }
    for (byte, mask) in rest.iter_mut().zip(mask) {
        *byte ^= mask;
    }
}

/// The header of an unmasked frame.
#[derive(Debug, Clone, Copy)]
pub struct Header {
    bytes: [u8; 10],
    size: u8,
}

impl Header {
    /// The header of a whole, uncompressed binary message.
    pub fn binary(length: usize) -> Self {
        Self::new(FINAL | BINARY, length)
    }

    /// The header of one fragment of a compressed binary message.
    pub fn compressed(length: usize, is_first: bool, is_last: bool) -> Self {
        let first = if is_first { COMPRESSED | BINARY } else { CONTINUATION };
        Self::new(if is_last { first | FINAL } else { first }, length)
    }

    fn new(first: u8, length: usize) -> Self {
        let mut bytes = [first, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let (code, extra) = match length {
            0..126 => (length as u8, 0),
            126..65_536 => (LENGTH_16, 2),
            _ => (LENGTH_64, 8),
        };
        bytes[1] = code;
        bytes[2..2 + extra].copy_from_slice(&(length as u64).to_be_bytes()[8 - extra..]);
        Self { bytes, size: 2 + extra as u8 }
    }

    /// The encoded header.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.size)]
    }
}

/// Appends a frame as a client sends it: `header` with the mask bit, the key, and the masked payload.
pub fn append_masked<'a>(
    out: &mut Vec<u8>,
    header: Header,
    key: [u8; 4],
    payload: impl IntoIterator<Item = &'a [u8]>,
) {
    let start = out.len();
    out.extend_from_slice(header.as_bytes());
    out[start + 1] |= MASKED;
    out.extend_from_slice(&key);
    let start = out.len();
    payload.into_iter().for_each(|part| out.extend_from_slice(part));
    unmask(&mut out[start..], key);
}

/// Masks a sequence of control frames that this module built, each with a key of its own.
pub fn mask_control(mut frames: &[u8], mut key: impl FnMut() -> [u8; 4]) -> Vec<u8> {
    let mut masked = Vec::new();
    while let [first, length, rest @ ..] = frames {
        let (payload, rest) = rest.split_at(usize::from(*length));
        append_masked(&mut masked, Header::new(*first, payload.len()), key(), [payload]);
        frames = rest;
    }
    masked
}

/// A close frame. A text that does not fit is truncated.
pub fn close_frame(status: u16, text: &str) -> Vec<u8> {
    let text = &text[..text.floor_char_boundary(CONTROL_BYTES_MAX - 2)];
    control_frame(CLOSE, &[&status.to_be_bytes(), text.as_bytes()].concat())
}

fn control_frame(opcode: u8, payload: &[u8]) -> Vec<u8> {
    [Header::new(FINAL | opcode, payload.len()).as_bytes(), payload].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The masked "Hello" of RFC 6455, section 5.7.
    const HELLO: [u8; 11] = [0x81, 0x85, 0x37, 0xfa, 0x21, 0x3d, 0x7f, 0x9f, 0x4d, 0x51, 0x58];

    #[test]
    fn a_masked_frame_is_decoded_wherever_it_is_split() {
        for cut in 1..=HELLO.len() {
            let (mut decoder, mut payload, mut ends) = (Decoder::default(), Vec::new(), 0);
            for part in HELLO.to_vec().chunks_mut(cut) {
                let (consumed, event) = decoder.next(part).unwrap();
                assert_eq!(consumed, part.len());
                if let Event::Data { length, is_last, .. } = event {
                    payload.extend_from_slice(&part[consumed - length..]);
                    ends += u32::from(is_last);
                }
            }
            assert_eq!((&payload[..], ends), (&b"Hello"[..], 1), "{cut}");
        }
    }

    #[test]
    fn headers_use_the_shortest_length() {
        assert_eq!(Header::binary(125).as_bytes(), [0x82, 125]);
        assert_eq!(Header::binary(126).as_bytes(), [0x82, 126, 0, 126]);
        assert_eq!(Header::binary(65_535).as_bytes(), [0x82, 126, 255, 255]);
        assert_eq!(Header::binary(65_536).as_bytes(), [0x82, 127, 0, 0, 0, 0, 0, 1, 0, 0]);
        assert_eq!(Header::compressed(1, true, false).as_bytes(), [0x42, 1]);
        assert_eq!(Header::compressed(1, false, true).as_bytes(), [0x80, 1]);
    }

    #[test]
    fn a_server_reads_the_masked_control_frames_of_a_client() {
        let (ping, close) = (control_frame(PING, b"hi"), close_frame(close::NORMAL, "bye"));
        let mut masked = mask_control(&[ping, close.clone()].concat(), || [1, 2, 3, 4]);
        let mut decoder = Decoder::default();
        assert_eq!(decoder.next(&mut masked), Ok((8, Event::Ping(control_frame(PONG, b"hi")))));
        assert_eq!(decoder.next(&mut masked[8..]), Ok((11, Event::Close(close))));
    }

    #[test]
    fn a_long_close_text_is_cut_between_characters() {
        let frame = close_frame(close::NORMAL, &"é".repeat(100));
        assert_eq!(frame[..4], [0x88, 124, 3, 232]);
        assert_eq!(std::str::from_utf8(&frame[4..]).unwrap(), "é".repeat(61));
    }
}
