//! How near a stream is to the limits of its server and account. The figures are those by which publishes are refused.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::jetstream::stream::Storage;
use budget::{Fill, Purpose};

use crate::holdings::Holding;
use crate::limits::{Limits, REPLICAS_MAX};

/// A limit is reported from this fill on.
pub(crate) const NEARLY_FULL_PERCENT: u64 = 80;
/// Most ids in one window: 2 GiB of the 4 GiB that a checkpoint can hold.
pub(crate) const IDS_MAX: usize = 1 << 26;
/// Most memory per id of a large window: its record, which the store shares, and its part of the index.
pub(crate) const ID_MEMORY_BYTES: u64 = 44;

/// A limit that several streams share, and at which publishes are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// The memory for deduplication windows.
    MessageIds,
    /// The memory for the subjects, TTLs and schedules of file streams.
    Indexes,
    /// The memory for memory streams, and `max_memory_store`.
    MemoryStreams,
    /// `max_file_store` and the volume.
    FileStreams,
    /// The account's limit for this type of storage.
    Account(Storage),
}

/// A stream's part in a limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LimitUse {
    /// The limit.
    pub limit: Limit,
    /// The name of the stream.
    pub stream: Arc<str>,
    /// The bytes of this replica that count against the limit.
    pub bytes: u64,
    /// How full the limit is. The stream is refused at 100.
    pub percent: u64,
    /// No other replica of the account on this server holds more.
    pub is_largest: bool,
}

impl Limit {
    const ALL: [Self; 6] = [
        Self::MessageIds,
        Self::Indexes,
        Self::MemoryStreams,
        Self::FileStreams,
        Self::Account(Storage::Memory),
        Self::Account(Storage::File),
    ];

    /// Its name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::MessageIds => "message_ids",
            Self::Indexes => "indexes",
            Self::MemoryStreams => "memory_streams",
            Self::FileStreams => "file_streams",
            Self::Account(Storage::Memory) => "account_memory",
            Self::Account(Storage::File) => "account_storage",
        }
    }

    /// The bytes of a replica that count against it.
    fn held(self, own: &Holding) -> u64 {
        match (self, own.storage) {
            (Self::MessageIds, _) => own.ids.get(),
            (Self::Indexes, Storage::File) | (Self::MemoryStreams, Storage::Memory) => own.memory.get(),
            (Self::FileStreams, Storage::File) => own.bytes.load(Relaxed) + own.disk_overhead.load(Relaxed),
            (Self::Account(storage), _) if storage == own.storage => {
                own.bytes.load(Relaxed) * own.replicas as u64
            }
            _ => 0,
        }
    }

    /// How full it is after a replica has taken `more` bytes.
    fn percent(self, limits: &Limits, own: &Holding, more: u64) -> u64 {
        let (held, usage) = (self.held(own), &limits.server_usage);
        let memory = |purpose| {
            let percent =
                |more| limits.memory_fills(purpose, more, held).map(Fill::percent).into_iter().max();
            // An account that becomes large must suddenly leave more free, so this also looks ahead.
            let is_near = percent(rest(limits.account_usage.memory.get(purpose))) == Some(100);
            percent(more).unwrap_or(0).max(if is_near { NEARLY_FULL_PERCENT } else { 0 })
        };
        let used = usage.used.get(own.storage) + more;
        let store = Fill { used, max: limits.server.bytes_max(own.storage) }.percent();
        match self {
            Self::MessageIds => {
                let window = Fill { used: held + more, max: IDS_MAX as u64 * ID_MEMORY_BYTES };
                memory(Purpose::MessageIds).max(window.percent())
            }
            Self::Indexes => memory(Purpose::Indexes),
            Self::MemoryStreams => memory(Purpose::MemoryStreams).max(store),
            Self::FileStreams if usage.is_disk_full.load(Relaxed) => 100,
            Self::FileStreams => {
                let (used, max) =
                    (used + usage.disk_overhead.load(Relaxed), limits.server.indexed_storage_bytes_max);
                let volume = if usage.is_disk_low.load(Relaxed) { NEARLY_FULL_PERCENT } else { 0 };
                store.max(Fill { used, max }.percent()).max(volume)
            }
            Self::Account(storage) => limits
                .account_fill(storage, own.replicas, more / own.replicas as u64)
                .map_or(0, Fill::percent),
        }
    }

    fn use_by(self, own: &Holding, percent: u64, is_largest: bool) -> LimitUse {
        LimitUse { limit: self, stream: Arc::clone(&own.stream), bytes: self.held(own), percent, is_largest }
    }

    /// Orders replicas by what they hold. The name decides between equals.
    fn rank(self, own: &Holding) -> (u64, &str) {
        (self.held(own), &own.stream)
    }
}

/// What is left of a limit that `used` has nearly filled.
fn rest(used: u64) -> u64 {
    used * (100 - NEARLY_FULL_PERCENT) / NEARLY_FULL_PERCENT
}

/// The account's largest replica on this server, for each limit that it has a part in.
pub fn largest(limits: &Limits) -> Vec<LimitUse> {
    let all = limits.account_usage.holdings.all();
    let of_limit = |limit: Limit| {
        // An account can have a limit for each number of replicas.
        let of_tier = |replicas| {
            let tier = all.iter().filter(|own| own.replicas == replicas && limit.held(own) > 0);
            let own = tier.max_by_key(|own| limit.rank(own))?;
            Some(limit.use_by(own, limit.percent(limits, own, 0), true))
        };
        (1..=REPLICAS_MAX).filter_map(of_tier).max_by_key(|own| (own.percent, own.bytes))
    };
    Limit::ALL.into_iter().filter_map(of_limit).collect()
}

/// The nearly full limits of which a replica holds most, or of which it has used most of the room that it has.
/// `quorum_full_at` is the storage of this server at which too few replicas have room.
pub(crate) fn near_limits(limits: &Limits, own: &Holding, quorum_full_at: Option<u64>) -> Vec<LimitUse> {
    let of_limit = |limit: Limit| {
        let percent = |more| {
            let quorum =
                quorum_full_at.filter(|_| matches!(limit, Limit::FileStreams | Limit::MemoryStreams));
            let used = limits.server_usage.used.get(own.storage) + more;
            limit.percent(limits, own, more).max(quorum.map_or(0, |max| Fill { used, max }.percent()))
        };
        let held = Some(limit.held(own)).filter(|held| *held > 0)?;
        let now = Some(percent(0)).filter(|now| *now >= NEARLY_FULL_PERCENT)?;
        let has_tiers = matches!(limit, Limit::Account(_)) && limits.account.is_tiered();
        let is_largest = !limits.account_usage.holdings.any(|other| {
            (!has_tiers || other.replicas == own.replicas) && limit.rank(other) > limit.rank(own)
        });
        (is_largest || percent(rest(held)) == 100).then(|| limit.use_by(own, now, is_largest))
    };
    Limit::ALL.into_iter().filter_map(of_limit).collect()
}
