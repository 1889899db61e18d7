//! The jobs of a work queue whose subjects move between its consumers, the *workers*.
//!
//! A job stays with the worker that has delivered it, until that one gives it up, or is deleted or reset. A new filter
//! leaves out those jobs, and the [finished](super::job_record) ones that the queue still stores.

use api::jetstream::consumer::ConsumerConfig;
use bytes::Bytes;
use store::stream::{Error as StoreError, Removed, StreamStore};

use super::consumers::Consumers;
use super::{Env, ReplicatedState};
use crate::consumer::{Consumer, RemoveReason, Sequences, is_queue_worker};

impl ReplicatedState {
    pub(super) fn is_worker(&self, consumer: &Consumer) -> bool {
        is_queue_worker(consumer.config(), self.config().retention)
    }

    /// The jobs that a consumer with this configuration leaves out, because they are finished or other workers have them.
    pub(super) fn jobs_of_others(&self, id: u64, config: &ConsumerConfig) -> Sequences {
        if !is_queue_worker(config, self.config().retention) {
            return Sequences::default();
        }
        let mut jobs = self.job_record.as_ref().map(|record| record.finished().clone()).unwrap_or_default();
        jobs.extend(in_flight_elsewhere(&self.consumers, id));
        jobs
    }

    /// A worker has left out the [jobs of others](Self::jobs_of_others). If it keeps an order, it takes those in flight
    /// after all, because their successors would overtake them.
    pub(super) fn keep_order(&mut self, env: &mut Env<'_>, id: u64) -> Result<(), StoreError> {
        let config = self.consumers.get(id).filter(|own| self.is_worker(own)).map(Consumer::config);
        if config.is_some_and(|own| own.max_ack_pending == 1 || own.max_ack_pending_per_subject == 1) {
            let jobs = with_subjects(&*self.store, in_flight_elsewhere(&self.consumers, id))?;
            let (consumers, mut ctx) = self.consumers_mut(env);
            consumers.call(&mut ctx, id, |worker, _| worker.reclaim(&jobs));
        }
        Ok(())
    }

    /// A worker is about to forget its deliveries. The unfinished jobs of its earlier filters go to the others.
    pub(super) fn bequeath(&mut self, env: &mut Env<'_>, id: u64) -> Result<(), StoreError> {
        let jobs =
            self.consumers.get(id).into_iter().flat_map(|own| own.committed().state().left_over()).collect();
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
        let jobs = with_subjects(&*self.store, jobs.into_iter())?;
        if !jobs.is_empty() {
            let (consumers, mut ctx) = self.consumers_mut(env);
            consumers.reclaim(&mut ctx, &jobs);
        }
        Ok(())
    }
}

/// Ends a finished job that waits for its copy at the workers that still hold it, as its removal would.
pub(super) fn end_elsewhere(state: &mut ReplicatedState, env: &mut Env<'_>, job: u64, subject: Bytes) {
    let (consumers, mut ctx) = state.consumers_mut(env);
    let job = Removed { sequence: job, subject, bytes: 0 };
    consumers.removed_for(&mut ctx, &job, RemoveReason::Acked, |own| {
        !own.config().is_internal() && own.committed().state().holds(job.sequence)
    });
}

/// The jobs that other workers than this one have in flight from an earlier filter.
fn in_flight_elsewhere(consumers: &Consumers, id: u64) -> impl Iterator<Item = u64> {
    consumers.left_over(0..=u64::MAX).filter(move |own| own.1 != id).map(|own| own.0)
}

/// Those of the jobs that are stored.
fn with_subjects(
    store: &dyn StreamStore,
    jobs: impl Iterator<Item = u64>,
) -> Result<Vec<(u64, Bytes)>, StoreError> {
    let jobs = jobs.map(|job| Ok(store.subject_of(job)?.map(|subject| (job, subject))));
    jobs.filter_map(Result::transpose).collect()
}
