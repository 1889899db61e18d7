//! The layers between a connection's socket and its read buffer.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use protocol::error::CloseReason;
use protocol::websocket::upgrade::Framing;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::task::coop;

use super::buffer::ReadBuffer;
use super::outbound::Outbound;
use super::stream::ReadHalf;
use super::{s2, websocket};

/// The read half of a connection, with optional WebSocket framing or S2 compression.
#[derive(Debug)]
pub struct Input {
    wire: ReadHalf,
    layer: Layer,
}

#[derive(Debug)]
enum Layer {
    None,
    /// The write side answers control frames.
    WebSocket(Box<(websocket::Reader, Arc<Outbound>)>),
    S2(Box<s2::Reader>),
}

type Filled = Poll<Result<(), CloseReason>>;

impl Input {
    /// Reads the bytes as they come.
    pub const fn new(wire: ReadHalf) -> Self {
        Self { wire, layer: Layer::None }
    }

    /// Reads WebSocket frames. `inflated_max` limits the size of a compressed message.
    pub fn websocket(wire: ReadHalf, framing: Framing, inflated_max: usize, out: Arc<Outbound>) -> Self {
        Self { wire, layer: Layer::WebSocket(Box::new((websocket::Reader::new(framing, inflated_max), out))) }
    }

    /// Decompresses S2 from here on, starting with the unparsed bytes in `buffer`.
    pub fn start_s2(&mut self, buffer: &mut ReadBuffer) {
        self.layer = Layer::S2(Box::new(s2::Reader::new(buffer.filled())));
        buffer.consume(buffer.filled().len());
    }

    /// Adds between one and `read_max` bytes to `buffer`, or returns why the connection ended. Cancel safe.
    pub fn fill(
        &mut self,
        buffer: &mut ReadBuffer,
        read_max: usize,
    ) -> impl Future<Output = Result<(), CloseReason>> {
        poll_fn(move |cx| match &mut self.layer {
            Layer::None => {
                let count = ready!(poll_wire(cx, &mut self.wire, limited(buffer, read_max)))?;
                buffer.read(count);
                Poll::Ready(Ok(()))
            }
            Layer::WebSocket(layer) => poll_websocket(cx, &mut self.wire, layer, buffer, read_max),
            Layer::S2(reader) => poll_s2(cx, &mut self.wire, reader, buffer, read_max),
        })
    }
}

#[inline]
fn limited(buffer: &mut ReadBuffer, read_max: usize) -> &mut [u8] {
    let space = buffer.space();
    let size = read_max.min(space.len());
    &mut space[..size]
}

#[inline]
fn poll_wire(
    cx: &mut Context<'_>,
    wire: &mut ReadHalf,
    space: &mut [u8],
) -> Poll<Result<usize, CloseReason>> {
    let mut space = ReadBuf::new(space);
    ready!(Pin::new(wire).poll_read(cx, &mut space)).map_err(|_| CloseReason::ReadError)?;
    Poll::Ready(Some(space.filled().len()).filter(|count| *count > 0).ok_or(CloseReason::ClientClosed))
}

fn poll_websocket(
    cx: &mut Context<'_>,
    wire: &mut ReadHalf,
    (reader, out): &mut (websocket::Reader, Arc<Outbound>),
    buffer: &mut ReadBuffer,
    read_max: usize,
) -> Filled {
    if let Some((frame, reason)) = reader.end.take() {
        out.set_close_frame(frame);
        return Poll::Ready(Err(reason));
    }
    let space = limited(buffer, read_max);
    let (count, length) = if reader.has_backlog() {
        // Inflating reads nothing from the socket, and would otherwise never yield.
        ready!(coop::poll_proceed(cx)).made_progress();
        (0, reader.resume(space))
    } else {
        let count = ready!(poll_wire(cx, wire, space))?;
        (count, reader.decode(space, count))
    };
    if !reader.pongs.is_empty() {
        out.send_pongs(&std::mem::take(&mut reader.pongs));
    }
    if length == 0 {
        return yield_to_timers(cx);
    }
    buffer.read_decoded(length, count.max(length));
    Poll::Ready(Ok(()))
}

fn poll_s2(
    cx: &mut Context<'_>,
    wire: &mut ReadHalf,
    reader: &mut s2::Reader,
    buffer: &mut ReadBuffer,
    read_max: usize,
) -> Filled {
    loop {
        // Decompressing reads nothing from the socket, and would otherwise never yield.
        let budget = ready!(coop::poll_proceed(cx));
        let length = reader.read(limited(buffer, read_max)).map_err(|error| {
            tracing::error!("Closing a compressed connection: {error}");
            CloseReason::ProtocolViolation
        })?;
        if length > 0 {
            budget.made_progress();
            buffer.read(length);
            return Poll::Ready(Ok(()));
        }
        drop(budget);
        let count = ready!(poll_wire(cx, wire, reader.space()))?;
        reader.received(count);
    }
}

/// Retries after a read without payload. A loop would let an endless run of such frames outlast the caller's
/// timeouts.
fn yield_to_timers(cx: &Context<'_>) -> Filled {
    cx.waker().wake_by_ref();
    Poll::Pending
}
