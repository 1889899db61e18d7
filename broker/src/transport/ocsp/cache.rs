//! A bounded cache of OCSP responses about peers.
//!
//! Responses are verified again on each use, so a changed cache file cannot admit a peer.
//!
//! Clients and routes each have a cache.

use std::collections::HashMap;

use api::monitor::OcspCacheVarz;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use config::options::OcspCache;
use parking_lot::Mutex;
use pki::ocsp::{Answer, Freshness, Query, Status};
use sha2::{Digest, Sha256};

use crate::base::clock::unix_seconds;

/// Limit of the cached responses' total size.
pub(super) const BYTES_MAX: usize = 64 * 1024 * 1024;

#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) subject: String,
    pub(super) cached_at: i64,
    pub(super) status: Status,
    pub(super) next_update: Option<i64>,
    pub(super) der: Bytes,
}

/// The result of a lookup.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lookup {
    Current(Status),
    /// An expired response said that the certificate is revoked.
    WasRevoked,
    Missing,
}

#[derive(Debug, Default)]
struct State {
    /// By [`fingerprint`].
    entries: HashMap<String, Entry>,
    bytes: usize,
    hits: i64,
    misses: i64,
    is_dirty: bool,
}

#[derive(Debug)]
pub(super) struct Cache {
    pub(super) options: OcspCache,
    /// Held during a save, so that an older snapshot never replaces a newer one.
    pub(super) saving: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

impl Cache {
    pub(super) fn new(options: OcspCache) -> Self {
        Self { options, saving: tokio::sync::Mutex::default(), state: Mutex::default() }
    }

    /// Finds a response, and removes one that is no longer valid.
    pub(super) fn lookup(&self, query: &Query, freshness: Freshness) -> Lookup {
        let (key, now) = (fingerprint(query.certificate()), unix_seconds());
        let der = self.state.lock().entries.get(&key).map(|entry| entry.der.clone());
        let answer = der.as_ref().and_then(|der| query.verify(der, now).ok());
        let mut state = self.state.lock();
        if let Some(answer) = answer.filter(|answer| answer.is_current(now, freshness)) {
            state.hits += 1;
            return Lookup::Current(answer.status);
        }
        state.misses += 1;
        // The recorded status counts even if the responder's certificate has expired since.
        let Some(entry) = state.entries.get(&key) else { return Lookup::Missing };
        let was_revoked = entry.status == Status::Revoked;
        if Some(&entry.der) == der.as_ref() && !(was_revoked && self.options.preserve_revoked) {
            state.remove(&key);
        }
        if was_revoked { Lookup::WasRevoked } else { Lookup::Missing }
    }

    /// Stores a verified response.
    pub(super) fn store(&self, certificate: &[u8], subject: String, answer: Answer, der: Bytes) {
        let Answer { status, next_update, .. } = answer;
        let entry = Entry { subject, cached_at: unix_seconds(), status, next_update, der };
        self.insert(fingerprint(certificate), entry);
    }

    pub(super) fn is_revoked(&self, certificate: &[u8]) -> bool {
        let key = fingerprint(certificate);
        self.state.lock().entries.get(&key).is_some_and(|entry| entry.status == Status::Revoked)
    }

    pub(super) fn insert(&self, key: String, entry: Entry) {
        let mut state = self.state.lock();
        state.remove(&key);
        state.bytes += entry.der.len();
        state.entries.insert(key, entry);
        state.is_dirty = true;
        if state.bytes > BYTES_MAX {
            state.evict();
        }
    }

    /// All entries, if they changed since the last call.
    pub(super) fn take_changes(&self) -> Option<HashMap<String, Entry>> {
        let mut state = self.state.lock();
        std::mem::take(&mut state.is_dirty).then(|| state.entries.clone())
    }

    pub(super) fn set_dirty(&self, is_dirty: bool) {
        self.state.lock().is_dirty = is_dirty;
    }

    pub(super) fn varz(&self) -> OcspCacheVarz {
        let state = self.state.lock();
        let mut varz = OcspCacheVarz {
            cache_type: "local".into(),
            cache_hits: state.hits,
            cache_misses: state.misses,
            ..OcspCacheVarz::default()
        };
        for entry in state.entries.values() {
            varz.cached_responses += 1;
            *match entry.status {
                Status::Good => &mut varz.cached_good_responses,
                Status::Revoked => &mut varz.cached_revoked_responses,
                Status::Unknown => &mut varz.cached_unknown_responses,
            } += 1;
        }
        varz
    }
}

impl State {
    fn remove(&mut self, key: &str) {
        if let Some(entry) = self.entries.remove(key) {
            self.bytes -= entry.der.len();
            self.is_dirty = true;
        }
    }

    /// Frees an eighth of the cache, oldest first. Revocations go last.
    fn evict(&mut self) {
        let rank =
            |(key, entry): (&String, &Entry)| (entry.status == Status::Revoked, entry.cached_at, key.clone());
        let mut order: Vec<_> = self.entries.iter().map(rank).collect();
        order.sort_unstable();
        for (_, _, key) in order {
            if self.bytes <= BYTES_MAX / 8 * 7 {
                break;
            }
            self.remove(&key);
        }
    }
}

/// Base64 of a certificate's SHA-256 hash.
pub(super) fn fingerprint(certificate: &[u8]) -> String {
    STANDARD.encode(Sha256::digest(certificate))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_evicts_the_oldest_entries_and_keeps_revocations() {
        let cache = Cache::new(OcspCache::default());
        let der = Bytes::from(vec![0; BYTES_MAX / 64]);
        for cached_at in 0..=64 {
            let status = if cached_at == 0 { Status::Revoked } else { Status::Good };
            let entry =
                Entry { subject: String::new(), cached_at, status, next_update: None, der: der.clone() };
            cache.insert(cached_at.to_string(), entry);
        }
        let entries = cache.take_changes().unwrap();
        assert_eq!(entries.len(), 56);
        assert_eq!(["0", "9", "10", "64"].map(|key| entries.contains_key(key)), [true, false, true, true]);
        assert!(cache.take_changes().is_none());
    }
}
