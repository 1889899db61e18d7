//! The facts about a replica's surroundings that only its driver knows.

use super::Stream;

/// An argument of [`Stream::set`]. None affects the result of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    /// The catalogue version of the configuration given to `new`. The stream's first entry carries it.
    InitialVersion(u64),
    /// Whether the Raft group has other members. It sets [`Self::Repairable`] too.
    Replicated(bool),
    /// Whether another replica has the messages. If none does, unreadable ones count as deleted instead of waiting for a repair.
    Repairable(bool),
    /// The leader refuses messages that take the server's usage above these bytes, because no quorum could store them.
    QuorumFullAt(Option<u64>),
    /// The next leadership keeps the memory consumers, which a sole replica otherwise ends as after a restart.
    InheritsConsumers,
    /// The next checkpoint frees the space that the store's `reclaimable_bytes` reports.
    Compacts {
        /// The volume is nearly full.
        is_urgent: bool,
    },
}

impl Stream {
    /// Changes a setting, at any time.
    #[inline]
    pub fn set(&mut self, setting: Setting) {
        match setting {
            Setting::InitialVersion(version) if self.state.history.is_bare() => {
                self.initial_version = version
            }
            // A checkpoint may have replaced that configuration with an older one.
            Setting::InitialVersion(_) => {}
            Setting::Replicated(is_replicated) => {
                self.state.facts.replicated = is_replicated;
                self.state.store.set_replicated(is_replicated);
            }
            Setting::Repairable(is_repairable) => self.state.store.set_replicated(is_repairable),
            Setting::QuorumFullAt(bytes) => self.health.quorum_full_at = bytes,
            Setting::InheritsConsumers => self.state.facts.inherits_consumers = true,
            Setting::Compacts { is_urgent } => self.state.store.request_compaction(is_urgent),
        }
    }
}
