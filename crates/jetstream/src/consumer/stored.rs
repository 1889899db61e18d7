//! A consumer in checkpoints and backups. One that is read from them does not lead.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::jetstream::consumer::{ConsumerConfig, DeliverPolicy};
use store::Timestamp;
use store::stream::{Error as StoreError, StreamStore};

use super::state::backup::{self, DocumentError};
use super::state::checkpoint::{self, StateError};
use super::state::definition::Definition;
use super::state::progress::{InitialValues, Position, State};
use super::{Consumer, Context};
use crate::snapshot::document::{ConsumerDocument, ConsumerState};

impl Consumer {
    /// Whether the committed state changed since the last call, so that a checkpoint must write it.
    pub fn take_dirty(&mut self) -> bool {
        self.committed.take_dirty()
    }

    /// Writes the configuration and the committed state.
    pub fn encode_state(&self, out: &mut Vec<u8>) {
        let state = self.committed.state();
        checkpoint::write(self.committed.definition(), state, state.initial.as_deref(), out);
    }

    /// Like `encode_state`, but only for [`Self::document`]. A restore lists the initial values again.
    pub fn encode_for_backup(&self, out: &mut Vec<u8>) {
        self.encode_without_list(self.committed.state(), out);
    }

    /// Like `encode_for_backup`, but includes the leader's uncommitted changes, as consumer info does.
    pub fn encode_working_state(&self, out: &mut Vec<u8>) {
        self.encode_without_list(self.view().0, out);
    }

    /// A list that only the leader has is left out entirely, because a restore would need far more memory for it.
    fn encode_without_list(&self, state: &State, out: &mut Vec<u8>) {
        let initial = state.initial.as_ref().filter(|_| self.committed.state().initial.is_some());
        let initial = initial.map(|own| InitialValues { up_to: own.up_to, ..InitialValues::default() });
        checkpoint::write(self.committed.definition(), state, initial.as_ref(), out);
    }

    /// Reads what `encode_state` wrote.
    pub fn restore(bytes: &[u8]) -> Result<Self, StateError> {
        let (definition, state) = checkpoint::read(bytes)?;
        Ok(Self::new(definition, state, false))
    }

    /// The messages whose dead letter is not confirmed, according to the committed state.
    pub(crate) fn open_letters(&self) -> impl Iterator<Item = u64> {
        self.committed.state().dead_letters.iter().flat_map(|dead_letters| dead_letters.open.keys().copied())
    }

    /// The consumer in a backup of the stream up to `last`. `floor` is the reported ack floor.
    pub fn document(&self, floor: Position, last: u64) -> ConsumerDocument {
        self.document_within(floor, last, &mut backup::ListingRoom::default())
    }

    /// The same for one of many documents that are kept together.
    pub fn document_within(
        &self,
        floor: Position,
        last: u64,
        room: &mut backup::ListingRoom,
    ) -> ConsumerDocument {
        let mut document = backup::document(self.config(), self.view().0, floor, last, room);
        if let (Some(state), DeliverPolicy::LastPerSubject) =
            (&mut document.state, self.config().deliver_policy)
        {
            state.last_per_subject_created = Some(self.committed.definition().created.0);
        }
        document
    }

    /// Restores a consumer whose configuration has been validated, in a stream with this first and last sequence.
    pub fn from_document(
        config: ConsumerConfig,
        document: &ConsumerState,
        range: (u64, u64),
        created: Timestamp,
    ) -> Result<Self, DocumentError> {
        let state = backup::read(&config, document, range)?;
        let created = document.last_per_subject_created.map_or(created, Timestamp);
        let definition = Definition::new(config.effective_name().into(), created, Arc::new(config));
        Ok(Self::new(definition, state, true))
    }

    pub(crate) fn import_unfinished(
        &mut self,
        store: &dyn StreamStore,
        pending: &BTreeMap<u64, u32>,
        exhausted: &BTreeMap<u64, u32>,
    ) -> Result<(), StoreError> {
        self.committed.rewrite(|_, state| backup::import_unfinished(state, store, pending, exhausted))
    }

    /// Completes a restore once the stream has its messages again. `up_to` is the end of the initial values, if it has any.
    pub(crate) fn finish_restore(&mut self, ctx: &Context<'_>, up_to: Option<u64>) -> Result<(), StoreError> {
        self.committed.rewrite(|definition, state| backup::finish(definition, state, ctx.store, up_to))
    }
}
