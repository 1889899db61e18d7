//! The jobs of a work queue whose subjects move between its consumers, the *workers*.
//!
//! A job stays with the worker that has delivered it, until that one gives it up, or is deleted or reset. Each worker records the jobs that it has
//! *taken* under earlier filters, and a new filter leaves those of all workers out.

use api::jetstream::consumer::{AckPolicy, ConsumerConfig};
use api::jetstream::stream::Retention;
use store::stream::Error as StoreError;

use super::{Env, ReplicatedState};
use crate::consumer::{Consumer, Sequences};

impl ReplicatedState {
    /// Whether such a consumer runs the jobs of a work queue, unlike that of a mirror or source.
    pub(super) fn is_worker(&self, config: &ConsumerConfig) -> bool {
        self.config().retention == Retention::WorkQueue
            && config.ack_policy == AckPolicy::Explicit
            && !config.is_internal()
    }

    /// Whether it is a work queue that keeps finished jobs until its mirrors and sources have them.
    pub(crate) fn keeps_finished_jobs(&self) -> bool {
        self.config().retention == Retention::WorkQueue && self.consumers.counted() < self.consumers.len()
    }

    /// The jobs of a worker's earlier filters that the queue may keep although they have finished.
    pub(super) fn finished_jobs<'a>(&self, worker: &'a Consumer) -> impl Iterator<Item = u64> + use<'a> {
        let (state, keeps_them) = (worker.committed().state(), self.keeps_finished_jobs());
        state.taken().take_while(move |_| keeps_them).filter(|job| !state.holds(*job))
    }

    /// For each other worker, the jobs that a consumer with this configuration leaves to it.
    ///
    /// One that keeps an order takes those in flight too, because their successors would overtake them.
    pub(super) fn jobs_of_others(&self, id: u64, config: &ConsumerConfig) -> Vec<Sequences> {
        if !self.is_worker(config) {
            return Vec::new();
        }
        let keeps_order = config.max_ack_pending == 1 || config.max_ack_pending_per_subject == 1;
        let others = self.consumers.iter_with_ids().filter(|(other, _)| *other != id);
        let jobs = others.map(|(_, other)| {
            let in_flight = jobs_in_flight(other).take_while(|_| !keeps_order);
            Sequences::from_iter(self.finished_jobs(other).chain(in_flight))
        });
        jobs.filter(|jobs| !jobs.is_empty()).collect()
    }

    /// A worker is about to forget its deliveries. The unfinished jobs of its earlier filters go to the others.
    pub(super) fn bequeath(&mut self, env: &mut Env<'_>, id: u64) -> Result<(), StoreError> {
        let jobs = self.consumers.get(id).into_iter().flat_map(jobs_in_flight).collect();
        self.release_jobs(env, jobs)
    }

    /// A worker has reached `max_deliver` for these jobs. Those of its earlier filters go to the others.
    pub(super) fn release_exhausted(
        &mut self,
        env: &mut Env<'_>,
        id: u64,
        jobs: &[u64],
    ) -> Result<(), StoreError> {
        let Some(state) = self.consumers.get(id).map(|own| own.committed().state()) else { return Ok(()) };
        let jobs = jobs.iter().copied().filter(|job| state.has_taken(*job) && state.holds(*job)).collect();
        self.release_jobs(env, jobs)
    }

    fn release_jobs(&mut self, env: &mut Env<'_>, jobs: Vec<u64>) -> Result<(), StoreError> {
        let jobs = jobs.into_iter().map(|job| Ok(self.store.subject_of(job)?.map(|subject| (job, subject))));
        let jobs = jobs.filter_map(Result::transpose).collect::<Result<Vec<_>, StoreError>>()?;
        if !jobs.is_empty() {
            let (consumers, mut ctx) = self.consumers_mut(env);
            consumers.reclaim(&mut ctx, &jobs);
        }
        Ok(())
    }

    /// Lets another worker record the jobs that a deleted one has finished.
    pub(super) fn pass_on_finished_jobs(
        &mut self,
        env: &mut Env<'_>,
        deleted: &Consumer,
    ) -> Result<(), StoreError> {
        let state = deleted.committed().state();
        if !state.shares_queue() || !self.keeps_finished_jobs() {
            return Ok(());
        }
        let heir = self.consumers.iter_with_ids().find(|(_, other)| other.committed().state().shares_queue());
        let Some(heir) = heir.map(|(id, _)| id) else { return Ok(()) };
        self.finished_jobs(deleted).for_each(|job| self.consumers.note_taken(heir, job));
        let (filter, state) = (deleted.filter().clone(), state.clone());
        self.remove_matching(env, filter, 0..=state.delivered.stream, move |stream, job, _| {
            if !state.holds(job) {
                stream.consumers.note_taken(heir, job);
            }
            false
        })
    }
}

/// The pending jobs of a worker's earlier filters.
fn jobs_in_flight(worker: &Consumer) -> impl Iterator<Item = u64> {
    let state = worker.committed().state();
    state.taken().filter(|job| state.pending.contains_key(job))
}
