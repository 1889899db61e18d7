//! Lists the last message of each subject in steps, for the deliver policy `last_per_subject`.
//!
//! Each step walks a part of the subject index and sorts what it finds. Further steps merge those runs. The result
//! does not depend on the size of the steps, as long as the store does not change between them.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::RangeInclusive;

use store::stream::{Error, Filter, StreamStore};

/// The part of the subject index in which a pattern can match.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    /// The pattern up to its first wildcard.
    prefix: Vec<u8>,
    is_literal: bool,
}

impl Span {
    fn of(pattern: &[u8]) -> Self {
        let literals = subject::tokens(pattern).take_while(|token| !matches!(*token, b"*" | b">"));
        let length: usize = literals.map(|token| token.len() + 1).sum();
        Self { prefix: pattern[..length.min(pattern.len())].to_vec(), is_literal: length > pattern.len() }
    }

    fn contains(&self, subject: &[u8]) -> bool {
        if self.is_literal { subject == self.prefix } else { subject.starts_with(&self.prefix) }
    }
}

#[derive(Debug)]
pub(crate) struct Listing {
    filter: Filter,
    among: RangeInclusive<u64>,
    /// The disjoint spans that are left, the next one last.
    spans: Vec<Span>,
    /// The subject at which the next span was interrupted.
    resume_at: Option<Vec<u8>>,
    /// The ascending results of the steps. None is empty.
    runs: Vec<VecDeque<u64>>,
    /// The first sequence of each run that is not merged yet, with the run's index.
    heads: BinaryHeap<Reverse<(u64, usize)>>,
    merged: Vec<u64>,
}

impl Listing {
    /// Lists the subjects' last messages up to the end of `among`, and leaves out those before its start.
    pub(crate) fn new(filter: &Filter, among: RangeInclusive<u64>) -> Self {
        let mut spans = match filter {
            Filter::All => vec![Span::of(b">")],
            Filter::Any(patterns) => patterns.iter().map(|pattern| Span::of(pattern)).collect(),
        };
        spans.sort_unstable();
        spans.dedup_by(|later, earlier| earlier.contains(&later.prefix));
        spans.reverse();
        let (runs, heads, merged) = Default::default();
        Self { filter: filter.clone(), among, spans, resume_at: None, runs, heads, merged }
    }

    /// Spends one unit of `allowance` for each subject that it examines and each sequence that it merges. Returns
    /// true when the list is complete.
    pub(crate) fn step(&mut self, store: &dyn StreamStore, allowance: &mut u64) -> Result<bool, Error> {
        let mut found = Vec::new();
        while *allowance > 0
            && let Some(span) = self.spans.last()
        {
            let start = self.resume_at.take().unwrap_or_else(|| span.prefix.clone());
            let before = *allowance;
            let mut proceed = |subject: &[u8]| {
                if !span.contains(subject) {
                    return false;
                }
                match allowance.checked_sub(1) {
                    Some(rest) => *allowance = rest,
                    None => self.resume_at = Some(subject.to_vec()),
                }
                self.resume_at.is_none()
            };
            found.append(&mut store.last_per_subject_from(
                &self.filter,
                *self.among.end(),
                &start,
                &mut proceed,
            )?);
            // An empty span costs a lookup too.
            *allowance = (before - 1).min(*allowance);
            if self.resume_at.is_none() {
                self.spans.pop();
            }
        }
        found.retain(|sequence| self.among.contains(sequence));
        found.sort_unstable();
        if let Some(first) = found.first() {
            self.heads.push(Reverse((*first, self.runs.len())));
            self.runs.push(found.into());
        }
        Ok(self.spans.is_empty() && self.merge(allowance))
    }

    fn merge(&mut self, allowance: &mut u64) -> bool {
        if self.runs.len() == 1 && self.heads.pop().is_some() {
            self.merged = self.runs.remove(0).into();
        }
        if self.merged.is_empty() {
            self.merged.reserve_exact(self.runs.iter().map(VecDeque::len).sum());
        }
        while *allowance > 0
            && let Some(mut head) = self.heads.peek_mut()
        {
            *allowance -= 1;
            let Reverse((_, index)) = *head;
            self.merged.extend(self.runs[index].pop_front());
            match self.runs[index].front() {
                Some(next) => *head = Reverse((*next, index)),
                None => _ = PeekMut::pop(head),
            }
        }
        self.heads.is_empty()
    }

    /// The ascending sequences of a complete list, and the end of the range that it covers.
    pub(crate) fn finish(self) -> (Vec<u64>, u64) {
        assert!(self.spans.is_empty() && self.heads.is_empty(), "the listing has steps left");
        (self.merged, *self.among.end())
    }
}
