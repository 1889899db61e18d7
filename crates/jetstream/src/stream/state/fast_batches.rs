//! The progress of a replicated stream's open fast batches, from which the next leader continues them.
//!
//! The leader logs it in the same entry as the batch's messages, so it counts exactly the committed ones. It is in no
//! checkpoint and no digest: a replica that lacks it only does not know the batch.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::command::encode_consumer;

/// The progress is logged as a command of this consumer id. No consumer has it.
pub(super) const LOG_ID: u64 = u64::MAX;
/// Batches that are remembered. The log of an earlier release may lack their ends.
const BATCHES_MAX: usize = 2_000;

/// The committed part of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LoggedBatch {
    /// The highest batch sequence.
    pub(crate) received: u64,
    /// The stream sequence of the batch's newest message; zero if none was stored.
    pub(crate) stored: u64,
    /// The requested group size.
    pub(crate) flow: u16,
    pub(crate) fails_on_gap: bool,
}

#[derive(Debug, Default)]
pub(crate) struct LoggedBatches(BTreeMap<Bytes, LoggedBatch>);

impl LoggedBatches {
    /// Appends a command with a batch's progress, or with its end, to an entry. An id has at most 255 bytes.
    pub(crate) fn encode(id: &[u8], batch: Option<LoggedBatch>, out: &mut BytesMut) {
        encode_consumer(LOG_ID, out, |out| {
            out.put_u8(id.len() as u8);
            out.put_slice(id);
            if let Some(LoggedBatch { received, stored, flow, fails_on_gap }) = batch {
                out.put_u64_le(received);
                out.put_u64_le(stored);
                out.put_u16_le(flow);
                out.put_u8(fails_on_gap.into());
            }
            true
        });
    }

    pub(super) fn apply(&mut self, command: &[u8]) {
        let split =
            command.split_first().and_then(|(length, rest)| rest.split_at_checked(usize::from(*length)));
        let Some((id, progress)) = split else { return };
        match (decode(progress), self.0.get_mut(id)) {
            (None, _) => drop(self.0.remove(id)),
            (Some(batch), Some(known)) => *known = batch,
            (Some(batch), None) => {
                if self.0.len() >= BATCHES_MAX
                    && let Some((oldest, _)) = self.0.iter().min_by_key(|(_, batch)| batch.stored)
                {
                    self.0.remove(&oldest.clone());
                }
                self.0.insert(Bytes::copy_from_slice(id), batch);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Bytes, &LoggedBatch)> {
        self.0.iter()
    }
}

/// `None` for the end of a batch.
fn decode(mut progress: &[u8]) -> Option<LoggedBatch> {
    Some(LoggedBatch {
        received: progress.try_get_u64_le().ok()?,
        stored: progress.try_get_u64_le().ok()?,
        flow: progress.try_get_u16_le().ok()?,
        fails_on_gap: progress.try_get_u8().ok()? != 0,
    })
}
