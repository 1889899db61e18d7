//! The layers between a connection's outbound queue and its socket.
//!
//! A layer may accept bytes and hold back their encoding, so a writer must end with [`Output::try_flush`].

use std::io::{self, IoSlice};

use parking_lot::{Mutex, MutexGuard};
use protocol::websocket::upgrade::Framing;

use super::stream::WriteHalf;
use super::websocket;

/// The write half of a connection, with optional WebSocket framing.
#[derive(Debug)]
pub(super) struct Output {
    pub(super) wire: WriteHalf,
    websocket: Option<Box<Mutex<websocket::Writer>>>,
    compresses: bool,
}

impl Output {
    pub(super) const fn new(wire: WriteHalf) -> Self {
        Self { wire, websocket: None, compresses: false }
    }

    pub(super) fn start_websocket(&mut self, framing: Framing) {
        self.websocket = Some(Box::new(Mutex::new(websocket::Writer::new(framing))));
        self.compresses = framing.compression;
    }

    pub(super) fn is_websocket(&self) -> bool {
        self.websocket.is_some()
    }

    pub(super) fn websocket(&self) -> Option<MutexGuard<'_, websocket::Writer>> {
        self.websocket.as_ref().map(|writer| writer.lock())
    }

    /// Whether writing costs too much CPU time to be done by a publisher's task.
    #[inline]
    pub(super) fn compresses(&self) -> bool {
        self.compresses
    }

    /// Writes without blocking, and returns the number of bytes accepted.
    #[inline]
    pub(super) fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self.websocket() {
            Some(mut writer) => writer.try_write(&self.wire, slices),
            None => self.wire.try_write(slices),
        }
    }

    /// Writes all that the layers hold back, or fails with `WouldBlock`.
    #[inline]
    pub(super) fn try_flush(&self) -> io::Result<()> {
        if let Some(mut writer) = self.websocket() {
            writer.try_flush(&self.wire)?;
        }
        self.wire.try_flush()
    }
}
