//! What a consumer remembers of the messages that its position has passed, so that a new filter repeats and skips no job.
//!
//! A key moves the position ahead of the deliveries, and in a work queue the jobs of other filters stay behind it. A passed
//! message after [`Passed::reach`] has been delivered if it is in [`Passed::taken`], or if it matches the filter and is not parked.

use codec::{Put, Reader};

use super::sequences::Sequences;

/// Which deliveries move [`Passed::reach`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Advance {
    Always,
    /// A filter has dropped parked jobs, which a consumer without a key may have yet to reach. They can return until a
    /// delivery leaves no job parked.
    WhenDrained,
    /// In a work queue, every job that is still stored has to run.
    Never,
}

impl Advance {
    pub(crate) fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        [Self::Always, Self::WhenDrained, Self::Never].get(usize::from(reader.u8().ok()?)).copied()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Passed {
    /// A wider filter applies after this sequence. A consumer without a key would have come at least this far.
    pub(crate) reach: u64,
    pub(crate) advance: Advance,
    /// The highest sequence that was delivered.
    newest: u64,
    /// The messages that were delivered under another filter, or by another consumer of a work queue.
    pub(crate) taken: Sequences,
}

impl Passed {
    pub(crate) fn new(reach: u64, advance: Advance) -> Self {
        Self { reach, advance, newest: 0, taken: Sequences::default() }
    }

    /// Follows a first delivery, after which these jobs are parked.
    pub(super) fn note_delivery(&mut self, job: u64, parked: &Sequences) {
        self.newest = self.newest.max(job);
        let in_order = parked.first().map_or(self.newest, |first| self.newest.min(first - 1));
        if self.advance == Advance::Always || self.advance == Advance::WhenDrained && parked.is_empty() {
            (self.reach, self.advance) = (self.reach.max(in_order), Advance::Always);
            self.taken.remove_up_to(self.reach);
        }
    }

    /// Forgets the messages after this one, whose sequences a restored stream uses again.
    pub(super) fn truncate(&mut self, last: u64) {
        (self.reach, self.newest) = (self.reach.min(last), self.newest.min(last));
        self.taken = self.taken.range(0..=last).collect();
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.reach);
        out.put_byte(self.advance as u8);
        out.put_varint(self.newest);
        self.taken.encode(out);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            reach: reader.varint().ok()?,
            advance: Advance::decode(reader)?,
            newest: reader.varint().ok()?,
            taken: Sequences::decode(reader)?,
        })
    }
}
