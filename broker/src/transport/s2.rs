//! S2 compression as a layer around a byte stream, in the stream format that stream backups use too.
//!
//! A block above 4 MiB closes the connection. Before a leafnode's login the limit is 128 KiB, with the
//! default `max_control_line`.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::task::Poll;

use codec::s2::{Effort, Error, Packer, Unpacker};

use super::held::{Held, prefix};
use super::stream::WriteHalf;

/// Most input of one write.
const WRITE_BYTES_MAX: usize = 64 * 1024;
/// Compressed bytes per read.
const READ_BYTES: usize = 64 * 1024;

thread_local! {
    /// Shared by the connections of a thread, so that idle ones need no buffer for compressed bytes.
    static COMPRESSED: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES].into());
}

/// The write state of one connection.
#[derive(Debug, Default)]
pub(super) struct Writer {
    packer: Packer,
    held: Held,
    /// Bytes that were queued before compression began, and are written as they are.
    pub(super) plain_bytes: usize,
    /// All plain bytes have reached the socket.
    pub(super) is_started: bool,
}

impl Writer {
    /// Applies to later writes. The reader needs no notice.
    pub(super) fn set_effort(&mut self, effort: Effort) {
        self.packer.set_effort(effort);
    }

    /// Compresses and writes without blocking. Returns the number of bytes accepted.
    pub(super) fn try_write(&mut self, wire: &WriteHalf, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.try_flush(wire)?;
        let (mut frames, mut accepted) = (Vec::new(), 0);
        for part in prefix(slices, WRITE_BYTES_MAX) {
            self.packer.write(part, &mut frames);
            accepted += part.len();
        }
        self.packer.flush(&mut frames);
        self.held = Held::new(frames);
        Ok(accepted)
    }

    /// Writes the rest of the last frame without blocking.
    pub(super) fn try_flush(&mut self, wire: &WriteHalf) -> io::Result<()> {
        self.held.try_flush(|slices: &[IoSlice<'_>]| wire.try_write(slices))
    }
}

/// The read state of one connection. It holds at most one compressed and one decompressed block.
#[derive(Debug)]
pub(super) struct Reader {
    unpacker: Unpacker,
    block: Vec<u8>,
    /// Start of the unread part of `block`.
    position: usize,
    /// Compressed bytes so far.
    received: usize,
}

impl Reader {
    /// Creates a reader whose stream starts with bytes that were already read.
    pub(super) fn new(start: &[u8]) -> Self {
        let mut unpacker = Unpacker::default();
        unpacker.push(start);
        Self { unpacker, block: Vec::new(), position: 0, received: start.len() }
    }

    pub(super) fn set_block_max(&mut self, bytes: Option<usize>) {
        self.unpacker.set_content_max(bytes);
    }

    /// Takes the compressed bytes that `read` puts at the start of a buffer. It returns their number.
    pub(super) fn receive<E>(
        &mut self,
        read: impl FnOnce(&mut [u8]) -> Poll<Result<usize, E>>,
    ) -> Poll<Result<(), E>> {
        COMPRESSED.with_borrow_mut(|space| {
            read(space).map_ok(|count| {
                self.received = self.received.saturating_add(count);
                self.unpacker.push(&space[..count]);
            })
        })
    }

    /// An upper bound of the buffered bytes, which is close while the stream is short.
    pub(super) fn held_max(&self) -> usize {
        self.received.saturating_add(self.block.capacity())
    }

    /// Decompresses into `space`. Returns zero if more input is needed.
    pub(super) fn read(&mut self, space: &mut [u8]) -> Result<usize, Error> {
        let mut written = 0;
        while written < space.len() {
            if self.position == self.block.len() {
                self.position = 0;
                self.block.clear();
                if !self.unpacker.next(&mut self.block)? {
                    self.block.shrink_to(WRITE_BYTES_MAX);
                    break;
                }
            }
            let count = (self.block.len() - self.position).min(space.len() - written);
            space[written..written + count]
                .copy_from_slice(&self.block[self.position..self.position + count]);
            self.position += count;
            written += count;
        }
        Ok(written)
    }
}
