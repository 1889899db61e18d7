//! Counts the jobs and dead letters that leave a stream while no consumer is there to count them.
//!
//! Every replica counts as it applies commands, from its own start. The leader adds its increases to the stream's notes.

use std::collections::BTreeSet;

use api::jetstream::stream::Retention;
use codec::header;
use store::stream::Removed;

use super::ReplicatedState;
use crate::consumer::RemoveReason;

/// The dead-letter subjects that a stream remembers.
pub(super) const LETTER_SUBJECTS_MAX: usize = 256;
/// The headers of a dead letter are longer.
const LETTER_HEADER_BYTES_MIN: usize = 200;
const LETTER_HEADER: &[u8] = b"Nats-Dead-Letter-Reason";

#[derive(Debug, Default)]
pub(crate) struct Unprocessed {
    /// Jobs and dead letters that limits have removed.
    pub(crate) removed: u64,
    /// Messages that an interest stream has dropped, because no consumer wanted them.
    pub(crate) unwanted: u64,
    /// The subjects of the dead letters that it has stored. The notes have those from before the start.
    pub(crate) letter_subjects: BTreeSet<Box<str>>,
}

impl Unprocessed {
    #[inline]
    pub(super) fn note_stored(&mut self, subject: &[u8], headers: &[u8]) {
        if headers.len() >= LETTER_HEADER_BYTES_MIN
            && self.letter_subjects.len() < LETTER_SUBJECTS_MAX
            && header::find(headers, LETTER_HEADER).is_some()
        {
            self.letter_subjects.extend(str::from_utf8(subject).map(Box::from));
        }
    }
}

impl ReplicatedState {
    #[inline]
    pub(super) fn count_unprocessed(&mut self, removed: &[Removed], reason: RemoveReason) {
        let (subjects, is_queue) =
            ([&self.unprocessed.letter_subjects, &self.notes.letter_subjects], self.is_queue());
        if !matches!(reason, RemoveReason::Limits | RemoveReason::Replaced)
            || !is_queue && subjects.iter().all(|own| own.is_empty())
        {
            return;
        }
        // The origin of a copy counts its own letters.
        let is_copy = self.config().mirror.is_some() || !self.config().sources.is_empty();
        if is_copy && !is_queue {
            return;
        }
        let is_letter = |subject| {
            str::from_utf8(subject).is_ok_and(|subject| subjects.iter().any(|own| own.contains(subject)))
        };
        let lost = removed.iter().map(|own| &own.subject[..]).filter(|own| is_queue || is_letter(own));
        self.unprocessed.removed +=
            lost.filter(|subject| !self.consumers.is_interested(subject)).count() as u64;
    }

    fn is_queue(&self) -> bool {
        self.config().retention != Retention::Limits
    }
}
