//! A session cache that does not resume sessions whose client certificate has expired.
//!
//! Declining leads to a full handshake, in which the client can present a renewed certificate.

use std::sync::Arc;

use rustls::server::StoresServerSessions;
use x509_parser::parse_x509_certificate;

use crate::base::clock;

#[derive(Debug)]
pub(super) struct SessionCache(pub(super) Arc<dyn StoresServerSessions>);

/// rustls has no accessor for a stored session's chain, so this searches the encoding for DER certificates. The
/// acceptor checks expiry again after the handshake, so security does not depend on the search.
fn is_current(session: &[u8]) -> bool {
    const DER_SEQUENCE: u8 = 0x30;
    let now = clock::unix_seconds();
    let mut starts = (0..session.len()).filter(|start| session[*start] == DER_SEQUENCE);
    let leaf = starts.find_map(|start| parse_x509_certificate(&session[start..]).ok());
    leaf.is_none_or(|(_, leaf)| now <= leaf.validity().not_after.timestamp())
}

impl StoresServerSessions for SessionCache {
    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> bool {
        self.0.put(key, value)
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.get(key).filter(|session| is_current(session))
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.take(key).filter(|session| is_current(session))
    }

    fn can_cache(&self) -> bool {
        self.0.can_cache()
    }
}
