//! Splits commands whose work grows with the stream into steps, so that other streams are served in between.
//!
//! A command that has spent the stream's meter is *paused*, and its remaining
//! tasks run in later steps. The log does not record steps and each replica continues at its own pace, so the
//! result must not depend on where the pauses fall.
//!
//! The rest of a removal runs in one step if the replica has to be replaced by a snapshot. The shard also
//! waits for one sync when a write finds the volume full, which frees 1/32 of the reserve.

use std::collections::VecDeque;
use std::fmt;

use store::stream::{Error as StoreError, Filter, Matches, Meter, StreamStore};

use super::{Env, ReplicatedState};

/// The removals that each command, and each of its steps, makes whatever the meter says. A publish to a full stream
/// therefore never pauses halfway.
const FREE_REMOVALS: u8 = 2;

/// How far a task got in one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub(super) enum Progress {
    Done,
    /// The meter is spent.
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

/// The remaining tasks of a paused command.
#[derive(Default)]
pub(super) struct Steps {
    tasks: VecDeque<Task>,
    free_removals: u8,
}

impl fmt::Debug for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Steps({} tasks)", self.tasks.len())
    }
}

impl Steps {
    #[inline]
    pub(super) fn grant_free_removals(&mut self) {
        self.free_removals = FREE_REMOVALS;
    }

    /// Accounts for one removal. Returns false if it has to wait for the next step.
    #[inline]
    pub(super) fn take(&mut self, store: &dyn StreamStore) -> bool {
        if self.free_removals > 0 {
            self.free_removals -= 1;
        } else if store.is_step_spent() {
            return false;
        } else {
            store.meter().spend(Meter::ITEM);
        }
        true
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

    /// Ends the step between two commands.
    pub(crate) fn pause(&mut self) {
        self.steps.push(|_, _| Ok(Progress::Done));
    }

    /// Continues the paused command as far as the meter allows.
    pub(crate) fn resume(&mut self, env: &mut Env<'_>) -> Result<(), StoreError> {
        self.steps.grant_free_removals();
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

    /// Takes all remaining steps of the paused command.
    pub(crate) fn finish_command(&mut self, env: &mut Env<'_>) -> Result<(), StoreError> {
        while self.is_paused() {
            self.resume(env)?;
        }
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
        step: fn(&mut S, &dyn StreamStore) -> Result<bool, StoreError>,
        finish: impl FnOnce(&mut Self, &mut Env<'_>, S) -> Result<(), StoreError> + Send + 'static,
    ) -> Result<(), StoreError> {
        let mut unfinished = Some((search, finish));
        self.in_steps(env, move |state, env| {
            let Some((mut search, finish)) = unfinished.take() else { return Ok(Progress::Done) };
            if step(&mut search, &*state.store)? {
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

    /// Finds as many messages in `from..=to` as the meter has room for. The caller charges its work on them.
    pub(super) fn search_step(&self, filter: &Filter, from: u64, to: u64) -> Result<Matches, StoreError> {
        self.store.search(filter, from..=to, self.store.meter().room_for_items() as usize)
    }
}
