//! Helpers for layers that encode outgoing bytes.

use std::io::{self, IoSlice};

/// The next layer below an encoder. It writes without blocking, and returns the number of bytes accepted.
pub(super) trait Lower: FnMut(&[IoSlice<'_>]) -> io::Result<usize> {}

impl<F: FnMut(&[IoSlice<'_>]) -> io::Result<usize>> Lower for F {}

/// Encoded bytes that the socket has not taken yet. The memory is freed once they are written.
#[derive(Debug, Default)]
pub(super) struct Held {
    bytes: Vec<u8>,
    written: usize,
}

impl Held {
    pub(super) const fn new(bytes: Vec<u8>) -> Self {
        Self { bytes, written: 0 }
    }

    /// The unwritten bytes.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes[self.written..]
    }

    /// Passes all of them to the next layer, or fails with `WouldBlock`.
    pub(super) fn try_flush(&mut self, mut write: impl Lower) -> io::Result<()> {
        while !self.bytes().is_empty() {
            self.written += write(&[IoSlice::new(self.bytes())])?;
        }
        *self = Self::default();
        Ok(())
    }
}

/// The first `length` bytes of `slices`.
pub(super) fn prefix<'a>(slices: &'a [IoSlice<'_>], mut length: usize) -> impl Iterator<Item = &'a [u8]> {
    let parts = slices.iter().map(move |slice| {
        let part = &slice[..slice.len().min(length)];
        length -= part.len();
        part
    });
    parts.filter(|part| !part.is_empty())
}
