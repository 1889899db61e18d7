//! Committed values that come from the newest commands and outlive the messages that carried them.

use bytes::{Buf, BufMut, Bytes};
use store::Timestamp;
use twox_hash::XxHash3_64;

#[derive(Debug, Default)]
pub(crate) struct Latest {
    /// `Nats-Msg-Id` of the newest message; empty if it had none or was erased.
    pub(crate) id: Vec<u8>,
    /// Sequence of that message.
    pub(super) id_sequence: u64,
    /// Hash chain of all committed ids. It stands for the deduplication window in digests, because each replica
    /// frees expired ids by its own clock.
    id_chain: u64,
    /// Newest time in a consumer command.
    pub(crate) time: Timestamp,
}

impl Latest {
    #[inline]
    pub(super) fn note_message(&mut self, sequence: u64, id: Option<&[u8]>) {
        self.id.clear();
        self.id_sequence = sequence;
        if let Some(id) = id {
            self.id.extend_from_slice(id);
            self.id_chain = XxHash3_64::oneshot_with_seed(self.id_chain ^ sequence, id);
        }
    }

    /// Checkpoints must not keep the id of an erased message.
    pub(super) fn note_erased(&mut self, sequence: u64) {
        if sequence == self.id_sequence {
            self.id.clear();
        }
    }

    pub(super) fn note_time(&mut self, time: Timestamp) {
        self.time = self.time.max(time);
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut item = Vec::new();
        item.put_i64_le(self.time.0);
        item.put_u64_le(self.id_chain);
        item.put_u64_le(self.id_sequence);
        item.put_slice(&self.id);
        item.into()
    }

    pub(super) fn decode(mut item: &[u8]) -> Option<Self> {
        let time = Timestamp(item.try_get_i64_le().ok()?);
        let (id_chain, id_sequence) = (item.try_get_u64_le().ok()?, item.try_get_u64_le().ok()?);
        Some(Self { id: item.to_vec(), id_sequence, id_chain, time })
    }
}
