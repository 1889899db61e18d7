//! Applies a new `max_msgs_per_subject` to the messages that the stream has.
//!
//! Trimming one subject after another costs a few page reads for each removal. If many messages have to go, that is a multiple of
//! the stream's size, so one pass in sequence order removes them instead. Both ways remove the same messages.

use store::stream::{Error as StoreError, Filter, Meter, StreamStore};

use super::removal_batch::RemovalBatch;
use super::steps::Progress;
use super::{Env, ReplicatedState};

/// Subjects whose counts are read for the cost of one removal.
const SUBJECTS_PER_REMOVAL: u64 = 8;
/// The pass is cheaper if at least one in so many messages has to go.
const MESSAGES_PER_REMOVAL_MAX: u64 = 64;
/// The messages of one search, which are few enough for their indexes to stay in the cache.
const SEARCH_MAX: usize = 256;

impl ReplicatedState {
    /// Removes the oldest messages of every subject that has more than `max`.
    pub(super) fn enforce_subject_limit(&mut self, env: &mut Env<'_>, max: u64) -> Result<(), StoreError> {
        let excess = Excess { max, start: Box::default(), messages: 0 };
        self.after_search(env, excess, Excess::count, move |state, env, excess| {
            if excess.messages == 0 {
                return Ok(());
            }
            if excess.messages >= state.store.state().messages / MESSAGES_PER_REMOVAL_MAX {
                let mut pass = Pass { found: Vec::new().into_iter(), next: Some(0) };
                state.in_steps(env, move |state, env| state.trim_in_order(env, &mut pass, max))?;
            }
            let mut start = Box::default();
            state.in_steps(env, move |state, env| state.trim_subjects(env, &mut start, max))
        })
    }

    /// Removes the messages whose subject has too many, as far as the step reaches.
    fn trim_in_order(
        &mut self,
        env: &mut Env<'_>,
        pass: &mut Pass,
        max: u64,
    ) -> Result<Progress, StoreError> {
        let mut batch = RemovalBatch::new(self.displacement_reason());
        let progress = loop {
            if !self.steps.take(&*self.store) {
                break Progress::Paused;
            }
            if let Some(sequence) = pass.found.next() {
                // Passing an unreadable message could remove a newer one of its subject in its place.
                let Some(subject) = self.store.subject_of(sequence)? else { break Progress::Done };
                let is_excess = !self.dead_letters.contains(sequence)
                    && count_of(&*self.store, &subject)
                        > max.saturating_add(self.dead_letters.count_of_subject(&subject));
                if is_excess && let Some(removed) = self.remove_from_store(sequence, false)? {
                    batch.push(self, env, removed);
                }
            } else {
                let Some(from) = pass.next else { break Progress::Done };
                let found = self.store.search(&Filter::All, from..=u64::MAX, SEARCH_MAX)?;
                *pass = Pass { found: found.sequences.into_iter(), next: found.next };
            }
        };
        batch.flush(self, env);
        Ok(progress)
    }

    /// Trims the subjects from `start` on, and moves `start` to where the next step begins.
    fn trim_subjects(
        &mut self,
        env: &mut Env<'_>,
        start: &mut Box<[u8]>,
        max: u64,
    ) -> Result<Progress, StoreError> {
        let (mut full, mut next) = (Vec::<Box<[u8]>>::new(), None);
        let (work_max, mut work, mut read) =
            (self.store.meter().room_for_items() * SUBJECTS_PER_REMOVAL, 0, 0);
        self.store.for_each_count(start, &mut |subject, messages| {
            if work >= work_max {
                next = Some(subject.into());
                return false;
            }
            if messages > max {
                full.push(subject.into());
            }
            (work, read) = (work + 1 + messages.saturating_sub(max) * SUBJECTS_PER_REMOVAL, read + 1);
            true
        });
        for subject in full {
            if self.trim_subject(env, &subject, max)? == Progress::Paused {
                next = Some(subject);
                break;
            }
        }
        self.store.meter().spend(read / SUBJECTS_PER_REMOVAL * Meter::ITEM);
        Ok(Progress::advance(start, next))
    }
}

/// The position of a pass over all messages.
struct Pass {
    /// The rest of the last search. Repeating it in the next step could load its indexes again.
    found: std::vec::IntoIter<u64>,
    /// Where the next search begins.
    next: Option<u64>,
}

/// A count of the messages by which subjects exceed the limit.
struct Excess {
    max: u64,
    /// The subject at which the next step begins.
    start: Box<[u8]>,
    messages: u64,
}

impl Excess {
    /// Counts as far as the meter allows. Returns whether it is complete.
    #[expect(clippy::unnecessary_wraps, reason = "the signature of a search")]
    fn count(&mut self, store: &dyn StreamStore) -> Result<bool, StoreError> {
        let (read_max, mut read, mut next) = (store.meter().room_for_items() * SUBJECTS_PER_REMOVAL, 0, None);
        store.for_each_count(&self.start, &mut |subject, messages| {
            if read == read_max {
                next = Some(subject.into());
                return false;
            }
            read += 1;
            self.messages += messages.saturating_sub(self.max);
            true
        });
        store.meter().spend(read / SUBJECTS_PER_REMOVAL * Meter::ITEM);
        Ok(Progress::advance(&mut self.start, next) == Progress::Done)
    }
}

/// The number of a subject's messages. Unlike `subject_state`, it reads no file.
fn count_of(store: &dyn StreamStore, subject: &[u8]) -> u64 {
    let mut count = 0;
    store.for_each_count(subject, &mut |own, messages| {
        count = if own == subject { messages } else { 0 };
        false
    });
    count
}
