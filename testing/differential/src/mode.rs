//! The comparisons. The expected side is a single server, which is undisturbed unless the mode loses its memory.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// One Myelin server, against nats-server.
    Single,
    /// Three Myelin servers whose stream leaders step down, against nats-server.
    Stepdown,
    /// One Myelin server that is stopped and started, against Myelin.
    Restart,
    /// Three Myelin servers, which are killed in turn and then together, against Myelin.
    Failover,
    /// Snapshots of all streams are restored on a new server, against Myelin.
    Restore,
    /// A migration from nats-server to Myelin and then to another Myelin, against Myelin.
    Migrate,
    /// One Myelin server that is killed, against one that is stopped cleanly. Both lose what they hold in memory.
    Memory,
    /// One Myelin server with a new store, against the last release.
    Fresh,
    /// Three servers of the last release are upgraded in turn and then rolled back, against that release.
    Rollback,
    /// One server of the last release is upgraded, and then finalized and restarted, against one that only restarts.
    Finalize,
}

impl Mode {
    /// The modes that need no build of the last release.
    pub(crate) const DEFAULT: [Self; 7] = [
        Self::Single,
        Self::Stepdown,
        Self::Restart,
        Self::Failover,
        Self::Restore,
        Self::Migrate,
        Self::Memory,
    ];
    pub(crate) const OF_LAST_RELEASE: [Self; 3] = [Self::Fresh, Self::Rollback, Self::Finalize];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Single => "single",
            Self::Stepdown => "stepdown",
            Self::Restart => "restart",
            Self::Failover => "failover",
            Self::Restore => "restore",
            Self::Migrate => "migrate",
            Self::Memory => "memory",
            Self::Fresh => "fresh",
            Self::Rollback => "rollback",
            Self::Finalize => "finalize",
        }
    }

    pub(crate) fn uses_nats_server(self) -> bool {
        matches!(self, Self::Single | Self::Stepdown | Self::Migrate)
    }

    pub(crate) fn uses_last_release(self) -> bool {
        Self::OF_LAST_RELEASE.contains(&self)
    }

    /// Whether the tested side's streams keep their leader and their memory.
    pub(crate) fn is_undisturbed(self) -> bool {
        matches!(self, Self::Single | Self::Fresh)
    }

    /// Whether both sides restart, so that streams and consumers in memory return empty on both.
    pub(crate) fn loses_memory(self) -> bool {
        matches!(self, Self::Memory | Self::Finalize)
    }

    /// Whether the tested side's servers stay the same through a disturbance, so that publishers can continue.
    pub(crate) fn is_disturbed_in_place(self) -> bool {
        !self.is_undisturbed() && !matches!(self, Self::Restore | Self::Migrate)
    }

    pub(crate) fn replicas(self) -> usize {
        if matches!(self, Self::Stepdown | Self::Failover | Self::Rollback) { 3 } else { 1 }
    }
}
