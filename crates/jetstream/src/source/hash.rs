//! Short hashes of names. They appear in stored headers, so they must equal those of nats-server.

use api::Time;
use codec::base62;
use sha2::{Digest, Sha256};
use store::Timestamp;

/// Length of a hash.
const LENGTH: usize = 8;

/// Hashes a text to eight characters.
pub fn short(text: &str) -> String {
    let digest = Sha256::digest(text.as_bytes());
    base62::text(digest.iter().take(LENGTH).map(|byte| u64::from(*byte)))
}

/// Tells a stream from earlier ones of the same name, by its creation time.
#[must_use]
pub fn identity(created: Timestamp) -> String {
    short(&Time::from_unix_nanos(i128::from(created.0)).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_equal_those_of_nats_server() {
        assert_eq!(short("M $G"), "ih8eMwqr");
        assert_eq!(short(&short("S $G")), "N6lXlrSF");
        assert_eq!(identity(Timestamp(1_796_209_620_074_485_528)), "4zXHBLdM");
    }
}
