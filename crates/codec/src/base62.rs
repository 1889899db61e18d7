//! Ids of digits and letters. Stored name hashes use them, so the alphabet has nats-server's order.

const ALPHABET: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const BASE: u64 = ALPHABET.len() as u64;

/// The lowest `N` digits of a number, lowest first. Eleven hold every number.
#[inline]
pub fn digits<const N: usize>(mut number: u64) -> [u8; N] {
    std::array::from_fn(|_| {
        let lowest = digit(number);
        number /= BASE;
        lowest
    })
}

/// A text with one character for each number: its lowest digit.
pub fn text(numbers: impl IntoIterator<Item = u64>) -> String {
    numbers.into_iter().map(|number| char::from(digit(number))).collect()
}

#[inline]
fn digit(number: u64) -> u8 {
    ALPHABET[(number % BASE) as usize]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_come_before_capitals_and_small_letters() {
        assert_eq!(text([0, 9, 10, 35, 36, 61, 62, 255]), "09AZaz07");
    }

    #[test]
    fn the_lowest_digit_is_first() {
        assert_eq!(&digits(62 * 10 + 1), b"1A0");
        assert_eq!(&digits(u64::MAX), b"FYHA61aHgyL0");
    }
}
