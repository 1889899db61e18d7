//! The progress of a request for dead letters, which travels with it from leader to leader.

use std::collections::VecDeque;

use api::jetstream::dead_letters::{Action, Filter, Group, Page};
use jetstream::dead_letter::{Refusal, Return};
use multiraft::GroupId;
use serde::{Deserialize, Serialize};

/// A page ends with the letter or summary that takes it beyond this size.
pub(crate) const BATCH_BYTES: usize = 256 << 10;

/// The consumer that a dead letter names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) stream: String,
    pub(crate) consumer: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Step {
    /// Reads a page of letters.
    Scan,
    /// Asks for a consumer's replay epoch.
    Open(Origin),
    /// Passes letters to the stream of their jobs.
    Return(Origin, Return),
    /// Deletes the letters that are done.
    Delete,
    /// Lets a consumer drop its receipts for these replay ids.
    Settle(Origin, Vec<String>),
    /// Tells a consumer that so many of its letters were discarded or republished.
    Dismiss(Origin, u64),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LetterBatch {
    /// The stream that stores the letters.
    pub(crate) holder: String,
    /// Its group, which tells it from a later stream of that name.
    pub(crate) group: GroupId,
    pub(crate) action: Action,
    pub(crate) filter: Filter,
    /// The remaining work. A step is removed once it has succeeded, so a new leader repeats it.
    pub(crate) steps: VecDeque<Step>,
    pub(crate) epochs: Vec<(Origin, u64)>,
    /// The sequences to delete.
    pub(crate) done: Vec<u64>,
    pub(crate) refused: Vec<(u64, Origin, Refusal)>,
    pub(crate) page: Page,
}

impl LetterBatch {
    /// The stream whose leader takes the next step.
    pub(crate) fn next_stream(&self) -> &str {
        match self.steps.front() {
            Some(
                Step::Open(origin)
                | Step::Return(origin, _)
                | Step::Settle(origin, _)
                | Step::Dismiss(origin, _),
            ) => &origin.stream,
            Some(Step::Scan | Step::Delete) | None => &self.holder,
        }
    }

    /// The answer. The next page begins at the first letter that waits, and reports the kept ones after it.
    pub(crate) fn into_page(mut self) -> Page {
        self.refused.sort_unstable_by_key(|(sequence, ..)| *sequence);
        for (first_seq, Origin { stream, consumer }, refusal) in self.refused {
            match refusal {
                Refusal::Keep(reason) => {
                    let group = Group { stream, consumer, reason, count: 1, first_seq, ..Group::default() };
                    group.merge_into(&mut self.page.kept);
                }
                Refusal::Wait(reason) => {
                    let waiting = format!("{stream}/{consumer}: {reason}");
                    return Page { next_seq: first_seq, waiting, ..self.page };
                }
            }
        }
        self.page
    }
}
