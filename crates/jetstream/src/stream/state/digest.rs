//! Digests of the committed state. Replicas with the same applied index have the same digests.

use std::fmt;
use std::hash::Hasher as _;

use store::stream::{Error as StoreError, Snapshot};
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
    /// Digest of the configuration, store counters, consumers, message ids, schedules, jobs and source positions.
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
        self.job_record.iter().for_each(|record| digest.bytes(&record.encode()));
        let mut encoded = Vec::new();
        for (id, consumer) in self.consumers.iter_with_ids() {
            encoded.clear();
            consumer.encode_state(&mut encoded);
            digest.numbers(&[id]);
            digest.bytes(&encoded);
        }
        digest.0.finish()
    }

    /// Pins the messages for a digest. Later changes, including erasures, neither show in it nor end it.
    pub(crate) fn begin_content_digest(&mut self) -> Result<ContentDigest, StoreError> {
        let mut digest = Digest::default();
        digest.numbers(&[self.digest()]);
        Ok(ContentDigest { digest, messages: self.store.pin_for_replica()?, next: 0 })
    }
}

/// A digest of the state and of every message, which is computed in steps.
pub struct ContentDigest {
    digest: Digest,
    messages: Box<dyn Snapshot>,
    next: u64,
}

impl fmt::Debug for ContentDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ContentDigest(at sequence {})", self.next)
    }
}

impl ContentDigest {
    /// Adds about so many bytes of messages. Returns the digest after the last one.
    pub fn advance(&mut self, bytes_max: usize) -> Result<Option<u64>, StoreError> {
        let mut bytes = 0;
        self.messages.read(self.next, &mut |message| {
            self.next = message.sequence + 1;
            self.digest.numbers(&[message.sequence, message.timestamp.0.cast_unsigned()]);
            for part in [message.subject, message.headers, message.payload] {
                self.digest.bytes(part);
                bytes += size_of::<u64>() + part.len();
            }
            bytes <= bytes_max
        })?;
        Ok((bytes <= bytes_max).then(|| self.digest.0.finish()))
    }
}
