//! The part of a durable consumer that outlasts the loss of its state.

use bytes::BytesMut;
use serde::{Deserialize, Serialize};
use store::Timestamp;

use super::state::command::{Batch, Operation};
use super::state::committed::Committed;
use super::state::replays::Signer;

/// A consumer's creation time, and the key by which it recognises its dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// In Unix nanoseconds.
    created: i64,
    signer: Option<Signer>,
}

impl Identity {
    /// `None` while a consumer with a dead-letter subject has no key. Its letters may be unsigned, or newer than this
    /// answer, so it has to return as a new consumer, which takes them as those of its predecessor.
    pub(crate) fn of(consumer: &Committed) -> Option<Self> {
        let (definition, signer) = (consumer.definition(), consumer.state().signer());
        (signer.is_some() || !definition.settings.dead_letters)
            .then_some(Self { created: definition.created.0, signer })
    }

    pub(crate) fn created(&self) -> Timestamp {
        Timestamp(self.created)
    }

    /// Writes the command that gives a new consumer the key. Returns false if there is none.
    pub(crate) fn write_key(&self, now: Timestamp, out: &mut BytesMut) -> bool {
        let Some(signer) = self.signer else { return false };
        let mut batch = Batch::default();
        batch.push(Operation::Sign(signer), now);
        batch.take(0, out);
        true
    }
}
