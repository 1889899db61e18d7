//! The driver's interface to checkpoints. Their contents are defined in `state::checkpoint`.

use store::stream::{CheckpointDone, CheckpointJob, Error as StoreError, Items, OpenPart};

use super::item::Item;
use super::state::PinnedSchedules;
use super::{Stream, View};

/// Names the durable state that covers a stream's log. The WAL stores it as a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckpointId {
    /// The catalogue's configuration. It is valid only if the stream does not change before it is opened again.
    Bare,
    /// The store's checkpoint with this checksum; zero if it has none yet.
    Stored(u64),
}

impl From<CheckpointId> for u64 {
    fn from(id: CheckpointId) -> Self {
        if let CheckpointId::Stored(sum) = id { sum } else { Self::MAX }
    }
}

impl View<'_> {
    /// Whether the stream consists of its configuration only, with nothing pending. It then needs no checkpoint.
    pub fn is_bare(&self) -> bool {
        self.state.history.is_bare() && !self.facts().replicated && !self.is_unsettled()
    }

    /// The newest durable checkpoint.
    pub fn newest_checkpoint(&self) -> CheckpointId {
        match self.state.history.is_bare() {
            true => CheckpointId::Bare,
            false => CheckpointId::Stored(self.state.store.newest_checkpoint()),
        }
    }

    /// Whether a new checkpoint would differ from the last one in more than its log index.
    pub fn lacks_checkpoint(&self) -> bool {
        self.state.lacks_checkpoint()
    }

    /// All checkpoint items of the committed state. With the same messages, `new` rebuilds the stream from them.
    pub fn items(&self) -> Items {
        let (mut items, mut schedules) = self.pin_items();
        items.extend(std::iter::from_fn(|| schedules.pop()));
        items
    }

    /// The same, with the schedules still to be encoded.
    pub(super) fn pin_items(&self) -> (Items, PinnedSchedules) {
        let mut items = self.state.items();
        let loss = self.health.last_loss.export(self.state.applied, &*self.state.store);
        items.extend(loss.map(|loss| (Item::Loss.name(), loss)));
        (items, self.state.schedules.pin())
    }
}

impl Stream {
    /// See [`StreamStore::release_open_part`](store::stream::StreamStore::release_open_part).
    pub fn release_open_part(&mut self, part: OpenPart) -> Result<(), StoreError> {
        self.state.store.release_open_part(part)
    }

    /// Starts a checkpoint. The job may run on any thread, and its result goes to [`Self::checkpoint_done`].
    pub fn checkpoint(&mut self) -> Result<CheckpointJob, StoreError> {
        if let Some(failure) = self.failure() {
            return Err(StoreError::Failed { reason: failure.reason.to_string() });
        }
        assert!(!self.is_applying(), "the state of a partly applied entry must not be saved");
        if self.view().needs_rebuild() {
            return Err(StoreError::Failed {
                reason: "this replica lost data and must be rebuilt".to_owned(),
            });
        }
        let loss = self.health.last_loss.take_change(self.state.applied, &*self.state.store);
        self.state.checkpoint(self.transfer.take_change().into_iter().chain(loss).collect())
    }

    /// Takes the result of a checkpoint's job.
    pub fn checkpoint_done(&mut self, done: Result<CheckpointDone, StoreError>) -> Result<(), StoreError> {
        self.state.store.finish_checkpoint(done)
    }
}
