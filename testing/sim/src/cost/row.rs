//! One operation of the table.

use super::setup::Setup;
use super::{Case, Dimension};

pub(super) struct Row {
    /// That of an API operation begins with its subject.
    pub(super) name: &'static str,
    /// It is not measured, and neither is `finish`.
    pub(super) prepare: fn(&mut Setup),
    pub(super) run: fn(&mut Setup),
    pub(super) finish: fn(&mut Setup),
    /// It runs only if one of these grows.
    dimensions: &'static [Dimension],
    /// It does not run on memory streams.
    needs_files: bool,
    /// It runs twice, and the smaller writes count. The other run may save earlier changes too, or replace the checkpoint's
    /// file, for which the checkpoints before it have paid.
    pub(super) has_checkpoint: bool,
    /// It is prepared and run twice, and the smaller reads and writes count. It lasts long enough that one run can meet
    /// unrelated background work, such as a comparison of replicas or a merge of runs.
    pub(super) is_long: bool,
    grows: (&'static [Dimension], &'static str),
    writes: (&'static [Dimension], &'static str),
    grows_in_memory: (&'static [Dimension], &'static str),
}

/// Allows the reads and visits of an operation to grow with the size.
#[derive(Debug, Clone, Copy)]
pub(super) struct Exception {
    pub(super) reason: &'static str,
    /// Its writes may grow too.
    pub(super) may_write: bool,
}

pub(super) const fn row(name: &'static str, run: fn(&mut Setup)) -> Row {
    Row {
        name,
        prepare: |_| {},
        run,
        finish: |_| {},
        dimensions: &Dimension::ALL,
        needs_files: false,
        has_checkpoint: false,
        is_long: false,
        grows: (&[], ""),
        writes: (&[], ""),
        grows_in_memory: (&[], ""),
    }
}

impl Row {
    pub(super) const fn after(self, prepare: fn(&mut Setup)) -> Self {
        Self { prepare, ..self }
    }

    pub(super) const fn before(self, finish: fn(&mut Setup)) -> Self {
        Self { finish, ..self }
    }

    pub(super) const fn only(self, dimensions: &'static [Dimension]) -> Self {
        Self { dimensions, ..self }
    }

    pub(super) const fn long(self) -> Self {
        Self { is_long: true, ..self }
    }

    pub(super) const fn on_files(self) -> Self {
        Self { needs_files: true, ..self }
    }

    pub(super) const fn with_checkpoint(self) -> Self {
        Self { has_checkpoint: true, ..self.on_files() }
    }

    /// Its reads and visits may grow with these dimensions.
    pub(super) const fn grows(self, dimensions: &'static [Dimension], reason: &'static str) -> Self {
        Self { grows: (dimensions, reason), ..self }
    }

    /// The same on memory streams only.
    pub(super) const fn grows_in_memory(
        self,
        dimensions: &'static [Dimension],
        reason: &'static str,
    ) -> Self {
        Self { grows_in_memory: (dimensions, reason), ..self }
    }

    /// All its work may grow with these dimensions.
    pub(super) const fn writes(self, dimensions: &'static [Dimension], reason: &'static str) -> Self {
        Self { writes: (dimensions, reason), ..self }
    }

    /// It costs what it copies.
    pub(super) const fn copies(self) -> Self {
        self.only(&[Dimension::Messages]).writes(&[Dimension::Messages], "it copies the stream")
    }

    pub(super) fn concerns(&self, case: Case) -> bool {
        case.grows_any(self.dimensions) && !(self.needs_files && case.is_in_memory)
    }

    pub(super) fn exception(&self, case: Case) -> Option<Exception> {
        let in_memory = case.is_in_memory.then_some((self.grows_in_memory, false));
        let mut all = [(self.writes, true), (self.grows, false)].into_iter().chain(in_memory);
        let ((_, reason), may_write) = all.find(|((dimensions, _), _)| case.grows_any(dimensions))?;
        Some(Exception { reason, may_write })
    }
}
