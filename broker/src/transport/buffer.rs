//! The read buffer of a connection: small while idle, large under load, larger still for a frame that needs it.
//!
//! A busy client's buffer is widened only without a memory limit. A buffer that has grown for one message
//! shrinks after a second, or on a route at the next PING.

/// Size of an idle connection's buffer.
const SIZE_MIN: usize = 512;
/// Size up to which load alone grows it; a larger frame grows it further.
pub const SIZE_MAX: usize = 64 * 1024;
/// Size after [`ReadBuffer::widen`].
pub const SIZE_WIDE: usize = 4 * SIZE_MAX;
/// Reads that fill less than half before the buffer is halved.
const SHORT_READS_MAX: u32 = 2;

/// Bytes read and not yet consumed, at the front of a buffer.
#[derive(Debug)]
pub struct ReadBuffer {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    short_reads: u32,
}

impl Default for ReadBuffer {
    fn default() -> Self {
        Self { bytes: vec![0; SIZE_MIN], start: 0, end: 0, short_reads: 0 }
    }
}

impl ReadBuffer {
    /// The unparsed bytes.
    #[inline]
    pub fn filled(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// `count` bytes are done with.
    #[inline]
    pub fn consume(&mut self, count: usize) {
        self.start += count;
        debug_assert!(self.start <= self.end, "consumed more than was read");
    }

    /// Room to read into; never empty. The unparsed rest has moved to the front.
    pub fn space(&mut self) -> &mut [u8] {
        self.move_to_front();
        if self.end == self.bytes.len() {
            // Grow only as bytes arrive, so that announcing a large size allocates nothing.
            self.bytes.resize(self.bytes.len() * 2, 0);
        }
        &mut self.bytes[self.end..]
    }

    fn move_to_front(&mut self) {
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
    }

    /// `count` bytes were read into `space`.
    pub fn read(&mut self, count: usize) {
        self.read_decoded(count, count);
    }

    /// Records `count` decoded bytes from a read that filled `used` bytes of `space`. `used` decides on growth.
    pub fn read_decoded(&mut self, count: usize, used: usize) {
        let reached = self.end + used;
        self.end += count;
        assert!(self.end <= self.bytes.len(), "read beyond the buffer");
        if reached == self.bytes.len() {
            self.short_reads = 0;
            if self.bytes.len() < SIZE_MAX {
                self.bytes.resize(self.bytes.len() * 2, 0);
            }
        } else if reached < self.bytes.len() / 2 {
            self.short_reads += 1;
        }
    }

    /// Grows beyond [`SIZE_MAX`] until the next [`Self::shrink`], so that a busy publisher needs fewer system calls.
    pub fn widen(&mut self) {
        if self.bytes.len() < SIZE_WIDE {
            self.bytes.resize(SIZE_WIDE, 0);
        }
    }

    /// The memory that the buffer occupies.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Whether a large message or [`Self::widen`] has grown the buffer.
    #[inline]
    pub fn is_oversized(&self) -> bool {
        self.bytes.len() > SIZE_MAX
    }

    /// Frees memory without waiting for a read: first the room for a large message, and the rest at the next
    /// call. Unparsed bytes are kept.
    pub fn shrink(&mut self) {
        let size = if self.is_oversized() { SIZE_MAX } else { SIZE_MIN };
        self.move_to_front();
        let size = size.max((self.end + 1).next_power_of_two());
        if size < self.bytes.len() {
            // Shrinking in place would leave a hole that is just too small for the next large message.
            self.bytes = self.bytes[..size].to_vec();
        }
    }

    /// All that could be parsed is parsed: give memory back if the load is gone.
    pub fn settle(&mut self) {
        if self.start < self.end {
            return;
        }
        (self.start, self.end) = (0, 0);
        if self.short_reads > SHORT_READS_MAX && self.bytes.len() > SIZE_MIN {
            self.short_reads = 0;
            self.bytes.truncate(self.bytes.len() / 2);
            self.bytes.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feed(buffer: &mut ReadBuffer, bytes: &[u8]) {
        let mut rest = bytes;
        while !rest.is_empty() {
            let space = buffer.space();
            let count = space.len().min(rest.len());
            space[..count].copy_from_slice(&rest[..count]);
            buffer.read(count);
            rest = &rest[count..];
        }
    }

    #[test]
    fn a_frame_larger_than_the_buffer_is_kept_whole() {
        let mut buffer = ReadBuffer::default();
        let frame: Vec<u8> = (0..200_000u32).map(|n| n as u8).collect();
        feed(&mut buffer, &frame);
        assert_eq!(buffer.filled(), frame);
        assert!(buffer.bytes.len() <= 2 * 262_144);
    }

    #[test]
    fn it_shrinks_again_when_reads_are_short() {
        let mut buffer = ReadBuffer::default();
        feed(&mut buffer, &[1; 100_000]);
        buffer.consume(100_000);
        buffer.settle();
        for _ in 0..100 {
            feed(&mut buffer, b"PING\r\n");
            buffer.consume(6);
            buffer.settle();
        }
        assert_eq!(buffer.bytes.len(), SIZE_MIN);
    }

    #[test]
    fn a_wide_buffer_keeps_unparsed_bytes_and_shrinks_like_one_for_a_large_message() {
        let mut buffer = ReadBuffer::default();
        feed(&mut buffer, b"PUB");
        buffer.widen();
        assert_eq!((buffer.space().len(), buffer.is_oversized()), (SIZE_WIDE - 3, true));
        buffer.shrink();
        assert_eq!((buffer.size(), buffer.filled()), (SIZE_MAX, &b"PUB"[..]));
    }

    #[test]
    fn the_unparsed_rest_survives_moves_and_growth() {
        let mut buffer = ReadBuffer::default();
        feed(&mut buffer, &[b'x'; SIZE_MIN - 3]);
        buffer.consume(SIZE_MIN - 6);
        feed(&mut buffer, b"abc");
        assert_eq!(buffer.filled(), b"xxxabc");
    }

    #[test]
    fn an_idle_buffer_shrinks_and_keeps_unparsed_bytes() {
        let mut buffer = ReadBuffer::default();
        feed(&mut buffer, &vec![1; 200_003]);
        buffer.consume(200_000);
        for size in [SIZE_MAX, SIZE_MIN] {
            buffer.shrink();
            assert_eq!(buffer.bytes.capacity(), size);
            assert_eq!(buffer.filled(), [1; 3]);
        }
    }
}
