//! Sums the counters of a filter's subjects in steps, while the stream changes.
//!
//! A sum passes the subjects in byte order. The store reports each new and each removed message, which corrects the sums that
//! have passed its subject. A finished sum is therefore exact for the moment of its last step.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::task::Poll;

use super::meter::{Meter, Pause};
use super::{Count, Filter, SubjectId, SubjectIndex, SubjectState};

/// Nobody reports an abandoned sum. The oldest one is dropped beyond this number, and its count reads the messages instead.
const SUMS_MAX: usize = 1024;

/// The messages of the matching subjects so far.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Totals {
    pub all: u64,
    /// Those after the sequence at which the count begins. `None` if the counters of a subject leave that open.
    pub after: Option<u64>,
}

#[derive(Debug)]
struct Sum {
    id: u64,
    filter: Filter,
    /// The count begins after this sequence.
    through: u64,
    /// The subjects before this one have been passed.
    next: Vec<u8>,
    totals: Totals,
    /// The subjects that it may still examine.
    budget: usize,
    /// It is dropped after so many more changes without a step, which have cost as much as the sum.
    patience: usize,
}

/// How a store counts the messages of one subject.
pub(super) struct Rules<'a> {
    /// The most subjects to examine.
    pub budget: usize,
    /// Whether [`Totals::all`] is of use without [`Totals::after`].
    pub wants_all: bool,
    /// The messages of a subject that are in the count's range, if its counters tell.
    pub inside: &'a dyn Fn(SubjectId, SubjectState) -> Option<u64>,
}

/// The paused sums of a store.
#[derive(Debug, Default)]
pub(super) struct Sums {
    paused: RefCell<VecDeque<Sum>>,
    last_id: Cell<u64>,
}

impl Sums {
    /// Records that a message was appended (1) or removed (-1).
    #[inline]
    pub(super) fn note(&mut self, subject: &[u8], sequence: u64, change: i64) {
        let paused = self.paused.get_mut();
        if paused.is_empty() {
            return;
        }
        paused.retain_mut(|sum| {
            if *subject < *sum.next && sum.filter.matches(subject) {
                let Totals { all, after } = &mut sum.totals;
                *all = all.saturating_add_signed(change);
                *after = after
                    .map(|own| own.saturating_add_signed(if sequence > sum.through { change } else { 0 }));
            }
            sum.patience -= 1;
            sum.patience > 0
        });
    }

    /// Drops all sums, because messages were removed without a note.
    pub(super) fn clear(&mut self) {
        self.paused.take();
    }

    /// Begins or continues the sum for a count. Returns `None` if the messages have to be counted instead. With a pause, the
    /// count's range has to reach the end of the stream.
    pub(super) fn advance(
        &self,
        (index, meter): (&SubjectIndex, &Meter),
        (filter, count): (&Filter, &mut Count),
        rules: &Rules<'_>,
        pause: Pause,
    ) -> Poll<Option<Totals>> {
        let Some(mut sum) = self.take_or_begin(filter, count, rules.budget) else { return Poll::Ready(None) };
        let (totals, allowed) = (&mut sum.totals, sum.budget.min(meter.until(pause)));
        let walked = index.for_each_id_from(filter, &sum.next, allowed, &mut |id, state| {
            totals.all += state.messages;
            totals.after = totals.after.zip((rules.inside)(id, state)).map(|(sum, own)| sum + own);
            totals.after.is_some() || rules.wants_all
        });
        meter.charge(walked.examined);
        sum.budget -= walked.examined;
        match walked.next {
            _ if sum.totals.after.is_none() && !rules.wants_all => Poll::Ready(None),
            None => Poll::Ready(Some(sum.totals)),
            Some(_) if sum.budget == 0 => Poll::Ready(None),
            Some(next) => {
                (count.sum, count.examined) = (Some(sum.id), count.examined + walked.examined);
                let paused = &mut self.paused.borrow_mut();
                paused.truncate(SUMS_MAX - 1);
                paused.push_front(Sum { next, patience: index.len() + 1, ..sum });
                Poll::Pending
            }
        }
    }

    fn take_or_begin(&self, filter: &Filter, count: &mut Count, budget: usize) -> Option<Sum> {
        if let Some(id) = count.sum.take() {
            let paused = &mut self.paused.borrow_mut();
            let at = paused.iter().position(|sum| sum.id == id)?;
            return paused.remove(at).filter(|sum| sum.filter == *filter && sum.through == count.through);
        }
        self.last_id.update(|id| id + 1);
        let (id, totals) = (self.last_id.get(), Totals { all: 0, after: Some(0) });
        Some(Sum {
            id,
            filter: filter.clone(),
            through: count.through,
            next: Vec::new(),
            totals,
            budget,
            patience: 0,
        })
    }
}
