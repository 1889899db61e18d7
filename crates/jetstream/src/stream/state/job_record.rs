//! Tells the finished jobs of a work queue from the others while a mirror or source, a *copier*, reads it too.
//!
//! A job leaves the queue once a worker has finished it and every copier has it. A copier's ack finishes only the messages
//! that are no jobs: those of a subject that has never had a worker. A worker for other subjects makes no difference, since
//! a queue that only a source drains may need one that matches nothing.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::stream::Retention;
use codec::{Put, Reader};
use store::stream::Error as StoreError;
use subject::Patterns;

use super::steps::Progress;
use super::{Env, Outcome, ReplicatedState};
use crate::consumer::{Consumer, RemoveReason, Sequences};

/// If the former filters need more memory, every subject counts as one of theirs.
const FILTERS_BYTES_MAX: usize = 64 << 10;
/// The memory of a filter besides its text.
const FILTER_BYTES: usize = 48;
/// The index of the filters takes about this many times their memory.
const INDEX_FACTOR: usize = 2;
const ALL_SUBJECTS: &str = ">";

/// It begins with [`Command::RecordJobs`](crate::command::Command::RecordJobs), a restore or an import.
#[derive(Debug, Default)]
pub(crate) struct JobRecord {
    /// The finished jobs that are kept for a copier.
    finished: Sequences,
    /// The former filters of workers.
    filters: BTreeSet<Box<str>>,
    /// Searches them. It is built when it is first needed after a change.
    index: OnceCell<Patterns>,
    filters_bytes: usize,
    is_saved: bool,
}

impl JobRecord {
    pub(super) fn finished(&self) -> &Sequences {
        &self.finished
    }

    pub(crate) fn filter_count(&self) -> usize {
        self.filters.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.finished.bytes() + (1 + INDEX_FACTOR) * self.filters_bytes
    }

    fn remember(&mut self, filter: &str) {
        if self.filters.insert(filter.into()) {
            (self.filters_bytes, self.is_saved) = (self.filters_bytes + FILTER_BYTES + filter.len(), false);
            self.index.take();
        }
        if self.filters_bytes > FILTERS_BYTES_MAX {
            (self.filters, self.filters_bytes) = Default::default();
            self.remember(ALL_SUBJECTS);
        }
    }

    fn has_filter_for(&self, subject: &[u8]) -> bool {
        self.index
            .get_or_init(|| self.filters.iter().map(|filter| filter.as_bytes()).collect())
            .matches(subject)
    }

    /// Follows the removal of a message.
    pub(super) fn removed(&mut self, job: u64) {
        self.is_saved &= !self.finished.remove(job);
    }

    /// Follows the removal of all messages up to this one.
    pub(super) fn purged(&mut self, up_to: u64) {
        self.finished.remove_up_to(up_to);
        self.is_saved = false;
    }

    /// The checkpoint item, if it has changed since the last call.
    pub(super) fn changes(&mut self) -> Option<Vec<u8>> {
        (!std::mem::replace(&mut self.is_saved, true)).then(|| self.encode())
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.finished.encode(&mut out);
        self.filters.iter().for_each(|filter| out.put_string(filter.as_bytes()));
        out
    }

    /// Leaves out the sequences after `last`, which the stream will use again.
    pub(crate) fn decode(bytes: &[u8], last: u64) -> Option<Box<Self>> {
        let reader = &mut Reader::new(bytes);
        let mut finished = Sequences::decode(reader)?;
        if finished.first_from(last + 1).is_some() {
            finished = finished.range(0..=last).collect();
        }
        let mut record = Box::new(Self { finished, ..Self::default() });
        while !reader.is_empty() {
            let filter = reader.string().ok().filter(|own| subject::is_valid(own))?;
            record.remember(str::from_utf8(filter).ok()?);
        }
        Some(record)
    }
}

impl ReplicatedState {
    /// Whether it is a work queue that has no record yet. The workers of a staged one may be yet to come.
    #[inline]
    pub(crate) fn lacks_job_record(&self) -> bool {
        self.config().retention == Retention::WorkQueue && self.job_record.is_none() && !self.rules.is_staged
    }

    /// Begins the record with the jobs that a worker has passed and only a copier needs.
    pub(super) fn record_jobs(&mut self, env: &mut Env<'_>) -> Result<Outcome, StoreError> {
        if self.job_record.is_some() {
            return Ok(Outcome::Noted);
        }
        self.job_record = Some(Box::default());
        let (workers, copiers): (Vec<_>, Vec<_>) = self.consumers.iter().partition(|own| self.is_worker(own));
        let first = copiers.into_iter().map(Consumer::first_needed).min().unwrap_or(u64::MAX);
        let passed =
            |own: &Consumer| (own.filter().clone(), first..=own.committed().state().delivered.stream);
        for (filter, range) in Vec::from_iter(workers.into_iter().map(passed).filter(|own| !own.1.is_empty()))
        {
            self.remove_matching(env, filter, range, |state, job, subject| {
                if !state.consumers.needs_work(job, subject) {
                    state.note_finished(job, subject);
                }
                false
            })?;
        }
        Ok(Outcome::Noted)
    }

    /// Records a job that stays in the queue after a worker's ack.
    pub(super) fn note_finished(&mut self, job: u64, subject: &[u8]) {
        if let Some(record) = self.job_record.as_mut().filter(|_| self.consumers.needs_copy(job, subject)) {
            record.is_saved &= !record.finished.insert(job);
        }
    }

    pub(super) fn is_finished(&self, job: u64) -> bool {
        self.job_record.as_ref().is_some_and(|record| record.finished.contains(job))
    }

    /// Whether the unfinished messages of a subject are jobs, even if no worker's filter matches them now.
    pub(crate) fn has_had_worker(&self, subject: &[u8]) -> bool {
        self.job_record.as_ref().is_some_and(|record| record.has_filter_for(subject))
    }

    /// Remembers the filters of a worker that is deleted or gets others.
    pub(super) fn note_filters(&mut self, old: &ConsumerConfig) {
        let Some(record) = &mut self.job_record else { return };
        let all = old.filters().is_empty().then_some(ALL_SUBJECTS);
        old.filters().iter().map(String::as_str).chain(all).for_each(|filter| record.remember(filter));
    }

    /// Removes the finished jobs that were kept only for a copier that is deleted or has a narrower filter.
    pub(super) fn remove_copied(&mut self, env: &mut Env<'_>) -> Result<(), StoreError> {
        // A migration replaces the consumers of a staged queue.
        if self.job_record.is_none() || self.rules.is_staged {
            return Ok(());
        }
        let mut from = 0;
        self.in_steps(env, move |state, env| {
            while let Some(job) =
                state.job_record.as_ref().and_then(|own| own.finished.range(from..=u64::MAX).next())
            {
                if !state.steps.take(&*state.store) {
                    return Ok(Progress::Paused);
                }
                let subject = state.store.subject_of(job)?;
                if !subject.is_some_and(|subject| state.keeps_finished(job, &subject, None)) {
                    state.remove(env, job, RemoveReason::Acked)?;
                }
                from = job + 1;
            }
            Ok(Progress::Done)
        })
    }

    /// Whether a finished job has to stay. The dead letters of the consumer `except` do not count.
    pub(super) fn keeps_finished(&self, job: u64, subject: &[u8], except: Option<u64>) -> bool {
        self.dead_letters.is_held(job, except) || self.consumers.needs_copy(job, subject)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_follows_each_new_filter_until_all_subjects_count() {
        let mut record = JobRecord::default();
        for number in 0..100 {
            let subject = format!("jobs.{number}.new");
            assert!(!record.has_filter_for(subject.as_bytes()));
            record.remember(&format!("jobs.{number}.*"));
            assert!(record.has_filter_for(subject.as_bytes()) && record.has_filter_for(b"jobs.0.old"));
        }
        (100..2000).for_each(|number| record.remember(&format!("jobs.{number}.*")));
        assert!(record.has_filter_for(b"other"));
    }
}
