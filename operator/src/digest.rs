//! SHA-256 digests of lists of strings. Stored hashes and derived credentials depend on the exact encoding.

use sha2::{Digest, Sha256};

/// The bytes of a digest that [`hash`] keeps.
const HASH_BYTES: usize = 8;

/// The digest of `parts`, each prefixed with its length.
#[must_use]
pub fn digest(parts: &[&str]) -> [u8; 32] {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update(u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
        hasher.update(part.as_bytes());
    }
    hasher.finalize().into()
}

/// A short hexadecimal digest, for annotations and statuses.
#[must_use]
pub fn hash(parts: &[&str]) -> String {
    hex(&digest(parts)[..HASH_BYTES])
}

/// Lower-case hexadecimal digits.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_boundaries_of_parts_change_the_hash() {
        assert_ne!(hash(&["ab", "c"]), hash(&["a", "bc"]));
        assert_eq!(hash(&["a"]).len(), 2 * HASH_BYTES);
    }
}
