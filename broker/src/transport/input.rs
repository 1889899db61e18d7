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
use super::login_budget::{Charge, Exhausted};
use super::outbound::Outbound;
use super::stream::ReadHalf;
use super::{s2, websocket};

/// The read half of a connection, with optional WebSocket framing and S2 compression.
#[derive(Debug)]
pub struct Input {
    wire: ReadHalf,
    websocket: Option<Box<WebSocket>>,
    s2: Option<Box<s2::Reader>>,
}

/// The write side answers control frames.
type WebSocket = (websocket::Reader, Arc<Outbound>);

impl Input {
    /// Reads the bytes as they come.
    pub const fn new(wire: ReadHalf) -> Self {
        Self { wire, websocket: None, s2: None }
    }

    /// Reads WebSocket frames. `inflated_max` limits the size of a compressed message.
    pub fn websocket(wire: ReadHalf, framing: Framing, inflated_max: usize, out: Arc<Outbound>) -> Self {
        Self {
            wire,
            websocket: Some(Box::new((websocket::Reader::new(framing, inflated_max), out))),
            s2: None,
        }
    }

    /// Decompresses S2 from here on, starting with the unparsed bytes in `buffer`. Over WebSocket, the stream carries
    /// the frames, so it starts with the next read.
    pub fn start_s2(&mut self, buffer: &mut ReadBuffer) {
        let start = if self.websocket.is_some() { &[] } else { buffer.filled() };
        self.s2 = Some(Box::new(s2::Reader::new(start)));
        buffer.consume(start.len());
    }

    /// Limits the size of S2 blocks, which bounds the memory of a peer that has not authenticated.
    pub fn limit_s2_blocks(&mut self, bytes: Option<usize>) {
        if let Some(reader) = &mut self.s2 {
            reader.set_block_max(bytes);
        }
    }

    /// Adds between one and `read_max` bytes to `buffer`, or returns why the connection ended. Cancel safe.
    pub fn fill(
        &mut self,
        buffer: &mut ReadBuffer,
        read_max: usize,
    ) -> impl Future<Output = Result<(), CloseReason>> {
        poll_fn(move |cx| self.poll_fill(cx, buffer, read_max))
    }

    /// Like [`Self::fill`], for a peer that has not logged in. An incomplete S2 block is charged as it arrives.
    pub fn fill_charged(
        &mut self,
        buffer: &mut ReadBuffer,
        charge: &mut Charge,
    ) -> impl Future<Output = Result<Result<(), CloseReason>, Exhausted>> {
        poll_fn(move |cx| {
            let filled = self.poll_fill(cx, buffer, usize::MAX);
            charge.raise_to(
                buffer.size().saturating_add(self.s2.as_ref().map_or(0, |reader| reader.held_max())),
            )?;
            filled.map(Ok)
        })
    }

    #[inline]
    fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuffer,
        read_max: usize,
    ) -> Poll<Result<(), CloseReason>> {
        let Self { wire, websocket, s2 } = self;
        let mut lower = |cx: &mut Context<'_>, space: &mut [u8]| match s2 {
            None => poll_wire(cx, wire, space),
            Some(reader) => poll_s2(cx, wire, reader, space),
        };
        let space = limited(buffer, read_max);
        match websocket {
            None => lower(cx, space).map_ok(|count| buffer.read(count)),
            Some(layer) => poll_websocket(cx, lower, layer, space)
                .map_ok(|(length, used)| buffer.read_decoded(length, used)),
        }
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

/// Returns the length of the payload, and the bytes of `space` that the read used.
fn poll_websocket(
    cx: &mut Context<'_>,
    lower: impl FnOnce(&mut Context<'_>, &mut [u8]) -> Poll<Result<usize, CloseReason>>,
    (reader, out): &mut WebSocket,
    space: &mut [u8],
) -> Poll<Result<(usize, usize), CloseReason>> {
    if let Some((frame, reason)) = reader.end.take() {
        out.set_close_frame(frame);
        return Poll::Ready(Err(reason));
    }
    let (count, length) = if reader.has_backlog() {
        // Inflating reads nothing from the socket, and would otherwise never yield.
        ready!(coop::poll_proceed(cx)).made_progress();
        (0, reader.resume(space))
    } else {
        let count = ready!(lower(cx, space))?;
        (count, reader.decode(space, count))
    };
    if !reader.pongs.is_empty() {
        out.send_pongs(&std::mem::take(&mut reader.pongs));
    }
    if length == 0 {
        return yield_to_timers(cx);
    }
    Poll::Ready(Ok((length, count.max(length))))
}

fn poll_s2(
    cx: &mut Context<'_>,
    wire: &mut ReadHalf,
    reader: &mut s2::Reader,
    space: &mut [u8],
) -> Poll<Result<usize, CloseReason>> {
    loop {
        // Decompressing reads nothing from the socket, and would otherwise never yield.
        let budget = ready!(coop::poll_proceed(cx));
        let length = reader.read(space).map_err(|error| {
            tracing::error!("Closing a compressed connection: {error}");
            CloseReason::ProtocolViolation
        })?;
        if length > 0 {
            budget.made_progress();
            return Poll::Ready(Ok(length));
        }
        drop(budget);
        ready!(reader.receive(|compressed| poll_wire(cx, wire, compressed)))?;
    }
}

/// Retries after a read without payload. A loop would let an endless run of such frames outlast the caller's
/// timeouts.
fn yield_to_timers<T>(cx: &Context<'_>) -> Poll<T> {
    cx.waker().wake_by_ref();
    Poll::Pending
}
