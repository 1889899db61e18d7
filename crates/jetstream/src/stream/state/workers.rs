//! The jobs of a work queue whose subjects move between its consumers, the *workers*.
//!
//! A job stays with the worker that has delivered it, until that one is deleted or reset. Each worker records the jobs that it has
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

    /// The jobs of earlier filters that each other worker has in flight or has finished.
    pub(super) fn jobs_of_others(&self, id: u64) -> impl Iterator<Item = Sequences> {
        let others = self.consumers.iter_with_ids().filter(move |(other, _)| *other != id);
        let jobs = others.map(|(_, other)| {
            let state = other.committed().state();
            let is_finished = |job| self.keeps_finished_jobs() && !state.holds(job);
            Sequences::from_iter(
                state.taken().filter(|job| state.pending.contains_key(job) || is_finished(*job)),
            )
        });
        jobs.filter(|jobs| !jobs.is_empty())
    }

    /// The worker that records the finished jobs in place of this one.
    fn heir(&self, id: u64) -> Option<u64> {
        let mut others = self.consumers.iter_with_ids().filter(|(other, _)| *other != id);
        let find = || others.find(|(_, other)| other.committed().state().shares_queue());
        self.keeps_finished_jobs().then(find)?.map(|(heir, _)| heir)
    }

    /// A worker is about to forget its deliveries. Its jobs of earlier filters go to the others.
    pub(super) fn bequeath(&mut self, env: &mut Env<'_>, id: u64) -> Result<(), StoreError> {
        let Some(state) = self.consumers.get(id).map(|own| own.committed().state()) else { return Ok(()) };
        let (unfinished, finished): (Vec<u64>, Vec<u64>) = state.taken().partition(|job| state.holds(*job));
        if !finished.is_empty()
            && let Some(heir) = self.heir(id)
        {
            finished.into_iter().for_each(|job| self.consumers.note_taken(heir, job));
        }
        let jobs =
            unfinished.into_iter().map(|job| Ok(self.store.subject_of(job)?.map(|subject| (job, subject))));
        let jobs = jobs.filter_map(Result::transpose).collect::<Result<Vec<_>, StoreError>>()?;
        if !jobs.is_empty() {
            let (consumers, mut ctx) = self.consumers_mut(env);
            consumers.reclaim(&mut ctx, &jobs);
        }
        Ok(())
    }

    /// Records which jobs of its last filter a deleted worker has finished.
    pub(super) fn pass_on_finished_jobs(
        &mut self,
        env: &mut Env<'_>,
        id: u64,
        deleted: &Consumer,
    ) -> Result<(), StoreError> {
        let state = deleted.committed().state();
        let Some(heir) = state.shares_queue().then(|| self.heir(id)).flatten() else { return Ok(()) };
        let state = state.clone();
        self.remove_matching(
            env,
            deleted.filter().clone(),
            0..=state.delivered.stream,
            move |stream, job, _| {
                if !state.holds(job) {
                    stream.consumers.note_taken(heir, job);
                }
                false
            },
        )
    }
}
