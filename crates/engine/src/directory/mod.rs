//! Accounts, streams and consumers by name, for the threads that route messages and requests.
//!
//! The meta machine adds and removes streams. A stream's shard maintains its leader and its consumers.

mod dead_letter_subjects;
pub(crate) mod quota;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, OnceLock};

use api::jetstream::account::{self, AccountStats, ApiStats};
use api::jetstream::consumer::{AckPolicy, ConsumerConfig};
use api::jetstream::limits::tier_name;
use api::jetstream::stream::{Storage, StreamConfig};
use arc_swap::ArcSwap;
use bytes::Bytes;
use hashbrown::HashMap;
use jetstream::limits::{AccountLimits, AccountUsage, Limits, REPLICAS_MAX, TierLimits};
use multiraft::{GroupId, NodeId};
use parking_lot::{Mutex, RwLock};

use crate::base::host::InterestWatch;
use crate::base::room::Footprint;
use crate::catalogue::Asset;
use dead_letter_subjects::DeadLetterSubjects;
use quota::AccountRequests;

/// A consumer.
#[derive(Debug, Clone)]
pub struct ConsumerEntry {
    /// Its number within the stream.
    pub number: u64,
    /// Its configuration.
    pub config: Arc<ConsumerConfig>,
}

/// Numbers of consumers, indexed by their replicas minus one.
pub(crate) type ConsumersByTier = [i64; REPLICAS_MAX];

/// The index of a tier in [`ConsumersByTier`].
pub(crate) fn tier_index(replicas: i64) -> usize {
    usize::try_from(replicas).unwrap_or(1).clamp(1, REPLICAS_MAX) - 1
}

/// A stream of the cluster, with or without a replica on this server.
#[derive(Debug)]
pub struct StreamEntry {
    /// Its name.
    pub name: Box<str>,
    /// Its Raft group.
    pub group: GroupId,
    /// Its consumers. Without a local replica, only those that send dead letters.
    pub consumers: RwLock<HashMap<Box<str>, ConsumerEntry>>,
    /// Its consumers by tier as its leader reported them. It counts only without a local replica.
    pub(crate) reported_consumers: Mutex<ConsumersByTier>,
    /// The size of a complete replica, as the local one has it or as its leader reported it.
    pub(crate) footprint: Mutex<Footprint>,
    pub(crate) asset: ArcSwap<Asset>,
    /// The leader as the local replica knows it; zero for none.
    leader: AtomicU32,
    tenure: AtomicU32,
    /// Whether the catalogue assigns a replica to this server.
    pub(crate) is_local: AtomicBool,
    /// Whether the local replica takes part in its group, and so learns about new leaders.
    pub(crate) is_running: AtomicBool,
    /// The only replica is here and still recovering, and keeps its clients' input meanwhile.
    pub(crate) is_opening: AtomicBool,
    /// It is a current mirror that answers direct gets for its origin.
    pub(crate) answers_for_origin: AtomicBool,
    /// So many messages wait at its local leader that publishers should slow down.
    pub(crate) is_congested: AtomicBool,
    pub(crate) dead_letter_subjects: Arc<DeadLetterSubjects>,
}

impl StreamEntry {
    /// The configuration in the catalogue.
    pub fn config(&self) -> Arc<StreamConfig> {
        Arc::clone(&self.asset.load().config)
    }

    /// Whether this server has a replica.
    pub fn is_local(&self) -> bool {
        self.is_local.load(Acquire)
    }

    pub(crate) fn is_opening(&self) -> bool {
        self.is_opening.load(Acquire)
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        Some(self.leader.load(Acquire)).filter(|node| *node != 0).map(NodeId)
    }

    pub(crate) fn set_leader(&self, leader: Option<NodeId>) {
        let leader = leader.map_or(0, |node| node.0);
        if self.leader.swap(leader, SeqCst) != leader {
            self.end_tenure();
        }
    }

    /// Changes with the leader, and whenever the local replica is opened.
    pub(crate) fn tenure(&self) -> u32 {
        self.tenure.load(SeqCst)
    }

    pub(crate) fn end_tenure(&self) {
        self.tenure.fetch_add(1, SeqCst);
    }

    pub(crate) fn put_consumer(&self, name: Box<str>, entry: ConsumerEntry) {
        dead_letter_subject(&entry.config).into_iter().for_each(|own| self.dead_letter_subjects.add(own));
        self.uncount(self.consumers.write().insert(name, entry));
    }

    pub(crate) fn remove_consumer(&self, name: &str) {
        self.uncount(self.consumers.write().remove(name));
    }

    pub(crate) fn clear_consumers(&self) {
        self.uncount(std::mem::take(&mut *self.consumers.write()).into_values());
    }

    fn uncount(&self, removed: impl IntoIterator<Item = ConsumerEntry>) {
        for entry in removed {
            dead_letter_subject(&entry.config)
                .into_iter()
                .for_each(|own| self.dead_letter_subjects.remove(own));
        }
    }

    /// Counts each consumer in the tier of its own replicas. A cluster of nats-server omits direct consumers.
    pub(crate) fn consumers_by_tier(&self, is_clustered: bool) -> ConsumersByTier {
        if !self.is_local() {
            return *self.reported_consumers.lock();
        }
        let (stream, mut counts) = (self.config(), ConsumersByTier::default());
        for consumer in self.consumers.read().values().filter(|own| !(is_clustered && own.config.direct)) {
            counts[tier_index(consumer.config.replicas(&stream))] += 1;
        }
        counts
    }

    /// The consumers' configurations, oldest first.
    pub(crate) fn consumer_configs(&self) -> Vec<Arc<ConsumerConfig>> {
        let mut consumers: Vec<_> = self.consumers.read().values().cloned().collect();
        consumers.sort_by_key(|consumer| consumer.number);
        consumers.into_iter().map(|consumer| consumer.config).collect()
    }

    /// The names of its consumers that have key rules.
    pub fn consumers_with_key_rules(&self) -> Vec<String> {
        let consumers = self.consumers.read();
        consumers
            .iter()
            .filter(|(_, own)| !own.config.key_rules.is_empty())
            .map(|(name, _)| name.to_string())
            .collect()
    }
}

impl Drop for StreamEntry {
    fn drop(&mut self) {
        self.clear_consumers();
    }
}

/// The subject that a consumer sends dead letters to, if any.
pub(crate) fn dead_letter_subject(config: &ConsumerConfig) -> Option<&str> {
    let subject = config.requested_dead_letter_subject();
    (!subject.is_empty() && config.ack_policy == AckPolicy::Explicit).then_some(subject)
}

/// A validated change that has not committed yet.
#[derive(Debug)]
pub(crate) enum PendingChange {
    Consumer { stream: Box<str>, name: Box<str>, config: Arc<ConsumerConfig> },
    Stream(Arc<StreamConfig>),
}

/// Numbered pending changes, at most one per unanswered request.
#[derive(Debug, Default)]
pub(crate) struct PendingChanges {
    pub(crate) changes: Vec<(u64, PendingChange)>,
    pub(crate) next: u64,
}

/// Counters of the API requests that this server has handled.
#[derive(Debug, Default)]
pub struct ApiCounters {
    /// All requests.
    pub total: AtomicU64,
    /// Requests answered with an error.
    pub errors: AtomicU64,
    /// Unanswered requests.
    pub inflight: AtomicU64,
}

/// An account. When it is removed or loses JetStream, its streams remain, and so does the entry while it is in use.
#[derive(Debug, Default)]
pub struct AccountEntry {
    /// Its name.
    pub name: Arc<str>,
    /// Its streams by name.
    pub streams: RwLock<HashMap<Box<str>, Arc<StreamEntry>>>,
    /// Its usage.
    pub usage: Arc<AccountUsage>,
    /// Its limits.
    pub limits: ArcSwap<Limits>,
    /// Its API requests.
    pub api: ApiCounters,
    pub(crate) is_system: bool,
    /// The account's settings have not arrived from the resolver.
    pub(crate) is_unresolved: AtomicBool,
    pub(crate) requests: AccountRequests,
    /// Deliver subjects of push consumers, each with the groups to notify when interest changes.
    pub(crate) watched: Mutex<BTreeMap<Bytes, Vec<GroupId>>>,
    pub(crate) interest_watch: OnceLock<InterestWatch>,
    pub(crate) pending: Mutex<PendingChanges>,
    pub(crate) dead_letter_subjects: Arc<DeadLetterSubjects>,
    /// The streams that were created as mirrors, by group.
    mirrors: RwLock<BTreeMap<GroupId, Arc<StreamEntry>>>,
    /// The index for [`Self::stores`]. It is built when it is first needed after a change.
    subjects: RwLock<Option<subject::Patterns>>,
    enabled: AtomicBool,
}

impl AccountEntry {
    pub(crate) fn new(name: &str, is_system: bool) -> Self {
        Self { name: name.into(), is_system, ..Self::default() }
    }

    /// Adds a stream, or updates its entry.
    pub(crate) fn put_stream(&self, asset: &Arc<Asset>, is_local: bool) -> Arc<StreamEntry> {
        let name = asset.config.name.as_str();
        if let Some(entry) = self.stream(name.as_bytes()).filter(|entry| entry.group == asset.group) {
            if entry.asset.swap(Arc::clone(asset)).config.subjects != asset.config.subjects {
                *self.subjects.write() = None;
            }
            entry.is_local.store(is_local, Release);
            return entry;
        }
        let entry = Arc::new(StreamEntry {
            name: name.into(),
            group: asset.group,
            consumers: RwLock::default(),
            reported_consumers: Mutex::default(),
            footprint: Mutex::default(),
            asset: ArcSwap::new(Arc::clone(asset)),
            leader: AtomicU32::new(0),
            tenure: AtomicU32::new(0),
            is_local: is_local.into(),
            is_running: is_local.into(),
            is_opening: false.into(),
            answers_for_origin: false.into(),
            is_congested: false.into(),
            dead_letter_subjects: Arc::clone(&self.dead_letter_subjects),
        });
        if asset.config.mirror.is_some() {
            self.mirrors.write().insert(asset.group, Arc::clone(&entry));
        }
        self.streams.write().insert(name.into(), Arc::clone(&entry));
        *self.subjects.write() = None;
        entry
    }

    pub(crate) fn remove_stream(&self, entry: &StreamEntry) {
        self.streams.write().remove(&entry.name);
        self.mirrors.write().remove(&entry.group);
        *self.subjects.write() = None;
    }

    /// Whether a stream listens on a literal subject. A pattern of only wildcards does not count.
    pub fn stores(&self, literal: &[u8]) -> bool {
        if let Some(subjects) = &*self.subjects.read() {
            return subjects.matches(literal);
        }
        let index = || {
            let configs = Vec::from_iter(self.streams.read().values().map(|stream| stream.config()));
            let subjects = configs.iter().flat_map(|config| &config.subjects);
            subjects.filter(|own| !subject::tokens(own.as_bytes()).all(subject::has_wildcard)).collect()
        };
        self.subjects.write().get_or_insert_with(index).matches(literal)
    }

    /// The mirrors of the stream `origin`, oldest first.
    pub(crate) fn mirrors(&self, origin: &str) -> Vec<Arc<StreamEntry>> {
        let is_of_origin = |stream: &&Arc<StreamEntry>| {
            stream.config().mirror.as_ref().is_some_and(|own| own.name == origin)
        };
        self.mirrors.read().values().filter(is_of_origin).cloned().collect()
    }

    /// The oldest local mirror that answers direct gets for the stream `origin`.
    pub(crate) fn mirror_of(&self, origin: &[u8]) -> Option<Arc<StreamEntry>> {
        self.mirrors(std::str::from_utf8(origin).ok()?)
            .into_iter()
            .find(|stream| stream.answers_for_origin.load(Relaxed))
    }

    pub(crate) fn has_dead_letter_writers(&self) -> bool {
        !self.dead_letter_subjects.is_empty()
    }

    /// Whether JetStream is enabled for the account.
    pub fn is_enabled(&self) -> bool {
        self.enabled.load(Acquire)
    }

    /// Returns true if the setting has changed.
    pub(crate) fn set_enabled(&self, enabled: bool) -> bool {
        self.enabled.swap(enabled, AcqRel) != enabled
    }

    /// Sum of `max_bytes` over the streams. As on nats-server, replicas do not multiply it.
    pub fn reserved(&self, storage: Storage) -> u64 {
        self.sum_reserved(storage, |_| true)
    }

    /// Sum of `max_bytes` over the replicas on this server.
    pub fn reserved_locally(&self, storage: Storage) -> u64 {
        self.sum_reserved(storage, StreamEntry::is_local)
    }

    fn sum_reserved(&self, storage: Storage, counts: impl Fn(&StreamEntry) -> bool) -> u64 {
        let reserved = |stream: &Arc<StreamEntry>| {
            let config =
                Some(stream.config()).filter(|config| config.storage == storage && counts(stream))?;
            u64::try_from(config.max_bytes).ok()
        };
        self.streams.read().values().filter_map(reserved).fold(0, u64::saturating_add)
    }

    /// The stream with this name.
    pub fn stream(&self, name: &[u8]) -> Option<Arc<StreamEntry>> {
        self.streams.read().get(std::str::from_utf8(name).ok()?).cloned()
    }

    /// All streams, ordered by name.
    pub fn sorted(&self) -> Vec<Arc<StreamEntry>> {
        let mut streams: Vec<_> = self.streams.read().values().cloned().collect();
        streams.sort_by(|a, b| a.name.cmp(&b.name));
        streams
    }

    /// Usage and limits, as `$JS.API.INFO` reports them. The asking request is not counted.
    pub fn stats(&self, domain: String) -> AccountStats {
        AccountStats {
            memory: self.usage.used(Storage::Memory),
            storage: self.usage.used(Storage::File),
            reserved_memory: self.reserved(Storage::Memory),
            reserved_storage: self.reserved(Storage::File),
            streams: i64::try_from(self.streams.read().len()).unwrap_or(i64::MAX),
            consumers: self.usage.consumers(),
            limits: match &self.limits.load().account {
                AccountLimits::Flat(limits) => api_limits(limits),
                AccountLimits::Tiered(_) => account::Limits::default(),
            },
            domain,
            api: ApiStats {
                level: api::jetstream::API_LEVEL,
                total: self.api.total.load(Relaxed).saturating_sub(1),
                errors: self.api.errors.load(Relaxed),
                inflight: self.api.inflight.load(Relaxed).saturating_sub(1),
            },
            tiers: self.tier_stats(),
        }
    }

    /// Usage and limits of each tier that has limits, streams or consumers. Empty if the limits are not tiered.
    fn tier_stats(&self) -> BTreeMap<String, account::Tier> {
        let limits = self.limits.load();
        let AccountLimits::Tiered(configured) = &limits.account else { return BTreeMap::new() };
        let mut tiers: BTreeMap<i64, account::Tier> = BTreeMap::new();
        for (limits, replicas) in configured.iter().zip(1..) {
            if let Some(limits) = limits {
                tiers.entry(replicas).or_default().limits = api_limits(limits);
            }
        }
        for stream in self.streams.read().values() {
            let consumers = (1..).zip(stream.consumers_by_tier(limits.server.clustered));
            for (replicas, count) in consumers.filter(|(_, count)| *count > 0) {
                tiers.entry(replicas).or_default().consumers += count;
            }
            let config = stream.config();
            let replicas = config.num_replicas.max(1);
            let tier = tiers.entry(replicas).or_default();
            tier.streams += 1;
            let reserved = match config.storage {
                Storage::Memory => &mut tier.reserved_memory,
                Storage::File => &mut tier.reserved_storage,
            };
            *reserved = reserved.saturating_add(u64::try_from(config.max_bytes).unwrap_or(0));
        }
        let with_usage = |(replicas, tier): (i64, account::Tier)| {
            let usage = self.usage.tier(usize::try_from(replicas).unwrap_or(usize::MAX));
            let (memory, storage) = (usage.bytes(Storage::Memory), usage.bytes(Storage::File));
            (tier_name(replicas), account::Tier { memory, storage, ..tier })
        };
        tiers.into_iter().map(with_usage).collect()
    }
}

/// All accounts.
#[derive(Debug, Default)]
pub struct Directory {
    pub(crate) accounts: RwLock<BTreeMap<Arc<str>, Arc<AccountEntry>>>,
}

impl Directory {
    /// The account with this name, if JetStream is enabled for it.
    pub fn account(&self, name: &str) -> Option<Arc<AccountEntry>> {
        self.entry(name).filter(|entry| entry.is_enabled())
    }

    /// The account with this name, enabled or not.
    pub fn entry(&self, name: &str) -> Option<Arc<AccountEntry>> {
        self.accounts.read().get(name).cloned()
    }

    /// Whether the stream still exists. Another one with its name does not count.
    pub(crate) fn contains(&self, account: &str, name: &str, group: GroupId) -> bool {
        self.entry(account).and_then(|own| own.stream(name.as_bytes())).is_some_and(|own| own.group == group)
    }

    /// The accounts with JetStream enabled, ordered by name.
    pub fn accounts(&self) -> Vec<Arc<AccountEntry>> {
        self.accounts.read().values().filter(|entry| entry.is_enabled()).cloned().collect()
    }

    /// All accounts, ordered by name.
    pub fn entries(&self) -> Vec<Arc<AccountEntry>> {
        self.accounts.read().values().cloned().collect()
    }
}

/// Limits in their API form.
pub(crate) fn api_limits(limits: &TierLimits) -> account::Limits {
    account::Limits {
        max_memory: limits.memory_bytes_max,
        max_storage: limits.storage_bytes_max,
        max_streams: limits.streams_max,
        max_consumers: limits.consumers_max,
        max_ack_pending: limits.ack_pending_max,
        memory_max_stream_bytes: limits.memory_stream_bytes_max,
        storage_max_stream_bytes: limits.storage_stream_bytes_max,
        max_bytes_required: limits.bytes_required,
    }
}
