//! Jobs in the order of a value, such as a deadline, with lookup and removal by sequence.

use std::collections::{BTreeMap, BTreeSet};

/// An empty one holds no memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Agenda<T>(Option<Box<Entries<T>>>);

#[derive(Debug, Clone, Default)]
struct Entries<T> {
    by_job: BTreeMap<u64, T>,
    by_value: BTreeSet<(T, u64)>,
}

impl<T: Copy + Default + Ord> Agenda<T> {
    pub(crate) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |own| own.by_job.len())
    }

    #[inline]
    pub(crate) fn get(&self, job: u64) -> Option<T> {
        self.0.as_ref()?.by_job.get(&job).copied()
    }

    /// The lowest value, with its job.
    #[inline]
    pub(crate) fn first(&self) -> Option<(T, u64)> {
        self.0.as_ref()?.by_value.first().copied()
    }

    /// The jobs in the order of their values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|own| &own.by_value).map(|(_, job)| *job)
    }

    pub(crate) fn set(&mut self, job: u64, value: T) {
        self.remove(job);
        let own = self.0.get_or_insert_default();
        own.by_job.insert(job, value);
        own.by_value.insert((value, job));
    }

    /// Returns false if it did not have the job.
    pub(crate) fn remove(&mut self, job: u64) -> bool {
        let Some(own) = &mut self.0 else { return false };
        let was_there = own.by_job.remove(&job).is_some_and(|value| own.by_value.remove(&(value, job)));
        self.0.take_if(|own| own.by_job.is_empty());
        was_there
    }

    /// Takes the first job if its value is at most `limit`.
    pub(crate) fn pop_up_to(&mut self, limit: T) -> Option<u64> {
        self.first().filter(|(value, _)| *value <= limit).map(|(_, job)| job).filter(|job| self.remove(*job))
    }
}

impl Agenda<u64> {
    /// Puts a job behind all others.
    pub(crate) fn push(&mut self, job: u64) {
        self.set(
            job,
            self.0.as_ref().and_then(|own| own.by_value.last()).map_or(0, |(ticket, _)| ticket + 1),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pushed_jobs_leave_first_in_first_out() {
        let mut queue = Agenda::default();
        [5, 2, 9, 7].into_iter().for_each(|job| queue.push(job));
        assert!(queue.remove(5) && !queue.remove(5));
        queue.push(5);
        assert_eq!((Vec::from_iter(queue.iter()), queue.len()), (vec![2, 9, 7, 5], 4));
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| queue.pop_up_to(u64::MAX))), [2, 9, 7, 5]);
        assert!(queue.0.is_none());
    }

    #[test]
    fn a_new_value_replaces_the_old_one() {
        let mut agenda = Agenda::default();
        [(1, 10), (2, 20), (1, 30)].into_iter().for_each(|(job, value)| agenda.set(job, value));
        assert_eq!((agenda.first(), agenda.get(1), agenda.len()), (Some((20, 2)), Some(30), 2));
        assert_eq!([19, 20, 29].map(|limit| agenda.pop_up_to(limit)), [None, Some(2), None]);
    }
}
