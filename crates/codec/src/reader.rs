//! A cursor over encoded bytes that never panics or allocates. Fixed-width numbers are little-endian.

use crate::{ReadError, varint};

/// Reads values in order.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Starts at the first byte.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// The unread bytes.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Whether all bytes have been read.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next `length` bytes.
    #[inline]
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], ReadError> {
        let Some((taken, rest)) = self.rest.split_at_checked(length) else { return Err(self.short(length)) };
        self.rest = rest;
        Ok(taken)
    }

    /// One byte.
    #[inline]
    pub fn u8(&mut self) -> Result<u8, ReadError> {
        self.array().map(u8::from_le_bytes)
    }

    /// Two bytes.
    #[inline]
    pub fn u16(&mut self) -> Result<u16, ReadError> {
        self.array().map(u16::from_le_bytes)
    }

    /// Four bytes.
    #[inline]
    pub fn u32(&mut self) -> Result<u32, ReadError> {
        self.array().map(u32::from_le_bytes)
    }

    /// Eight bytes.
    #[inline]
    pub fn u64(&mut self) -> Result<u64, ReadError> {
        self.array().map(u64::from_le_bytes)
    }

    /// Eight bytes, signed.
    #[inline]
    pub fn i64(&mut self) -> Result<i64, ReadError> {
        self.array().map(i64::from_le_bytes)
    }

    /// A [varint].
    #[inline]
    pub fn varint(&mut self) -> Result<u64, ReadError> {
        let (value, length) = varint::decode(self.rest)?;
        self.rest = &self.rest[length..];
        Ok(value)
    }

    /// A varint that fits 32 bits.
    #[inline]
    pub fn varint_u32(&mut self) -> Result<u32, ReadError> {
        u32::try_from(self.varint()?).map_err(|_| ReadError::OutOfRange)
    }

    /// A zigzag varint.
    #[inline]
    pub fn signed(&mut self) -> Result<i64, ReadError> {
        self.varint().map(varint::unzigzag)
    }

    /// A varint that counts items of at least `item_bytes` each. A count that exceeds the remaining input is
    /// refused, so the caller may allocate for it.
    #[inline]
    pub fn count(&mut self, item_bytes: usize) -> Result<usize, ReadError> {
        let count = usize::try_from(self.varint()?).map_err(|_| ReadError::OutOfRange)?;
        let needed = count.checked_mul(item_bytes).ok_or(ReadError::OutOfRange)?;
        if needed <= self.rest.len() { Ok(count) } else { Err(self.short(needed)) }
    }

    /// A byte string, after its length as a varint.
    #[inline]
    pub fn string(&mut self) -> Result<&'a [u8], ReadError> {
        let length = self.count(1)?;
        self.take(length)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], ReadError> {
        let Some((taken, rest)) = self.rest.split_first_chunk() else { return Err(self.short(N)) };
        self.rest = rest;
        Ok(*taken)
    }

    #[inline]
    fn short(&self, needed: usize) -> ReadError {
        ReadError::Short { missing: needed - self.rest.len() }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::Put;

    #[test]
    fn fixed_width_numbers_are_little_endian() {
        let mut reader =
            Reader::new(&[1, 2, 1, 3, 0, 0, 1, 0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 9]);
        assert_eq!((reader.u8(), reader.u16(), reader.u32()), (Ok(1), Ok(0x102), Ok(0x100_0003)));
        assert_eq!(({ reader }.u64(), reader.i64()), (Ok(u64::MAX - 1), Ok(-2)));
        assert_eq!(reader.u32(), Err(ReadError::Short { missing: 3 }));
        assert_eq!(reader.take(2), Err(ReadError::Short { missing: 1 }));
        assert_eq!(reader.rest(), [9]);
    }

    #[test]
    fn variable_length_values_round_trip() {
        let mut out = BytesMut::new();
        out.put_varint(300);
        out.put_signed(-3);
        out.put_string(b"ab");
        assert_eq!(out[..], [0xac, 2, 5, 2, b'a', b'b']);
        let mut reader = Reader::new(&out);
        assert_eq!(
            (reader.varint_u32(), reader.signed(), reader.string()),
            (Ok(300), Ok(-3), Ok(&b"ab"[..]))
        );
        assert!(reader.is_empty());
    }

    #[test]
    fn impossible_lengths_are_refused() {
        assert_eq!(Reader::new(&[3, b'a']).string(), Err(ReadError::Short { missing: 2 }));
        assert_eq!(Reader::new(&[2, 0, 0, 0, 0]).count(2), Ok(2));
        assert_eq!(Reader::new(&[2, 0, 0, 0]).count(2), Err(ReadError::Short { missing: 1 }));
        let mut huge = Vec::new();
        huge.put_varint(1 << 63);
        assert_eq!(Reader::new(&huge).count(2), Err(ReadError::OutOfRange));
        assert_eq!(Reader::new(&huge).varint_u32(), Err(ReadError::OutOfRange));
    }
}
