//! The layers between a connection's outbound queue and its socket.
//!
//! A layer may accept bytes and hold back their encoding, so a writer must end with [`Output::try_flush`].
//!
//! With both layers, the S2 stream carries the WebSocket frames, as in nats-server. The lock order is S2, then
//! WebSocket.

use std::io::{self, IoSlice};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use codec::s2::Effort;
use parking_lot::{Mutex, MutexGuard};
use protocol::websocket::upgrade::Framing;

use super::held::{Lower, prefix};
use super::stream::WriteHalf;
use super::{s2, websocket};

/// The write half of a connection, with optional WebSocket framing and S2 compression.
#[derive(Debug)]
pub(super) struct Output {
    pub(super) wire: WriteHalf,
    websocket: Option<Box<Mutex<websocket::Writer>>>,
    /// Set while deflate or an S2 level above "uncompressed" is in use.
    compresses: AtomicBool,
    s2: OnceLock<Box<Mutex<s2::Writer>>>,
}

impl Output {
    pub(super) const fn new(wire: WriteHalf) -> Self {
        Self { wire, websocket: None, compresses: AtomicBool::new(false), s2: OnceLock::new() }
    }

    pub(super) fn start_websocket(&mut self, framing: Framing) {
        self.websocket = Some(Box::new(Mutex::new(websocket::Writer::new(framing))));
        *self.compresses.get_mut() = framing.compression;
    }

    pub(super) fn is_websocket(&self) -> bool {
        self.websocket.is_some()
    }

    pub(super) fn websocket(&self) -> Option<MutexGuard<'_, websocket::Writer>> {
        self.websocket.as_ref().map(|writer| writer.lock())
    }

    /// Adds the S2 layer after `plain_bytes` more bytes, or changes its effort. No write may be in progress.
    pub(super) fn set_s2(&self, effort: Effort, plain_bytes: usize) {
        let mut writer = self.s2.get_or_init(Box::default).lock();
        writer.set_effort(effort);
        writer.plain_bytes = plain_bytes;
        self.compresses.store(effort != Effort::None, Relaxed);
    }

    pub(super) fn has_s2(&self) -> bool {
        self.s2.get().is_some()
    }

    /// Whether writing costs too much CPU time to be done by a publisher's task.
    #[inline]
    pub(super) fn compresses(&self) -> bool {
        self.compresses.load(Relaxed)
    }

    /// Writes without blocking, and returns the number of bytes accepted.
    #[inline]
    pub(super) fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let plain = |slices: &[IoSlice<'_>]| self.wire.try_write(slices);
        let Some(mut s2) = self.s2.get().map(|writer| writer.lock()) else {
            return self.try_write_framed(plain, slices);
        };
        if s2.plain_bytes > 0 {
            let slices: Vec<_> = prefix(slices, s2.plain_bytes).map(IoSlice::new).collect();
            return self.try_write_framed(plain, &slices).inspect(|written| s2.plain_bytes -= written);
        }
        self.start_s2(&mut s2)?;
        self.try_write_framed(|slices: &[IoSlice<'_>]| s2.try_write(&self.wire, slices), slices)
    }

    #[inline]
    fn try_write_framed(&self, mut lower: impl Lower, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self.websocket() {
            Some(mut writer) => writer.try_write(lower, self.wire.is_tls(), slices),
            None => lower(slices),
        }
    }

    /// Writes the rest of the last uncompressed WebSocket frame.
    fn start_s2(&self, s2: &mut s2::Writer) -> io::Result<()> {
        if let Some(mut writer) = self.websocket().filter(|_| !s2.is_started) {
            writer.try_finish_frame(|slices: &[IoSlice<'_>]| self.wire.try_write(slices))?;
        }
        s2.is_started = true;
        Ok(())
    }

    /// Writes all that the layers hold back, or fails with `WouldBlock`. Call it only at the end of a batch.
    #[inline]
    pub(super) fn try_flush(&self) -> io::Result<()> {
        if let Some(mut s2) = self.s2.get().map(|writer| writer.lock()) {
            self.start_s2(&mut s2)?;
            if let Some(mut writer) = self.websocket() {
                writer.try_flush(|slices: &[IoSlice<'_>]| s2.try_write(&self.wire, slices))?;
            }
            s2.try_flush(&self.wire)?;
        } else if let Some(mut writer) = self.websocket() {
            writer.try_flush(|slices: &[IoSlice<'_>]| self.wire.try_write(slices))?;
        }
        self.wire.try_flush()
    }
}
