//! The options of a run.

/// An option that holds for a whole run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Setting {
    /// The servers back up continuously, to a bucket that fails, delays and repeats requests.
    Backups,
    /// The servers use `sync_interval`.
    LazySyncs,
    /// The account may have only three streams and consumers.
    AccountLimits,
    /// The cluster begins as a single server.
    Growth,
    /// The stores are declared ephemeral.
    Ephemeral,
    /// The cluster rebalances, and must end balanced.
    Rebalancing,
    /// The servers begin one or two cluster versions back. The engine's debug assertions catch a newer command or frame.
    OldVersion,
    /// Servers have up to 16 shards instead of three.
    ManyShards,
    /// Replicas keep moving between shards.
    ShardMoves,
    /// A second account runs jobs, and replays their dead letters.
    Neighbour,
    /// That account has a queue that tenants share under key rules.
    Tenants,
}

impl Setting {
    const NAMES: [(Self, &str); 11] = [
        (Self::Backups, "backups"),
        (Self::LazySyncs, "lazy-syncs"),
        (Self::AccountLimits, "account-limits"),
        (Self::Growth, "growth"),
        (Self::Ephemeral, "ephemeral"),
        (Self::Rebalancing, "rebalancing"),
        (Self::OldVersion, "old-version"),
        (Self::ManyShards, "many-shards"),
        (Self::ShardMoves, "shard-moves"),
        (Self::Neighbour, "neighbour"),
        (Self::Tenants, "tenants"),
    ];

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::NAMES.into_iter().find(|(_, own)| *own == name).map(|(setting, _)| setting)
    }

    pub(super) fn name(self) -> &'static str {
        Self::NAMES.into_iter().find(|(own, _)| *own == self).map_or("", |(_, name)| name)
    }
}
