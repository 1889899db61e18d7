//! Splits commands whose work grows with the stream into steps, so that other streams are served in between.
//!
//! A step has an allowance, counted in removed messages, which also ends with a step of the store. A command that exceeds it is *paused*, and its remaining
//! tasks run in later steps. The log does not record steps and each replica continues at its own pace, so the
//! result must not depend on where the pauses fall.
//!
//! The rest of a removal runs in one step if the replica has to be replaced by a snapshot. The shard also
//! waits for one sync when a write finds the volume full, which frees 1/32 of the reserve.

use std::collections::VecDeque;
use std::fmt;

use store::stream::{Error as StoreError, Filter, Matches, StreamStore};

use super::{Env, ReplicatedState};

/// Each command adds this to the allowance, so that publishes to a full stream never use it up.
const REMOVALS_PER_COMMAND: u64 = 2;

/// How far a task got in one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub(super) enum Progress {
    Done,
    /// The allowance is used up.
    Paused,
}

impl Progress {
    /// Moves `cursor` to `next`. A task without a next position is done.
    pub(super) fn advance<T>(cursor: &mut T, next: Option<T>) -> Self {
        let Some(next) = next else { return Self::Done };
        *cursor = next;
        Self::Paused
    }
}

/// A part of a command. It is called once per step until it is done.
type Task = Box<dyn FnMut(&mut ReplicatedState, &mut Env<'_>) -> Result<Progress, StoreError> + Send>;

/// The allowance of the current step and the remaining tasks of a paused command.
#[derive(Default)]
pub(super) struct Steps {
    tasks: VecDeque<Task>,
    pub(super) allowance: u64,
}

impl fmt::Debug for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Steps({} tasks, allowance {})", self.tasks.len(), self.allowance)
    }
}

impl Steps {
    #[inline]
    pub(super) fn begin_command(&mut self) {
        self.allowance = self.allowance.saturating_add(REMOVALS_PER_COMMAND);
    }

    /// Accounts for one removal. Returns false if it has to wait for the next step.
    #[inline]
    pub(super) fn take(&mut self) -> bool {
        self.allowance.checked_sub(1).map(|rest| self.allowance = rest).is_some()
    }

    pub(super) fn spend(&mut self, removals: u64) {
        self.allowance = self.allowance.saturating_sub(removals);
    }

    /// Leaves a task to later steps.
    pub(super) fn push(
        &mut self,
        task: impl FnMut(&mut ReplicatedState, &mut Env<'_>) -> Result<Progress, StoreError> + Send + 'static,
    ) {
        self.tasks.push_back(Box::new(task));
    }
}

impl ReplicatedState {
    /// Whether a command is partly applied. The next command must wait until [`Self::resume`] has finished it.
    #[inline]
    pub(crate) fn is_paused(&self) -> bool {
        !self.steps.tasks.is_empty()
    }

    /// Starts a step that may remove this many messages.
    pub(crate) fn begin_step(&mut self, allowance: u64) {
        self.steps.allowance = allowance;
    }

    /// Ends the step between two commands.
    pub(crate) fn pause(&mut self) {
        self.steps.push(|_, _| Ok(Progress::Done));
    }

    /// Continues the paused command as far as the allowance reaches.
    pub(crate) fn resume(&mut self, env: &mut Env<'_>) -> Result<(), StoreError> {
        // Tasks that a task adds run before the later ones.
        let mut later = std::mem::take(&mut self.steps.tasks);
        while !self.is_paused()
            && let Some(mut task) = later.pop_front()
        {
            if task(self, env)? == Progress::Paused {
                self.steps.tasks.push_front(task);
            }
        }
        self.steps.tasks.append(&mut later);
        Ok(())
    }

    /// Drops the rest of the paused command. The state then matches no log index.
    pub(crate) fn abandon_command(&mut self) {
        self.steps = Steps::default();
    }

    /// Runs `task` after the earlier tasks of the command, in as many steps as it needs.
    #[inline]
    pub(super) fn in_steps(
        &mut self,
        env: &mut Env<'_>,
        mut task: impl FnMut(&mut Self, &mut Env<'_>) -> Result<Progress, StoreError> + Send + 'static,
    ) -> Result<(), StoreError> {
        if self.is_paused() || task(self, env)? == Progress::Paused {
            self.steps.push(task);
        }
        Ok(())
    }

    /// Advances a read-only `search` until `step` returns true, then passes it to `finish`.
    pub(super) fn after_search<S: Send + 'static>(
        &mut self,
        env: &mut Env<'_>,
        search: S,
        step: fn(&mut S, &dyn StreamStore, &mut u64) -> Result<bool, StoreError>,
        finish: impl FnOnce(&mut Self, &mut Env<'_>, S) -> Result<(), StoreError> + Send + 'static,
    ) -> Result<(), StoreError> {
        let mut unfinished = Some((search, finish));
        self.in_steps(env, move |state, env| {
            let Some((mut search, finish)) = unfinished.take() else { return Ok(Progress::Done) };
            if step(&mut search, &*state.store, &mut state.steps.allowance)? {
                return finish(state, env, search).map(|()| Progress::Done);
            }
            unfinished = Some((search, finish));
            Ok(Progress::Paused)
        })
    }

    /// Runs `action` once, after the earlier tasks of the command.
    pub(super) fn then(
        &mut self,
        env: &mut Env<'_>,
        action: impl FnOnce(&mut Self, &mut Env<'_>) -> Result<(), StoreError> + Send + 'static,
    ) -> Result<(), StoreError> {
        let mut action = Some(action);
        self.in_steps(env, move |state, env| {
            action.take().map_or(Ok(()), |action| action(state, env)).map(|()| Progress::Done)
        })
    }

    /// Searches `from..=to` as far as the allowance reaches, and spends it.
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
