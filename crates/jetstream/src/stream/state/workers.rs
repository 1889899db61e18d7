//! The jobs of a work queue whose subjects move between its consumers, the *workers*.
//!
//! A job stays with the worker that has delivered it, until that one gives it up, or is deleted or reset. A new filter
//! leaves out those jobs, and the [finished](super::job_record) ones that the queue still stores.

use api::jetstream::consumer::ConsumerConfig;
use store::stream::Error as StoreError;

use super::{Env, ReplicatedState};
use crate::consumer::{Consumer, Sequences, is_queue_worker};

impl ReplicatedState {
    pub(super) fn is_worker(&self, consumer: &Consumer) -> bool {
        is_queue_worker(consumer.config(), self.config().retention)
    }

    /// The jobs that a consumer with this configuration leaves out, because they are finished or other workers have them.
    ///
    /// One that keeps an order takes those in flight too, because their successors would overtake them.
    pub(super) fn jobs_of_others(&self, id: u64, config: &ConsumerConfig) -> Sequences {
        if !is_queue_worker(config, self.config().retention) {
            return Sequences::default();
        }
        let mut jobs = self.job_record.as_ref().map(|record| record.finished().clone()).unwrap_or_default();
        if config.max_ack_pending != 1 && config.max_ack_pending_per_subject != 1 {
            jobs.extend(self.consumers.left_over(0..=u64::MAX).filter(|own| own.1 != id).map(|own| own.0));
        }
        jobs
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
        let jobs = jobs.into_iter().map(|job| Ok(self.store.subject_of(job)?.map(|subject| (job, subject))));
        let jobs = jobs.filter_map(Result::transpose).collect::<Result<Vec<_>, StoreError>>()?;
        if !jobs.is_empty() {
            let (consumers, mut ctx) = self.consumers_mut(env);
            consumers.reclaim(&mut ctx, &jobs);
        }
        Ok(())
    }
}
