//! Turns WebSocket frames into the byte stream that they carry.
//!
//! Compressed messages are inflated as a stream, only as far as the caller has room. A highly compressed message
//! therefore needs no more memory than any other.

use std::cell::Cell;
use std::ops::Range;

use flate2::{Decompress, FlushDecompress, Status};
use protocol::error::CloseReason;
use protocol::websocket::frame::{Decoder, Event, FrameError};
use protocol::websocket::upgrade::Framing;

use super::DEFLATE_TAIL;

/// Unsent pongs beyond this size are dropped in favour of the latest (RFC 6455, section 5.5.3).
pub(super) const PONG_BYTES_MAX: usize = 1024;

thread_local! {
    /// A connection borrows this for the duration of a compressed message.
    static SPARE_INFLATER: Cell<Option<Decompress>> = const { Cell::new(None) };
}

/// The read state of one connection.
#[derive(Debug)]
pub(in crate::transport) struct Reader {
    decoder: Decoder,
    inflated_max: usize,
    /// The rest of a read from its first compressed payload on. Inflating cannot happen in place.
    backlog: Vec<u8>,
    /// Start of the undecoded part of `backlog`.
    position: usize,
    piece: Option<Piece>,
    message: Option<Box<Inflating>>,
    /// Pong frames to send.
    pub(in crate::transport) pongs: Vec<u8>,
    /// The close frame to send and the reason, once the stream has ended. Payload before it is still valid.
    pub(in crate::transport) end: Option<(Vec<u8>, CloseReason)>,
}

/// Compressed payload in the backlog.
#[derive(Debug)]
struct Piece {
    range: Range<usize>,
    is_last: bool,
    /// Input that follows `range`.
    tail: &'static [u8],
}

impl Piece {
    fn new(range: Range<usize>, is_last: bool) -> Self {
        Self { range, is_last, tail: if is_last { &DEFLATE_TAIL } else { &[] } }
    }
}

/// A compressed message that is arriving.
#[derive(Debug)]
struct Inflating {
    inflater: Decompress,
    /// The final deflate block was read. Only padding follows.
    is_finished: bool,
}

impl Reader {
    /// Creates a reader that refuses compressed messages of more than `inflated_max` bytes.
    pub(in crate::transport) fn new(framing: Framing, inflated_max: usize) -> Self {
        Self {
            decoder: Decoder::new(framing.no_masking || framing.is_client, framing.compression),
            inflated_max,
            backlog: Vec::new(),
            position: 0,
            piece: None,
            message: None,
            pongs: Vec::new(),
            end: None,
        }
    }

    /// Whether [`Self::resume`] must be called before the next read.
    pub(in crate::transport) fn has_backlog(&self) -> bool {
        self.piece.is_some() || self.position < self.backlog.len()
    }

    /// Replaces the frames in `space[..count]` with their payload, and returns its length.
    pub(in crate::transport) fn decode(&mut self, space: &mut [u8], count: usize) -> usize {
        let (mut position, mut written) = (0, 0);
        while position < count && self.end.is_none() {
            match self.decoder.next(&mut space[position..count]) {
                Ok((consumed, Event::Data { length, is_compressed, is_last })) => {
                    position += consumed;
                    if is_compressed {
                        self.backlog = space[position - length..count].to_vec();
                        (self.position, self.piece) = (length, Some(Piece::new(0..length, is_last)));
                        return written + self.resume(&mut space[written..]);
                    }
                    if written + length < position {
                        space.copy_within(position - length..position, written);
                    }
                    written += length;
                }
                other => position += self.control(other),
            }
        }
        written
    }

    /// Writes payload from the backlog into `space`, and returns its length.
    pub(in crate::transport) fn resume(&mut self, space: &mut [u8]) -> usize {
        let mut written = 0;
        while written < space.len() && self.has_backlog() && self.end.is_none() {
            let space = &mut space[written..];
            if let Some(piece) = self.piece.take() {
                match self.inflate(piece, space) {
                    Ok(count) => written += count,
                    Err(error) => self.fail(error),
                }
                continue;
            }
            let limit = self.backlog.len().min(self.position + space.len());
            match self.decoder.next(&mut self.backlog[self.position..limit]) {
                Ok((consumed, Event::Data { length, is_compressed, is_last })) => {
                    self.position += consumed;
                    let range = self.position - length..self.position;
                    if is_compressed {
                        self.piece = Some(Piece::new(range, is_last));
                    } else {
                        space[..length].copy_from_slice(&self.backlog[range]);
                        written += length;
                    }
                }
                other => self.position += self.control(other),
            }
        }
        if !self.has_backlog() {
            (self.backlog, self.position) = (Vec::new(), 0);
        }
        written
    }

    /// Inflates part of a piece, and puts it back if more may follow from it.
    fn inflate(&mut self, mut piece: Piece, space: &mut [u8]) -> Result<usize, FrameError> {
        let message = self.message.get_or_insert_with(|| {
            let inflater = SPARE_INFLATER.take().unwrap_or_else(|| Decompress::new(false));
            Box::new(Inflating { inflater, is_finished: false })
        });
        let mut produced = 0;
        if !message.is_finished {
            let inflater = &mut message.inflater;
            let input = if piece.range.is_empty() { piece.tail } else { &self.backlog[piece.range.clone()] };
            let (total_in, total_out) = (inflater.total_in(), inflater.total_out());
            let status =
                inflater.decompress(input, space, FlushDecompress::None).map_err(|_| FrameError::Deflate)?;
            let consumed = (inflater.total_in() - total_in) as usize;
            produced = (inflater.total_out() - total_out) as usize;
            message.is_finished = status == Status::StreamEnd;
            if inflater.total_out() > self.inflated_max as u64 {
                return Err(FrameError::InflatedTooLong(self.inflated_max));
            }
            if consumed + produced == 0 && !input.is_empty() && !message.is_finished {
                return Err(FrameError::Deflate);
            }
            if piece.range.is_empty() {
                piece.tail = &piece.tail[consumed..];
            } else {
                piece.range.start += consumed;
            }
        }
        let has_more = produced == space.len() || !piece.range.is_empty() || !piece.tail.is_empty();
        if has_more && !message.is_finished {
            self.piece = Some(piece);
        } else if let Some(mut message) = self.message.take_if(|_| piece.is_last) {
            message.inflater.reset(false);
            SPARE_INFLATER.set(Some(message.inflater));
        }
        Ok(produced)
    }

    /// Handles a step of the decoder that has no payload, and returns the bytes that it consumed.
    fn control(&mut self, step: Result<(usize, Event), FrameError>) -> usize {
        let Ok((consumed, event)) = step.map_err(|error| self.fail(error)) else { return 0 };
        match event {
            Event::Ping(pong) if self.pongs.len() > PONG_BYTES_MAX => self.pongs = pong,
            Event::Ping(pong) => self.pongs.extend(pong),
            Event::Close(answer) => self.end = Some((answer, CloseReason::ClientClosed)),
            Event::None | Event::Data { .. } => {}
        }
        consumed
    }

    fn fail(&mut self, error: FrameError) {
        tracing::debug!("WebSocket protocol error: {error}");
        self.end = Some((error.close_frame(), error.close_reason()));
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::DeflateEncoder;
    use protocol::websocket::frame::Header;
    use routing::random::Random;

    use super::*;

    const FRAMING: Framing = Framing {
        compression: true,
        no_masking: true,
        frame_bytes_max: None,
        keeps_compressed_whole: false,
        is_client: false,
    };

    /// Appends a message in one of three forms: plain, with a sync flush, or with a final block.
    fn append_message(frames: &mut Vec<u8>, payload: &[u8], form: u32) {
        if form == 0 {
            return frames.extend([Header::binary(payload.len()).as_bytes(), payload].concat());
        }
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(payload).unwrap();
        let deflated = if form == 1 {
            encoder.flush().unwrap();
            encoder.get_ref().strip_suffix(&DEFLATE_TAIL).unwrap().to_vec()
        } else {
            [encoder.finish().unwrap(), vec![0]].concat()
        };
        let (first, second) = deflated.split_at(deflated.len() / 2);
        frames.extend([Header::compressed(first.len(), true, false).as_bytes(), first, b"\x8a\x00"].concat());
        frames.extend([Header::compressed(second.len(), false, true).as_bytes(), second].concat());
    }

    fn read_all(reader: &mut Reader, mut frames: &[u8], mut size: impl FnMut() -> usize) -> Vec<u8> {
        let mut payload = Vec::new();
        while reader.end.is_none() && (reader.has_backlog() || !frames.is_empty()) {
            let mut space = vec![0; size()];
            let length = if reader.has_backlog() {
                reader.resume(&mut space)
            } else {
                let count = std::io::Read::read(&mut frames, &mut space).unwrap();
                reader.decode(&mut space, count)
            };
            payload.extend_from_slice(&space[..length]);
        }
        payload
    }

    #[test]
    fn mixed_messages_arrive_whole_for_any_read_size_and_leave_no_state() {
        let mut random = Random::new(1);
        let text: Vec<u8> = (0..5000).map(|_| b'a' + random.below(3) as u8).collect();
        for round in 0..100 {
            let (mut frames, mut expected) = (Vec::new(), Vec::new());
            for _ in 0..6 {
                let bound = 1 << random.below(13);
                let payload = &text[..random.below(bound) as usize];
                append_message(&mut frames, payload, random.below(3));
                expected.extend_from_slice(payload);
            }
            let mut reader = Reader::new(FRAMING, text.len());
            let payload = read_all(&mut reader, &frames, || 1 + random.below(1 << (round % 14)) as usize);
            assert!(payload == expected && reader.end.is_none(), "round {round}: {:?}", reader.end);
            assert!(reader.message.is_none() && reader.backlog.capacity() == 0);
        }
    }

    #[test]
    fn the_inflated_size_is_limited_for_each_message() {
        let mut frames = Vec::new();
        for length in [1000, 1000, 1001] {
            append_message(&mut frames, &vec![0; length], 1);
        }
        let mut reader = Reader::new(FRAMING, 1000);
        assert_eq!(read_all(&mut reader, &frames, || 1).len(), 3000);
        assert_eq!(reader.end.unwrap().1, CloseReason::MaximumMessagePayloadExceeded);
    }
}
