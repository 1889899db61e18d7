//! Checksums of S2 frames.

use crc32c::crc32c;

/// The masked CRC-32C of Snappy's framing format.
pub(super) fn masked(bytes: &[u8]) -> u32 {
    const MASK: u32 = 0xA282_EAD8;
    crc32c(bytes).rotate_right(15).wrapping_add(MASK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_sums() {
        assert_eq!(crc32c(b""), 0);
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
        assert_eq!(crc32c(&[0; 32]), 0x8A91_36AA);
        assert_eq!(crc32c(&[0xff; 32]), 0x62A8_AB43);
    }
}
