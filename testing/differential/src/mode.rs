//! The comparisons. The expected side is always an undisturbed single server.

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
}

impl Mode {
    pub(crate) const ALL: [Self; 6] =
        [Self::Single, Self::Stepdown, Self::Restart, Self::Failover, Self::Restore, Self::Migrate];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Single => "single",
            Self::Stepdown => "stepdown",
            Self::Restart => "restart",
            Self::Failover => "failover",
            Self::Restore => "restore",
            Self::Migrate => "migrate",
        }
    }

    pub(crate) fn uses_nats_server(self) -> bool {
        matches!(self, Self::Single | Self::Stepdown | Self::Migrate)
    }

    pub(crate) fn replicas(self) -> usize {
        if matches!(self, Self::Stepdown | Self::Failover) { 3 } else { 1 }
    }
}
