//! Digests of the committed state. Replicas with the same applied index have the same digests.

use std::hash::Hasher as _;

use store::stream::{Error as StoreError, Filter};
use twox_hash::XxHash3_64;

use super::ReplicatedState;

/// Hashes fields independently of the platform's byte order.
#[derive(Default)]
struct Digest(XxHash3_64);

impl Digest {
    fn numbers(&mut self, numbers: &[u64]) {
        numbers.iter().for_each(|number| self.0.write(&number.to_le_bytes()));
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.numbers(&[bytes.len() as u64]);
        self.0.write(bytes);
    }
}

impl ReplicatedState {
    /// Digest of the configuration, store counters, consumers, message ids, schedules and source positions.
    pub(crate) fn digest(&self) -> u64 {
        let mut digest = Digest::default();
        // Until the first entry is applied, the configuration is the local catalogue's.
        if !self.history.is_before_first_entry() {
            digest.bytes(&self.encode_config().unwrap_or_default());
            digest.bytes(&self.positions.encode_current().unwrap_or_default());
        }
        let state = self.store.state();
        digest.numbers(&[
            state.messages,
            state.bytes,
            state.first_sequence,
            state.last_sequence,
            state.subjects,
        ]);
        digest.numbers(&[
            state.last_timestamp.unwrap_or_default().0.cast_unsigned(),
            self.dead_letters.bytes(),
        ]);
        digest.bytes(&self.encode_metadata());
        digest.bytes(&self.latest.encode());
        digest.bytes(&self.schedules.encode());
        let mut encoded = Vec::new();
        for (id, consumer) in self.consumers.iter_with_ids() {
            encoded.clear();
            consumer.encode_state(&mut encoded);
            digest.numbers(&[id]);
            digest.bytes(&encoded);
        }
        digest.0.finish()
    }

    /// Like `digest`, but also reads and covers every message.
    pub(crate) fn content_digest(&self) -> Result<u64, StoreError> {
        let mut digest = Digest::default();
        digest.numbers(&[self.digest()]);
        let mut next = 0;
        while let Some(message) = self.store.next(&Filter::All, next)? {
            next = message.sequence + 1;
            digest.numbers(&[message.sequence, message.timestamp.0.cast_unsigned()]);
            for part in [&message.subject, &message.headers, &message.payload] {
                digest.bytes(part);
            }
        }
        Ok(digest.0.finish())
    }
}
