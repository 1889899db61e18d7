//! Invariants of the WebSocket frame decoder.

use protocol::websocket::frame::{CONTROL_BYTES_MAX, Decoder, Event, FrameError};

/// Everything that a decoder reported.
#[derive(Debug, Default, PartialEq, Eq)]
struct Decoded {
    payload: Vec<u8>,
    /// The end of each message in `payload`, and whether it is compressed.
    messages: Vec<(usize, bool)>,
    answers: Vec<Vec<u8>>,
    error: Option<FrameError>,
}

/// The result must not depend on how the input is split. The first byte selects the extensions.
pub(crate) fn check(data: &[u8]) {
    let Some((flags, frames)) = data.split_first() else { return };
    let whole = decode(*flags, frames, usize::MAX);
    assert!(whole.payload.len() <= frames.len());
    assert!(whole.answers.iter().all(|frame| frame.len() <= 2 + CONTROL_BYTES_MAX));
    assert_eq!(decode(*flags, frames, usize::from(flags >> 2) + 1), whole);
}

fn decode(flags: u8, frames: &[u8], read_bytes: usize) -> Decoded {
    let mut decoder = Decoder::new(flags & 1 != 0, flags & 2 != 0);
    let mut decoded = Decoded::default();
    for mut rest in frames.to_vec().chunks_mut(read_bytes) {
        while !rest.is_empty() {
            let (consumed, event) = match decoder.next(rest) {
                Ok(step) => step,
                Err(error) => return Decoded { error: Some(error), ..decoded },
            };
            assert!(consumed > 0);
            match event {
                Event::None => {}
                Event::Data { length, is_compressed, is_last } => {
                    decoded.payload.extend_from_slice(&rest[consumed - length..consumed]);
                    decoded.messages.extend(is_last.then_some((decoded.payload.len(), is_compressed)));
                }
                Event::Ping(frame) | Event::Close(frame) => decoded.answers.push(frame),
            }
            rest = &mut rest[consumed..];
        }
    }
    decoded
}
