//! Lists the last message of each subject in steps, for the deliver policy `last_per_subject`.
//!
//! Each step walks a part of the subject index. The result does not depend on the size of the steps, as long as the
//! store does not change between them. A listing of all sequences can also follow changes, whether it is complete or not.

use std::ops::RangeInclusive;

use store::stream::{Error, Filter, Meter, Removed, StreamStore};

use super::progress::InitialValues;
use super::sequences::Sequences;
use crate::limits::Limits;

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
    found: Sequences,
    /// The subjects that all steps have examined.
    spent: u64,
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
        Self { filter: filter.clone(), among, spans, resume_at: None, found: Sequences::default(), spent: 0 }
    }

    /// Examines up to `left` subjects, and charges the meter for them. Returns true when the list is complete.
    pub(crate) fn step(&mut self, store: &dyn StreamStore, mut left: u64) -> Result<bool, Error> {
        while left > 0
            && let Some(span) = self.spans.last()
        {
            let start = self.resume_at.take().unwrap_or_else(|| span.prefix.clone());
            let before = left;
            let mut proceed = |subject: &[u8]| {
                if !span.contains(subject) {
                    return false;
                }
                match left.checked_sub(1) {
                    Some(rest) => left = rest,
                    None => self.resume_at = Some(subject.to_vec()),
                }
                self.resume_at.is_none()
            };
            let found = store.last_per_subject_from(&self.filter, *self.among.end(), &start, &mut proceed)?;
            self.found.extend(found.into_iter().filter(|own| self.among.contains(own)));
            // An empty span costs a lookup too.
            left = (before - 1).min(left);
            self.spent += before - left;
            store.meter().spend((before - left) * Meter::ITEM);
            if self.resume_at.is_none() {
                self.spans.pop();
            }
        }
        Ok(self.is_complete())
    }

    /// Takes all remaining steps. Each holds its sequences uncompressed, so they are short even without a pause.
    pub(crate) fn complete(&mut self, store: &dyn StreamStore) -> Result<(), Error> {
        while !self.step(store, Meter::TURN / Meter::ITEM)? {}
        Ok(())
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.spans.is_empty()
    }

    /// Whether it has taken a whole step or more.
    pub(crate) fn is_long(&self, limits: &Limits) -> bool {
        self.spent >= limits.server.turn_items()
    }

    pub(crate) fn filter(&self) -> &Filter {
        &self.filter
    }

    /// Follows a message that is about to be appended.
    pub(crate) fn appending(
        &mut self,
        store: &dyn StreamStore,
        subject: &[u8],
        sequence: u64,
    ) -> Result<(), Error> {
        if self.filter.matches(subject) {
            last_of(store, subject)?.into_iter().for_each(|superseded| _ = self.found.remove(superseded));
            self.found.insert(sequence);
        }
        Ok(())
    }

    /// Follows a removal. An earlier message of the subject may now be its last.
    pub(crate) fn removed(&mut self, store: &dyn StreamStore, removed: &Removed) -> Result<(), Error> {
        if self.found.remove(removed.sequence) {
            self.found.extend(last_of(store, &removed.subject)?);
        }
        Ok(())
    }

    /// Follows the removal of all messages up to this one.
    pub(crate) fn purged(&mut self, up_to: u64) {
        self.found.remove_up_to(up_to);
    }

    /// The sequences that the steps so far have found.
    pub(crate) fn found(&self) -> &Sequences {
        &self.found
    }

    /// The complete list as the initial values of a consumer, if it has any. `last` is the stream's last sequence.
    pub(crate) fn initial_values(&self, last: u64) -> Option<InitialValues> {
        assert!(self.is_complete(), "the listing has steps left");
        let up_to = last.min(*self.among.end());
        (!self.found.is_empty()).then(|| InitialValues { sequences: self.found.compacted(), up_to })
    }
}

/// The last message of a subject. Unlike a filter, this takes a token such as `*` literally.
fn last_of(store: &dyn StreamStore, subject: &[u8]) -> Result<Option<u64>, Error> {
    Ok(store.last_per_subject_from(&Filter::All, u64::MAX, subject, &mut |own| own == subject)?.pop())
}
