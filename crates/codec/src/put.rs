//! Appends the variable-length values that a [`Reader`](crate::Reader) reads. [`BufMut`] has the fixed-width ones.

use bytes::{BufMut, BytesMut};

use crate::varint::zigzag;

/// A buffer that values are appended to.
pub trait Put: BufMut {
    /// One byte.
    fn put_byte(&mut self, byte: u8);

    /// A [varint](crate::varint).
    #[inline]
    fn put_varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.put_byte(value as u8 | 0x80);
            value >>= 7;
        }
        self.put_byte(value as u8);
    }

    /// A signed number, as a zigzag varint.
    #[inline]
    fn put_signed(&mut self, value: i64) {
        self.put_varint(zigzag(value));
    }

    /// A byte string, after its length as a varint.
    #[inline]
    fn put_string(&mut self, bytes: &[u8]) {
        self.put_varint(bytes.len() as u64);
        self.put_slice(bytes);
    }
}

impl Put for BytesMut {
    #[inline]
    fn put_byte(&mut self, byte: u8) {
        self.put_u8(byte);
    }
}

impl Put for Vec<u8> {
    #[inline]
    fn put_byte(&mut self, byte: u8) {
        self.push(byte);
    }
}
