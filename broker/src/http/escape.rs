//! Lets requests contain the wildcard `>` unescaped, as in `/connz?filter_subject=orders.>`.
//!
//! curl and Go send it that way, and hyper refuses such a request target. It is therefore percent-encoded before hyper
//! reads it. No header or body that monitoring reads can contain the character.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

/// The input of a connection, with `>` replaced by `%3E`.
pub(super) struct Escaped<R> {
    input: R,
    /// At most three times the size of one read.
    pending: VecDeque<u8>,
}

impl<R> Escaped<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input, pending: VecDeque::new() }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Escaped<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.pending.is_empty() {
            let start = buf.filled().len();
            ready!(Pin::new(&mut self.input).poll_read(cx, buf))?;
            for byte in &buf.filled()[start..] {
                self.pending.extend(if *byte == b'>' { b"%3E" } else { std::slice::from_ref(byte) });
            }
            buf.set_filled(start);
        }
        let count = self.pending.len().min(buf.remaining());
        buf.put_slice(&self.pending.make_contiguous()[..count]);
        self.pending.drain(..count);
        Poll::Ready(Ok(()))
    }
}
