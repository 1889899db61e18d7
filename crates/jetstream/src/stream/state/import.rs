//! Applies the command that closes an import into a staged stream.

use api::jetstream::consumer::DeliverPolicy;
use api::jetstream::staging::{Adjust, Import, ImportedConsumer};
use api::jetstream::stream::SEQUENCE_MAX;
use store::stream::{Error as StoreError, Filter};

use super::steps::Progress;
use super::{ApplyError, Env, JobRecord, Outcome, ReplicatedState, Unsaved};
use crate::clock::timestamp;
use crate::consumer::{Consumer, RemoveReason, Start};
use crate::snapshot::document::{ConsumerState, Pair};
use crate::source::index_name;
use crate::source::mark::Position;

impl ReplicatedState {
    pub(super) fn import(&mut self, env: &mut Env<'_>, change: Import) -> Result<Outcome, ApplyError> {
        match change {
            Import::Adjust(adjust) => self.adjust(env, adjust)?,
            Import::Consumer(consumer) => self.import_consumer(env, *consumer)?,
            Import::RemoveConsumer(name) => {
                if let Some(id) = self.consumers.find(&name) {
                    self.delete_consumer(env, id, 0)?;
                }
            }
            Import::JobRecord(record) => {
                self.job_record = JobRecord::decode(&record, self.store.state().last_sequence);
                self.checkpoints.mark(Unsaved::Metadata);
            }
            // The leader proposes these as other commands.
            Import::Append { .. } | Import::Part { .. } => {}
        }
        Ok(Outcome::Imported)
    }

    /// Takes over the sequences, source positions and deletions of the original stream.
    fn adjust(&mut self, env: &mut Env<'_>, adjust: Adjust) -> Result<(), StoreError> {
        let time = match adjust.last_ts.is_zero() {
            true => self.store.state().last_timestamp.unwrap_or_default(),
            false => timestamp(adjust.last_ts),
        };
        self.store.skip_to(adjust.last_seq, time)?;
        // Positions from before the newest message are outdated.
        let is_current = adjust.last_seq == self.store.state().last_sequence;
        for (source, sequence) in adjust.sources.into_iter().filter(|_| is_current) {
            // Without an identity, the source accepts the origin that it finds after the cutover.
            self.positions.set(&index_name(&source), Position { sequence, ..Position::default() });
        }
        if adjust.first_seq > 1 {
            self.purge_up_to(env, Filter::All, adjust.first_seq - 1, RemoveReason::Purged)?;
        }
        let mut ranges = adjust.remove;
        self.in_steps(env, move |state, env| {
            while let Some((from, to)) = ranges.last_mut() {
                let mut found = state.search_step(&Filter::All, *from, *to)?;
                state.remove_found(env, &mut found, RemoveReason::Deleted)?;
                if Progress::advance(from, found.next) == Progress::Paused {
                    return Ok(Progress::Paused);
                }
                ranges.pop();
            }
            Ok(Progress::Done)
        })
    }

    fn import_consumer(&mut self, env: &mut Env<'_>, imported: ImportedConsumer) -> Result<(), ApplyError> {
        let ImportedConsumer { config, created, stream_seq, consumer_seq, pending, exhausted } = imported;
        let position = Pair { consumer_seq, stream_seq };
        let document = ConsumerState { delivered: position, ack_floor: position, ..ConsumerState::default() };
        let id = self.consumers.next_id();
        let is_selective = config.deliver_policy == DeliverPolicy::LastPerSubject;
        let mut consumer = Consumer::from_document(config, &document, (0, SEQUENCE_MAX), timestamp(created))
            .map_err(|error| ApplyError::Consumer { id, reason: error.to_string() })?;
        self.checkpoints.mark(Unsaved::Metadata);
        let insert = move |state: &mut Self, env: &mut Env<'_>, mut consumer: Consumer| {
            let (consumers, mut ctx) = state.consumers_mut(env);
            consumer
                .import_unfinished(ctx.store, &pending, &exhausted)
                .map(|()| consumers.insert(&mut ctx, id, consumer))
        };
        if !is_selective {
            return Ok(insert(self, env, consumer)?);
        }
        // It skips the values that were superseded when it was created.
        let start = consumer.begin_reset(&*self.store, stream_seq + 1)?;
        Ok(self.after_search(env, start, Start::step, move |state, env, start| {
            consumer.finish_reset(&mut state.consumers_mut(env).1, start);
            insert(state, env, consumer)
        })?)
    }
}
