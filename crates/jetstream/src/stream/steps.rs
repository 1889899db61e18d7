//! Applies commands that remove many messages in several steps, so that other streams are served in between.
//!
//! The log does not know about steps. A command that exceeds its allowance pauses its entry, later entries queue
//! behind it, and each replica continues at its own pace. The result must not depend on where the pauses fall.
//! While a command is paused, `applied` stays before its entry, the state must not be saved or sent, and the leader
//! holds back publishes, requests and deliveries. Clients therefore see one change, which survives a crash whole.

use std::collections::VecDeque;
use std::fmt;

use bytes::Bytes;
use store::stream::{Error as StoreError, Filter, Matches};

use super::Stream;
use super::flight::Flight;
use crate::effect::Effects;
use crate::outside::Outside;

/// Bytes of committed entries that may queue behind a paused command. Beyond that it is finished at once.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// Removals that each command adds to the allowance, so that publishes to a full stream never use it up.
const REMOVALS_PER_COMMAND: u64 = 2;

/// The rest of a command. Returns true when it is done, and false when the allowance is used up.
type Work = Box<dyn FnMut(&mut Stream, &mut dyn Outside, &mut Effects) -> Result<bool, StoreError> + Send>;

#[derive(Default)]
pub(super) struct Steps {
    /// What is left of the paused command, in order.
    work: VecDeque<Work>,
    /// Messages that this step may still remove.
    allowance: u64,
    /// The commands after the paused one, then later entries, each with its log index.
    entries: VecDeque<(u64, Bytes)>,
    queued_bytes: usize,
    /// The applied index once all entries are done.
    covered: u64,
}

impl fmt::Debug for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Steps({} parts, {} entries)", self.work.len(), self.entries.len())
    }
}

impl Steps {
    #[inline]
    pub(super) fn begin_command(&mut self) {
        self.allowance = self.allowance.saturating_add(REMOVALS_PER_COMMAND);
    }

    /// Whether the current command has unfinished work. Further work has to queue behind it.
    #[inline]
    pub(super) fn is_paused(&self) -> bool {
        !self.work.is_empty()
    }

    pub(super) fn allowance(&self) -> u64 {
        self.allowance
    }

    pub(super) fn set_allowance(&mut self, removals: u64) {
        self.allowance = removals;
    }

    /// Accounts for one removal. Returns false if it has to wait for the next step.
    #[inline]
    pub(super) fn take(&mut self) -> bool {
        self.allowance.checked_sub(1).map(|rest| self.allowance = rest).is_some()
    }

    pub(super) fn spend(&mut self, removals: u64) {
        self.allowance = self.allowance.saturating_sub(removals);
    }

    /// Leaves work to later steps.
    pub(super) fn push(
        &mut self,
        work: impl FnMut(&mut Stream, &mut dyn Outside, &mut Effects) -> Result<bool, StoreError> + Send + 'static,
    ) {
        self.work.push_back(Box::new(work));
    }
}

impl Stream {
    /// Applies an entry of the log completely. Entries come in order, each once after the stream's checkpoint.
    pub fn apply(&mut self, outside: &mut dyn Outside, effects: &mut Effects, index: u64, entry: &Bytes) {
        self.begin_apply(outside, effects, index, entry);
        self.finish_apply(outside, effects);
    }

    /// Like [`Self::apply`], but may leave a long removal to [`Self::continue_apply`].
    pub fn begin_apply(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        index: u64,
        entry: &Bytes,
    ) {
        let last = self.steps.entries.back().map_or(self.applied, |(index, _)| *index);
        assert!(index > last, "entry {index} after {last}");
        let limits = &outside.limits().server;
        if self.is_applying() {
            self.steps.entries.push_back((index, entry.clone()));
            self.steps.queued_bytes += entry.len();
            if self.steps.queued_bytes > QUEUED_BYTES_MAX.min(limits.queue_bytes_max) {
                self.finish_apply(outside, effects);
            }
        } else if self.failed.is_none() {
            self.steps.allowance = limits.step_removals_max;
            self.apply_entry(outside, effects, index, entry);
        }
    }

    /// Whether an entry is partly applied. Such a stream cannot be checkpointed, exported or compared.
    #[inline]
    pub fn is_applying(&self) -> bool {
        !self.steps.entries.is_empty()
    }

    /// Takes the next step of a partly applied entry, and applies the entries behind it once it is done.
    pub fn continue_apply(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        if !self.is_applying() {
            return;
        }
        self.steps.allowance = outside.limits().server.step_removals_max.max(1);
        let failed_lookups = self.store.integrity().failed_lookups;
        if let Err(error) = self.resume_command(outside, effects) {
            return self.fail(effects, &error);
        }
        if !self.verify_lookups(effects, failed_lookups) || self.steps.is_paused() {
            return self.settle(outside);
        }
        self.hold_input(false);
        self.handle_ordered_requests(outside, effects);
        while !self.steps.is_paused()
            && let Some((index, entry)) = self.steps.entries.pop_front()
        {
            self.steps.queued_bytes -= entry.len();
            self.apply_entry(outside, effects, index, &entry);
        }
        self.cover(self.steps.covered);
    }

    /// Takes all remaining steps.
    pub fn finish_apply(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        while self.is_applying() {
            self.continue_apply(outside, effects);
        }
    }

    /// Entries up to this index hold nothing more for the stream: those of Raft itself are not handed to it, but a
    /// checkpoint covers them.
    pub fn cover(&mut self, index: u64) {
        if self.is_applying() {
            self.steps.covered = self.steps.covered.max(index);
        } else {
            self.applied = self.applied.max(index);
        }
    }

    fn resume_command(&mut self, outside: &mut dyn Outside, effects: &mut Effects) -> Result<(), StoreError> {
        // Work that a part adds comes before the later parts.
        let mut later = std::mem::take(&mut self.steps.work);
        while !self.steps.is_paused()
            && let Some(mut part) = later.pop_front()
        {
            if !part(self, outside, effects)? {
                self.steps.work.push_front(part);
            }
        }
        self.steps.work.append(&mut later);
        Ok(())
    }

    /// Keeps the commands that follow the paused one in its entry.
    pub(super) fn pause_entry(&mut self, index: u64, rest: Bytes) {
        self.steps.queued_bytes += rest.len();
        self.steps.entries.push_front((index, rest));
        self.hold_input(self.leading);
    }

    /// Gives up a partly applied entry, because the stream has failed or is closed.
    pub(super) fn abandon_apply(&mut self) {
        self.steps = Steps::default();
        self.hold_input(false);
    }

    fn hold_input(&mut self, is_held: bool) {
        self.deferred.is_held = is_held;
        self.flights.is_removing = is_held;
    }

    /// Finishes a long removal if so much input waits for it that more would be refused.
    pub(super) fn relieve_backlog(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        if self.is_applying() && self.deferred.is_full(outside.limits()) {
            self.finish_apply(outside, effects);
        }
    }

    /// Runs `work` after the earlier parts of the command, in as many steps as it needs.
    #[inline]
    pub(super) fn in_steps(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        mut work: impl FnMut(&mut Self, &mut dyn Outside, &mut Effects) -> Result<bool, StoreError>
        + Send
        + 'static,
    ) -> Result<(), StoreError> {
        if self.steps.is_paused() || !work(self, outside, effects)? {
            self.steps.push(work);
        }
        Ok(())
    }

    /// Runs `action` after the earlier parts of the command.
    pub(super) fn then(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        action: impl FnOnce(&mut Self, &mut dyn Outside, &mut Effects) -> Result<(), StoreError> + Send + 'static,
    ) -> Result<(), StoreError> {
        let mut action = Some(action);
        self.in_steps(outside, effects, move |stream, outside, effects| {
            action.take().map_or(Ok(()), |action| action(stream, outside, effects)).map(|()| true)
        })
    }

    /// Answers the request behind the command once that is done, unless this replica no longer leads.
    pub(super) fn then_answer(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        flight: Option<Flight>,
        answer: impl FnOnce(&mut Self, &mut dyn Outside, &mut Effects, Option<Flight>) + Send + 'static,
    ) -> Result<(), StoreError> {
        self.then(outside, effects, move |stream, outside, effects| {
            if stream.leading {
                answer(stream, outside, effects, flight);
            }
            Ok(())
        })
    }

    /// Searches `from..=to` as far as the allowance reaches, and spends it. The work is done if `next` is `None`.
    pub(super) fn search_step(&mut self, filter: &Filter, from: u64, to: u64) -> Result<Matches, StoreError> {
        if self.steps.allowance == 0 {
            return Ok(Matches { sequences: Vec::new(), next: Some(from) });
        }
        let max = usize::try_from(self.steps.allowance).unwrap_or(usize::MAX);
        let found = self.store.search(filter, from..=to, max)?;
        self.steps.spend(if found.next.is_some() { u64::MAX } else { found.sequences.len() as u64 });
        Ok(found)
    }
}
