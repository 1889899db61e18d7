//! The layers between a connection's outbound queue and its socket.
//!
//! A layer may accept bytes and hold back their encoding, so a writer must end with [`Output::try_flush`].

use std::io::{self, IoSlice};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use jetstream::snapshot::Effort;
use parking_lot::{Mutex, MutexGuard};
use protocol::websocket::upgrade::Framing;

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
        match self.s2.get() {
            Some(writer) => writer.lock().try_write(|slices| self.try_write_framed(slices), slices),
            None => self.try_write_framed(slices),
        }
    }

    #[inline]
    fn try_write_framed(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self.websocket() {
            Some(mut writer) => writer.try_write(&self.wire, slices),
            None => self.wire.try_write(slices),
        }
    }

    /// Writes all that the layers hold back, or fails with `WouldBlock`.
    #[inline]
    pub(super) fn try_flush(&self) -> io::Result<()> {
        if let Some(writer) = self.s2.get() {
            writer.lock().try_flush(|slices| self.try_write_framed(slices))?;
        }
        if let Some(mut writer) = self.websocket() {
            writer.try_flush(&self.wire)?;
        }
        self.wire.try_flush()
    }
}
