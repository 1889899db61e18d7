//! The limits of server and account, and their usage counters.
//!
//! The driver passes a snapshot of the limits with each call. The counters are atomics, because streams on
//! different threads share them. A check and the following update can race, which exceeds a limit by at most
//! one message per thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::Storage;
use budget::{Counter, Fill, Memory, Permit, Purpose, Usage};
use serde::Serialize;
use store::stream::Meter;

use crate::holdings::Holdings;
use crate::version::ActiveVersion;

/// Most replicas of a stream, hence the number of tiers.
pub const REPLICAS_MAX: usize = 5;

/// Open atomic batches of one stream, unless configured.
const ATOMIC_PER_STREAM_DEFAULT: usize = 50;
/// Open atomic batches of the server, unless configured.
const ATOMIC_TOTAL_DEFAULT: u64 = 1_000;
/// Messages of one atomic batch, unless configured.
const ATOMIC_MESSAGES_DEFAULT: u64 = 1_000;
/// Open fast batches of one stream.
const FAST_PER_STREAM_DEFAULT: usize = 1_000;
/// Open fast batches of the server.
const FAST_TOTAL_DEFAULT: u64 = 50_000;
/// Default idle timeout of a batch.
const BATCH_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// The uncharged memory of a stream's replica with a short configuration.
pub const STREAM_BYTES: u64 = 20 << 10;
/// The same for a consumer, including the matches that a filtered one keeps.
pub(crate) const CONSUMER_BYTES: u64 = 6 << 10;
/// A stream or consumer also takes about this many times the size of its configuration.
const CONFIG_COPIES: u64 = 8;
/// An update that adds no more than this is never refused for lack of memory.
const SMALL_UPDATE_BYTES: u64 = 256;

/// Bytes that any queue of a stream may hold, however full the others are.
const QUEUE_BYTES_FREE: usize = 64 << 10;
/// Bytes of one such queue.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// One part in this many of the memory budget always stays free.
const MARGIN_PART: u64 = 32;

/// The active limits for one account on one server.
#[derive(Debug, Clone, Default)]
pub struct Limits {
    /// The server's limits.
    pub server: ServerLimits,
    /// The account's limits.
    pub account: AccountLimits,
    /// The server's usage.
    pub server_usage: Arc<ServerUsage>,
    /// The account's usage.
    pub account_usage: Arc<AccountUsage>,
    /// The active cluster version.
    pub cluster_version: Arc<ActiveVersion>,
}

/// Limits of one server. `None` is no limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerLimits {
    /// Bytes of memory streams.
    pub memory_bytes_max: u64,
    /// Bytes of file streams.
    pub storage_bytes_max: u64,
    /// The memory budget, which all purposes and accounts share.
    pub memory_budget: u64,
    /// Disk space for the messages of file streams plus their indexes and message ids.
    pub indexed_storage_bytes_max: u64,
    /// The work that a stream does before other streams get a turn, in the unit of [`Meter`].
    pub turn_work: u64,
    /// Longest duplicate window of a stream.
    pub duplicate_window_max: Option<Duration>,
    /// `max_ack_pending` of a consumer.
    pub ack_pending_max: Option<i64>,
    /// `max_request_batch` of a consumer.
    pub request_batch_max: Option<i64>,
    /// Default `max_consumers` of a stream.
    pub consumers_default: Option<i64>,
    /// Bytes of [`Purpose::Clients`].
    pub waiting_bytes_max: u64,
    /// Bytes of [`Purpose::MessageIds`].
    pub id_bytes_max: u64,
    /// Bytes of [`Purpose::Queues`], and likewise of [`Purpose::Requests`].
    pub queue_bytes_max: usize,
    /// Several accounts have JetStream, so none of them may use up a server-wide limit.
    pub is_shared: bool,
    /// `max_payload`, which also limits restored messages.
    pub payload_max: usize,
    /// Limits of batch publishing.
    pub batch: BatchLimits,
    /// The server is part of a JetStream cluster, so consumers may have several replicas.
    pub clustered: bool,
    /// If set, ack and flow control subjects have the long form, with this domain token and an account hash.
    pub ack_domain: Option<String>,
}

impl ServerLimits {
    /// The [items](Meter::ITEM) that a whole turn has room for.
    pub(crate) fn turn_items(&self) -> u64 {
        (self.turn_work / Meter::ITEM).max(1)
    }
}

impl Default for ServerLimits {
    fn default() -> Self {
        Self {
            memory_bytes_max: u64::MAX,
            storage_bytes_max: u64::MAX,
            memory_budget: u64::MAX,
            indexed_storage_bytes_max: u64::MAX,
            turn_work: Meter::TURN,
            duplicate_window_max: None,
            ack_pending_max: None,
            request_batch_max: None,
            consumers_default: None,
            waiting_bytes_max: u64::MAX,
            id_bytes_max: u64::MAX,
            queue_bytes_max: usize::MAX,
            is_shared: false,
            payload_max: 1 << 20,
            batch: BatchLimits::default(),
            clustered: false,
            ack_domain: None,
        }
    }
}

impl ServerLimits {
    /// Whether an account may hold `held` of a server-wide limit, of which all accounts together use `used`.
    #[inline]
    pub fn fits_share(&self, limit: u64, used: u64, held: u64) -> bool {
        budget::fits(limit, used, if self.is_shared { held } else { 0 })
    }

    /// The byte limit for this storage type.
    pub fn bytes_max(&self, storage: Storage) -> u64 {
        match storage {
            Storage::File => self.storage_bytes_max,
            Storage::Memory => self.memory_bytes_max,
        }
    }
}

/// Limits of batches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchLimits {
    /// Open atomic batches of one stream.
    pub atomic_per_stream: usize,
    /// Open atomic batches of the server.
    pub atomic_total: u64,
    /// Messages of one atomic batch.
    pub atomic_messages: u64,
    /// Open fast batches of one stream.
    pub fast_per_stream: usize,
    /// Open fast batches of the server.
    pub fast_total: u64,
    /// Idle timeout of a batch, and of an import in parts.
    pub timeout: Duration,
}

impl Default for BatchLimits {
    fn default() -> Self {
        Self {
            atomic_per_stream: ATOMIC_PER_STREAM_DEFAULT,
            atomic_total: ATOMIC_TOTAL_DEFAULT,
            atomic_messages: ATOMIC_MESSAGES_DEFAULT,
            fast_per_stream: FAST_PER_STREAM_DEFAULT,
            fast_total: FAST_TOTAL_DEFAULT,
            timeout: BATCH_TIMEOUT_DEFAULT,
        }
    }
}

/// Limits of one account: the same for all streams, or one set for each number of replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccountLimits {
    /// For all streams together.
    Flat(TierLimits),
    /// Indexed by the number of replicas minus one. `None` forbids streams with that many.
    Tiered(Box<[Option<TierLimits>; REPLICAS_MAX]>),
}

impl Default for AccountLimits {
    fn default() -> Self {
        Self::Flat(TierLimits::default())
    }
}

impl AccountLimits {
    /// Limits for a stream with this many replicas, if it may exist.
    pub fn tier(&self, replicas: usize) -> Option<&TierLimits> {
        match self {
            Self::Flat(limits) => Some(limits),
            Self::Tiered(tiers) => tiers.get(replicas.max(1) - 1)?.as_ref(),
        }
    }

    /// Whether the limits depend on the number of replicas.
    pub fn is_tiered(&self) -> bool {
        matches!(self, Self::Tiered(_))
    }
}

/// One set of account limits. Negative values mean no limit, as in the API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TierLimits {
    /// Bytes of memory streams.
    pub memory_bytes_max: i64,
    /// Bytes of file streams.
    pub storage_bytes_max: i64,
    /// Streams.
    pub streams_max: i64,
    /// Consumers of one stream.
    pub consumers_max: i64,
    /// `max_ack_pending` of a consumer.
    pub ack_pending_max: i64,
    /// `max_bytes` of one memory stream; zero is no limit too.
    pub memory_stream_bytes_max: i64,
    /// `max_bytes` of one file stream; zero is no limit too.
    pub storage_stream_bytes_max: i64,
    /// A stream must have `max_bytes`.
    pub bytes_required: bool,
}

impl Default for TierLimits {
    fn default() -> Self {
        Self {
            memory_bytes_max: -1,
            storage_bytes_max: -1,
            streams_max: -1,
            consumers_max: -1,
            ack_pending_max: -1,
            memory_stream_bytes_max: -1,
            storage_stream_bytes_max: -1,
            bytes_required: false,
        }
    }
}

impl TierLimits {
    /// The byte limit for this storage type; negative for none.
    pub fn bytes_max(&self, storage: Storage) -> i64 {
        match storage {
            Storage::File => self.storage_bytes_max,
            Storage::Memory => self.memory_bytes_max,
        }
    }
}

/// A byte counter for each storage type.
#[derive(Debug, Default)]
pub struct Bytes {
    memory: AtomicU64,
    storage: AtomicU64,
}

impl Bytes {
    fn of(&self, storage: Storage) -> &AtomicU64 {
        match storage {
            Storage::File => &self.storage,
            Storage::Memory => &self.memory,
        }
    }

    /// The current count.
    pub fn get(&self, storage: Storage) -> u64 {
        self.of(storage).load(Relaxed)
    }

    /// Changes one contributor's share from `before` to `after`.
    pub fn replace(&self, storage: Storage, before: u64, after: u64) {
        if after >= before {
            self.of(storage).fetch_add(after - before, Relaxed);
        } else {
            self.of(storage).fetch_sub(before - after, Relaxed);
        }
    }
}

/// Counts of the work that consumers hold in working memory.
#[derive(Debug, Default)]
pub struct Waiting {
    pub(crate) pulls: Counter,
    pub(crate) acks: Counter,
    /// Pull requests refused for lack of working memory.
    pub refused: AtomicU64,
    /// Times that a consumer paused delivery for lack of working memory.
    pub held: AtomicU64,
}

impl Waiting {
    /// Waiting pull requests.
    pub fn pulls(&self) -> u64 {
        self.pulls.get()
    }

    /// Deliveries that are not acknowledged yet.
    pub fn acks(&self) -> u64 {
        self.acks.get()
    }
}

/// The usage of all streams on one server.
#[derive(Debug, Default)]
pub struct ServerUsage {
    /// Bytes of stored messages.
    pub used: Bytes,
    /// Estimated disk space of indexes, message ids and set-aside copies. The API does not report it.
    pub disk_overhead: AtomicU64,
    /// The memory of the process.
    pub memory: Memory,
    /// Open atomic batches.
    pub atomic_batches: Counter,
    /// Open fast batches.
    pub fast_batches: Counter,
    /// Working memory.
    pub waiting: Waiting,
    /// The volume is nearly full, whatever the limits allow.
    pub is_disk_full: AtomicBool,
    /// The volume is so short of space that streams should rewrite blocks with deleted messages.
    pub is_disk_low: AtomicBool,
}

/// The usage of an account's streams with the same number of replicas.
#[derive(Debug, Default)]
pub struct TierUsage {
    /// Bytes of stored messages.
    pub used: Bytes,
    /// Consumers.
    pub consumers: AtomicI64,
    /// Usage of the streams without a replica on this server.
    remote_bytes: Bytes,
    remote_consumers: AtomicI64,
}

impl TierUsage {
    /// Replaces the usage of the streams that have no replica on this server.
    pub fn set_remote(&self, memory: u64, storage: u64, consumers: i64) {
        self.remote_bytes.memory.store(memory, Relaxed);
        self.remote_bytes.storage.store(storage, Relaxed);
        self.remote_consumers.store(consumers, Relaxed);
    }

    /// Bytes stored in the whole cluster.
    pub fn bytes(&self, storage: Storage) -> u64 {
        self.used.get(storage).saturating_add(self.remote_bytes.get(storage))
    }

    /// Consumers in the whole cluster.
    fn all_consumers(&self) -> i64 {
        self.consumers.load(Relaxed).saturating_add(self.remote_consumers.load(Relaxed))
    }
}

/// The usage of one account. Bytes count once per replica.
#[derive(Debug, Default)]
pub struct AccountUsage {
    tiers: [TierUsage; REPLICAS_MAX],
    /// The account's memory on this server.
    pub memory: Usage,
    /// Its replicas on this server.
    pub(crate) holdings: Holdings,
}

impl AccountUsage {
    /// The usage of the streams with this many replicas.
    pub fn tier(&self, replicas: usize) -> &TierUsage {
        &self.tiers[replicas.clamp(1, REPLICAS_MAX) - 1]
    }

    /// Bytes stored in all tiers.
    pub fn used(&self, storage: Storage) -> u64 {
        self.tiers.iter().map(|tier| tier.bytes(storage)).fold(0, u64::saturating_add)
    }

    /// Consumers, over all tiers.
    pub fn consumers(&self) -> i64 {
        self.tiers.iter().map(TierUsage::all_consumers).fold(0, i64::saturating_add)
    }
}

/// The error for a lack of memory or disk space.
pub(crate) fn insufficient(reason: &str) -> ApiError {
    let error = ApiError::from(ErrorCode::INSUFFICIENT_RESOURCES);
    ApiError { description: format!("{}: {reason}", error.description), ..error }
}

impl Limits {
    /// Whether `size` more bytes in a stream with this many replicas would exceed the account's limit.
    pub fn account_exceeded(&self, storage: Storage, replicas: usize, size: u64) -> bool {
        self.account.tier(replicas).is_none()
            || self.account_fill(storage, replicas, size).is_some_and(|own| !own.fits())
    }

    /// The account's limit with those bytes, if it has one.
    #[inline]
    pub(crate) fn account_fill(&self, storage: Storage, replicas: usize, size: u64) -> Option<Fill> {
        let max = u64::try_from(self.account.tier(replicas)?.bytes_max(storage)).ok()?;
        // Usage counts every replica, but the limit of a tier is for one of them.
        let (used, max) = if self.account.is_tiered() {
            (self.account_usage.tier(replicas).bytes(storage), max.saturating_mul(replicas as u64))
        } else {
            (self.account_usage.used(storage), max)
        };
        Some(Fill { used: used.saturating_add(size.saturating_mul(replicas as u64)), max })
    }

    /// An empty charge to the account's memory.
    pub(crate) fn permit(&self, purpose: Purpose) -> Permit {
        Permit::new(self.server_usage.memory.counters(&self.account_usage.memory, purpose), 0)
    }

    /// Whether the account may take `bytes` more memory, by the budget and by the purpose's own cap.
    #[inline]
    pub(crate) fn has_memory(&self, purpose: Purpose, bytes: u64) -> bool {
        self.memory_fills(purpose, bytes, u64::MAX).into_iter().all(Fill::fits)
    }

    /// The same for a stream, which goes on for longer the less it holds. `held` returns its bytes of this purpose.
    #[inline]
    pub(crate) fn stream_has_memory(&self, purpose: Purpose, bytes: u64, held: impl Fn() -> u64) -> bool {
        self.has_memory(purpose, bytes)
            || self.memory_fills(purpose, bytes, held()).into_iter().all(Fill::fits)
    }

    /// The purpose's own cap and the budget, after a stream that holds `stream` bytes has taken `bytes` more.
    #[inline]
    pub(crate) fn memory_fills(&self, purpose: Purpose, bytes: u64, stream: u64) -> [Fill; 2] {
        let (server, account) = (&self.server_usage.memory, &self.account_usage.memory);
        let share_of = |cap: u64| {
            let held = account.get(purpose) + bytes;
            let reserve = if self.server.is_shared { budget::reserve(cap, held) } else { 0 };
            let max = cap.saturating_add(budget::allowance(cap, held, stream.saturating_add(bytes)));
            Fill { used: server.charged.get(purpose) + bytes + reserve, max }
        };
        let cap = match purpose {
            Purpose::Clients => share_of(self.server.waiting_bytes_max),
            Purpose::MessageIds => share_of(self.server.id_bytes_max),
            _ => Fill { used: 0, max: u64::MAX },
        };
        [cap, server.fill(self.server.memory_budget, account, purpose, bytes, stream)]
    }

    /// The counters of a stream's queues.
    pub fn queues(&self) -> [&Counter; 2] {
        self.server_usage.memory.counters(&self.account_usage.memory, Purpose::Queues)
    }

    /// Whether a queue that has `queued` bytes may take `bytes` more. The limit shrinks with the free memory.
    #[inline]
    pub fn may_queue(&self, queued: usize, bytes: usize) -> bool {
        let (own, cap) = (queued + bytes, self.server.queue_bytes_max as u64);
        if own <= QUEUE_BYTES_FREE.min(self.server.queue_bytes_max) {
            return true;
        }
        let limit = (self.server_usage.memory.free(self.server.memory_budget) / 4).clamp(cap / 8, cap);
        let [used, held] = self.queues().map(|counter| counter.get() + bytes as u64);
        own <= QUEUE_BYTES_MAX && self.server.fits_share(limit, used, held)
    }

    /// How many times over their limits a queue of this size, or all queues, are.
    pub(crate) fn queue_excess(&self, queued: usize) -> usize {
        (queued / QUEUE_BYTES_MAX).max(self.queues()[0].get() as usize / self.server.queue_bytes_max.max(1))
    }

    /// Whether `bytes` more fit if no share and no room for copies is left free.
    pub fn has_spare_memory(&self, bytes: u64) -> bool {
        let budget = self.server.memory_budget;
        self.server_usage.memory.free(budget) >= bytes + budget / MARGIN_PART
    }

    /// Refuses a stream or consumer while memory is short, if `count` of its size would make the account large.
    /// Each takes `fixed_bytes` besides its configuration. They are not charged, so this goes by the measured memory.
    /// `old` is the configuration that it replaces.
    pub fn check_config<C: Serialize>(
        &self,
        count: usize,
        fixed_bytes: u64,
        config: &C,
        old: Option<&C>,
    ) -> Result<(), ApiError> {
        let budget = self.server.memory_budget;
        let free = self.server_usage.memory.free_beside_copies(budget);
        if free >= budget / 4 {
            return Ok(());
        }
        let size = |config| serde_json::to_vec::<C>(config).map_or(0, |json| json.len() as u64);
        let held = (count as u64 + 1) * (fixed_bytes + CONFIG_COPIES * size(config));
        let is_small_update = old.is_some_and(|old| size(config) <= size(old) + SMALL_UPDATE_BYTES);
        if is_small_update || free >= budget::reserve(budget, held) / 2 {
            return Ok(());
        }
        Err(insufficient(
            "the server has no memory for more streams or consumers of this size; delete some, shorten their \
             configurations, or raise the memory limit and restart",
        ))
    }

    /// The disk space that messages and their overhead leave free.
    pub fn disk_room(&self) -> u64 {
        let used = self.server_usage.used.get(Storage::File) + self.server_usage.disk_overhead.load(Relaxed);
        self.server.indexed_storage_bytes_max.saturating_sub(used)
    }

    /// Whether the account gets no more working memory.
    pub fn waiting_exceeded(&self) -> bool {
        !self.has_memory(Purpose::Clients, 1)
    }

    /// Whether `size` more bytes would exceed the server's limit, or the disk is full.
    pub fn server_exceeded(&self, storage: Storage, size: u64) -> bool {
        let max = self.server.bytes_max(storage);
        max != u64::MAX && self.server_usage.used.get(storage).saturating_add(size) > max
            || storage == Storage::File && self.server_usage.is_disk_full.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn account_limit_counts_replicas_and_all_tiers() {
        let mut limits = Limits::default();
        limits.account_usage.tier(1).used.replace(Storage::File, 0, 100);
        limits.account_usage.tier(3).used.replace(Storage::File, 0, 300);
        assert!(!limits.account_exceeded(Storage::File, 3, 1 << 40));
        limits.account = AccountLimits::Flat(TierLimits { storage_bytes_max: 430, ..TierLimits::default() });
        assert!(!limits.account_exceeded(Storage::File, 3, 10));
        assert!(limits.account_exceeded(Storage::File, 3, 11));
        limits.account_usage.tier(3).used.replace(Storage::File, 300, 0);
        assert!(!limits.account_exceeded(Storage::File, 1, 330));
        assert!(limits.account_exceeded(Storage::File, 1, 331));
    }

    #[test]
    fn many_streams_leave_the_room_for_copies_of_the_state_and_a_few_may_use_it() {
        const MIB: u64 = 1 << 20;
        let (mut limits, config) = (Limits::default(), "x".repeat(500));
        limits.server.memory_budget = 240 * MIB;
        for (purpose, count, is_admitted) in [
            (Purpose::Indexes, 200, false),
            (Purpose::Indexes, 100, true),
            (Purpose::MemoryStreams, 2000, true),
        ] {
            let state = limits.permit(purpose);
            state.set(80 * MIB);
            limits.server_usage.memory.measure(200 * MIB, 0);
            let checked = limits.check_config(count, STREAM_BYTES, &config, None);
            assert_eq!(checked.is_ok(), is_admitted, "{purpose:?} {count}");
        }
    }

    #[test]
    fn tier_without_limits_forbids() {
        let mut tiers = [const { None }; REPLICAS_MAX];
        tiers[0] = Some(TierLimits { memory_bytes_max: 5, ..TierLimits::default() });
        let limits = Limits { account: AccountLimits::Tiered(Box::new(tiers)), ..Limits::default() };
        assert!(!limits.account_exceeded(Storage::Memory, 1, 5));
        assert!(limits.account_exceeded(Storage::Memory, 1, 6));
        assert!(limits.account_exceeded(Storage::Memory, 3, 0));
    }
}
