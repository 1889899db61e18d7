//! The layers between a connection's outbound queue and its socket.
//!
//! A layer may accept bytes and hold back their encoding, so a writer must end with [`Output::try_flush`].

use std::io::{self, IoSlice};
use std::sync::OnceLock;

use parking_lot::{Mutex, MutexGuard};
use protocol::websocket::upgrade::Framing;

use super::stream::WriteHalf;
use super::{s2, websocket};

/// The write half of a connection, with optional WebSocket framing or S2 compression.
#[derive(Debug)]
pub(super) struct Output {
    pub(super) wire: WriteHalf,
    websocket: Option<Box<Mutex<websocket::Writer>>>,
    deflates: bool,
    s2: OnceLock<Box<Mutex<s2::Writer>>>,
}

impl Output {
    pub(super) const fn new(wire: WriteHalf) -> Self {
        Self { wire, websocket: None, deflates: false, s2: OnceLock::new() }
    }

    pub(super) fn start_websocket(&mut self, framing: Framing) {
        self.websocket = Some(Box::new(Mutex::new(websocket::Writer::new(framing))));
        self.deflates = framing.compression;
    }

    pub(super) fn is_websocket(&self) -> bool {
        self.websocket.is_some()
    }

    pub(super) fn websocket(&self) -> Option<MutexGuard<'_, websocket::Writer>> {
        self.websocket.as_ref().map(|writer| writer.lock())
    }

    /// The S2 layer, which the first call adds. No write may be in progress then.
    pub(super) fn s2(&self) -> MutexGuard<'_, s2::Writer> {
        assert!(!self.is_websocket(), "S2 inside WebSocket is not supported");
        self.s2.get_or_init(Box::default).lock()
    }

    /// Whether writing costs too much CPU time to be done by a publisher's task.
    #[inline]
    pub(super) fn compresses(&self) -> bool {
        self.deflates || self.s2.get().is_some()
    }

    /// Writes without blocking, and returns the number of bytes accepted.
    #[inline]
    pub(super) fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match (self.websocket(), self.s2.get()) {
            (Some(mut writer), _) => writer.try_write(&self.wire, slices),
            (None, Some(writer)) => writer.lock().try_write(&self.wire, slices),
            (None, None) => self.wire.try_write(slices),
        }
    }

    /// Writes all that the layers hold back, or fails with `WouldBlock`.
    #[inline]
    pub(super) fn try_flush(&self) -> io::Result<()> {
        if let Some(mut writer) = self.websocket() {
            writer.try_flush(&self.wire)?;
        }
        if let Some(writer) = self.s2.get() {
            writer.lock().try_flush(&self.wire)?;
        }
        self.wire.try_flush()
    }
}
