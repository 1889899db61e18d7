//! The condition of a replica's store, and the legal changes of it.

use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StoreCondition {
    Intact,
    /// The data cannot continue the log. The files are discarded once a leader offers a snapshot.
    Unusable,
    /// As `Unusable`, but the data is readable and differs from that of the other replicas.
    Diverged,
    /// As `Unusable`, but the files could not be opened, so the stream is an empty placeholder.
    Missing,
    /// As `Missing`, because a job discards or has discarded the files.
    Deleted,
    /// The replica accepts no more changes, for this reason. Only reopening it ends that.
    Failed(Arc<str>),
}

impl StoreCondition {
    /// # Panics
    ///
    /// If the change is illegal.
    pub(crate) fn enter(&mut self, next: Self) {
        let is_legal = match (&*self, &next) {
            (Self::Failed(_), _) => false,
            (_, Self::Intact | Self::Failed(_)) => true,
            (Self::Intact | Self::Unusable, Self::Unusable) => true,
            (Self::Intact, Self::Diverged) => true,
            (Self::Intact | Self::Unusable | Self::Diverged | Self::Missing, Self::Deleted) => true,
            (_, Self::Unusable | Self::Diverged | Self::Missing | Self::Deleted) => false,
        };
        assert!(is_legal, "a store cannot go from {self:?} to {next:?}");
        *self = next;
    }

    /// Makes sure that the data is replaced by a snapshot.
    pub(crate) fn require_wipe(&mut self) {
        if *self == Self::Intact {
            self.enter(Self::Unusable);
        }
    }

    /// Makes sure that the data is set aside before a snapshot replaces it.
    pub(crate) fn mark_diverged(&mut self) {
        if *self == Self::Intact {
            self.enter(Self::Diverged);
        }
    }

    pub(crate) fn needs_wipe(&self) -> bool {
        matches!(self, Self::Unusable | Self::Diverged) || self.is_placeholder()
    }

    pub(crate) fn is_placeholder(&self) -> bool {
        matches!(self, Self::Missing | Self::Deleted)
    }

    pub(crate) fn failure(&self) -> Option<&str> {
        if let Self::Failed(reason) = self { Some(reason) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wipe_does_not_hide_a_placeholder_or_a_failure() {
        for condition in [StoreCondition::Missing, StoreCondition::Failed("full".into())] {
            let mut after = condition.clone();
            after.require_wipe();
            assert_eq!(after, condition);
        }
    }

    #[test]
    #[should_panic(expected = "a store cannot go from Failed")]
    fn a_failed_store_does_not_become_intact() {
        StoreCondition::Failed("full".into()).enter(StoreCondition::Intact);
    }
}
