//! `/jsz`: JetStream of this server, and the parts of it that other pages show.

mod gather;
mod problems;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use api::duration::Nanos;
use api::jetstream::API_LEVEL;
use api::jetstream::account::ApiStats;
use api::jetstream::stream::{PersistMode, Storage};
use api::monitor::{
    JetStreamAccount, JetStreamConfig, JetStreamLimits, JetStreamStats, JetStreamVarz, Jsz, JszOptions,
    ServerFaults,
};
use config::options::{Options, SyncMode};
use engine::{AccountEntry, Engine, Fault, StreamEntry};
use jetstream::limits::AccountLimits;

use super::{PageError, cluster, now};
use crate::base::clock;
use crate::report::Reporter;

/// `default_max_consumers` without a limit, as documents write it.
const UNLIMITED: i64 = -1;
/// The most streams that are listed for one kind of fault.
const FAULTS_MAX: usize = 100;

/// `/jsz`. Asks all shards, so it must not run where connections are served.
pub fn jsz(reporter: &Reporter, options: &JszOptions) -> Result<Jsz, PageError> {
    if options.leader_only && !reporter.engine().is_some_and(cluster::is_meta_leader) {
        return Err(PageError::NotLeader);
    }
    let mut page = Jsz { server_id: reporter.bus.identity.id.clone(), now: now(), ..Jsz::default() };
    let Some(engine) = reporter.engine() else {
        page.disabled = true;
        return Ok(page);
    };
    let options = options.clone().implied();
    let mut entries = engine.directory().entries();
    // Whoever decides about servers and volumes also needs the streams that a removed account has left.
    entries.retain(|entry| entry.is_enabled() || options.faults && streams(entry) > 0);
    (page.messages, page.bytes) = totals(engine)?;
    page.meta = cluster::meta(engine);
    page.stats = stats(engine);
    page.config = config(engine, &reporter.bus.options());
    page.limits = Some(limits(&reporter.bus.options()));
    page.working_memory = Some(engine.working_memory());
    page.upgrade = Some(engine.cluster().upgrade.clone());
    page.backup = engine.backup_status();
    (page.volume_low, page.volume_full) = (engine.is_volume_low(), engine.is_volume_full());
    page.faults = options.faults.then(|| faults(reporter, engine));
    page.problems = page.faults.as_ref().map(|faults| problems::of(&page, faults));
    page.streams = entries.iter().map(|entry| streams(entry)).sum();
    page.consumers = entries.iter().map(|entry| consumers(entry)).sum();
    if options.raft {
        for group in cluster::groups(engine)? {
            let stream = engine
                .directory()
                .account(&group.account)
                .and_then(|account| account.stream(group.stream.as_bytes()));
            if let Some(stream) = stream.filter(|_| group.cluster.leader == engine.config().server_name) {
                page.streams_leader += 1;
                page.consumers_leader += stream_consumers(&stream);
            }
        }
    }
    page.total = entries.len() as i64;
    let one = entries.iter().find(|entry| *entry.name == options.account);
    let listed = match one {
        Some(one) => std::slice::from_ref(one),
        None if options.accounts => &entries[options.page().range(entries.len())],
        None => &[],
    };
    for entry in listed {
        page.account_details.push(account(reporter, engine, entry, &options)?);
    }
    Ok(page)
}

fn faults(reporter: &Reporter, engine: &Engine) -> ServerFaults {
    let reports = engine.health().faults();
    let quarantined = reports.iter().filter(|report| matches!(report.fault, Fault::Quarantined(_)));
    ServerFaults {
        quarantined: quarantined.take(FAULTS_MAX).map(|it| format!("{}/{}", it.account, it.stream)).collect(),
        clock_skew_millis: (engine.cluster().clock_skew_seconds * 1e3) as i64,
        slow_disk: engine.is_disk_slow(),
        duplicate_servers: reporter.bus.links.duplicates.describe(clock::now()),
        leaderless: engine.config().clustered.then(|| leaderless(engine)),
        problems: engine.cluster().problems.clone(),
        set_aside: engine
            .set_aside()
            .iter()
            .take(FAULTS_MAX)
            .map(|it| format!("{}/{}", it.account, it.stream))
            .collect(),
    }
}

fn leaderless(engine: &Engine) -> Vec<String> {
    let accounts = engine.directory().entries();
    let names = accounts.iter().flat_map(|account| {
        let streams = account.sorted().into_iter().filter(|stream| engine.is_leaderless(account, stream));
        streams.map(|stream| format!("{}/{}", account.name, stream.name))
    });
    names.take(FAULTS_MAX).collect()
}

/// The response to an account JSZ request. Unlike in `/jsz`, `consumer` does not imply `streams`.
pub fn of_account(
    reporter: &Reporter,
    name: &str,
    options: &JszOptions,
) -> Result<JetStreamAccount, PageError> {
    let Some(engine) = reporter.engine() else { return Err(PageError::NoJetStream) };
    if reporter.bus.accounts.get(name).is_none() {
        return Err(PageError::AccountNotFound(name.to_owned()));
    }
    let entry = engine.directory().account(name);
    let entry = entry.ok_or_else(|| PageError::AccountWithoutJetStream(name.to_owned()))?;
    account(reporter, engine, &entry, options)
}

fn account(
    reporter: &Reporter,
    engine: &Engine,
    entry: &AccountEntry,
    options: &JszOptions,
) -> Result<JetStreamAccount, PageError> {
    let streams = if options.streams { gather::streams(engine, entry, options)? } else { Vec::new() };
    let id = entry.name.to_string();
    let name = reporter.bus.accounts.get(&id).map_or_else(|| id.clone(), |account| account.name_tag());
    Ok(JetStreamAccount { id, name, stats: account_stats(entry), streams })
}

/// An account's usage. As in nats-server, the `reserved` fields hold its limits.
pub fn account_stats(entry: &AccountEntry) -> JetStreamStats {
    let limits = entry.limits.load();
    let max = |storage| match &limits.account {
        AccountLimits::Flat(limits) => u64::try_from(limits.bytes_max(storage)).unwrap_or(u64::MAX),
        AccountLimits::Tiered(_) => 0,
    };
    JetStreamStats {
        memory: entry.usage.used(Storage::Memory),
        storage: entry.usage.used(Storage::File),
        reserved_memory: max(Storage::Memory),
        reserved_storage: max(Storage::File),
        api: ApiStats { level: 0, ..api_stats(entry) },
        ..JetStreamStats::default()
    }
}

fn api_stats(entry: &AccountEntry) -> ApiStats {
    let get = |counter: &AtomicU64| counter.load(Relaxed);
    ApiStats {
        level: API_LEVEL,
        total: get(&entry.api.total),
        errors: get(&entry.api.errors),
        inflight: get(&entry.api.inflight),
    }
}

/// Sums a value over the account's streams that have a replica on this server.
fn sum_local(entry: &AccountEntry, value: impl Fn(&StreamEntry) -> i64) -> i64 {
    entry.streams.read().values().filter(|stream| stream.is_local()).map(|stream| value(stream)).sum()
}

/// Number of the account's streams on this server.
pub(super) fn streams(entry: &AccountEntry) -> i64 {
    sum_local(entry, |_| 1)
}

/// Number of the account's consumers on this server.
pub(super) fn consumers(entry: &AccountEntry) -> i64 {
    sum_local(entry, stream_consumers)
}

/// The temporary consumers of mirrors and sources are not counted.
fn stream_consumers(stream: &StreamEntry) -> i64 {
    stream.consumers.read().values().filter(|consumer| !consumer.config.direct).count() as i64
}

fn async_streams(entry: &AccountEntry) -> u64 {
    sum_local(entry, |stream| (stream.config().persist_mode == PersistMode::Async).into()).unsigned_abs()
}

/// Use of the server.
fn stats(engine: &Engine) -> JetStreamStats {
    let entries = engine.directory().accounts();
    let mut api = ApiStats { level: API_LEVEL, ..ApiStats::default() };
    let (mut memory, mut storage) = (0u64, 0u64);
    for entry in &entries {
        let of_account = api_stats(entry);
        api.total += of_account.total;
        api.errors += of_account.errors;
        api.inflight += of_account.inflight;
        memory = memory.saturating_add(entry.reserved_locally(Storage::Memory));
        storage = storage.saturating_add(entry.reserved_locally(Storage::File));
    }
    JetStreamStats {
        memory: engine.usage().used.get(Storage::Memory),
        storage: engine.usage().used.get(Storage::File),
        reserved_memory: memory,
        reserved_storage: storage,
        accounts: entries.len() as i64,
        // Raft groups: the meta group and one per replicated stream.
        ha_assets: i64::from(engine.config().clustered)
            + entries
                .iter()
                .map(|entry| sum_local(entry, |stream| (stream.config().num_replicas > 1).into()))
                .sum::<i64>(),
        api,
    }
}

fn config(engine: &Engine, options: &Options) -> JetStreamConfig {
    let settings = engine.settings();
    let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let (sync_always, sync_interval) = match options.jetstream.sync {
        SyncMode::Always => (true, Duration::ZERO),
        SyncMode::Interval(interval) => (false, interval),
    };
    JetStreamConfig {
        max_memory: bytes(settings.limits.memory_bytes_max),
        max_storage: bytes(settings.limits.storage_bytes_max),
        store_dir: engine.config().dir.display().to_string(),
        sync_interval,
        sync_always,
        async_streams: engine.directory().accounts().iter().map(|entry| async_streams(entry)).sum(),
        domain: engine.config().domain.clone().unwrap_or_default(),
        compress_ok: true,
        unique_tag: options.jetstream.unique_tag.clone().unwrap_or_default(),
        strict: options.jetstream.strict,
    }
}

/// Limits as they are configured; what is not is left out, but for the number of consumers.
fn limits(options: &Options) -> JetStreamLimits {
    let (limits, batch) = (&options.jetstream.limits, &options.jetstream.limits.batch);
    let count = |limit: Option<u32>| limit.map(i64::from).unwrap_or_default();
    let time = |limit: Option<Duration>| limit.map(Nanos::from).unwrap_or_default();
    JetStreamLimits {
        max_request_batch: count(limits.max_request_batch),
        max_ack_pending: count(limits.max_ack_pending),
        max_ha_assets: count(limits.max_ha_assets),
        max_duplicate_window: time(limits.duplicate_window),
        max_batch_inflight_per_stream: count(batch.max_inflight_per_stream),
        max_batch_inflight_total: count(batch.max_inflight_total),
        max_batch_size: count(batch.max_messages),
        max_batch_timeout: time(batch.timeout),
        default_max_consumers: limits.default_max_consumers.map_or(UNLIMITED, i64::from),
    }
}

/// The JetStream part of `/varz`.
pub fn varz(reporter: &Reporter) -> JetStreamVarz {
    let Some(engine) = reporter.engine() else { return JetStreamVarz::default() };
    let options = reporter.bus.options();
    JetStreamVarz {
        config: Some(config(engine, &options)),
        stats: Some(stats(engine)),
        meta: cluster::meta(engine),
        limits: Some(limits(&options)),
    }
}

/// The JetStream part of STATSZ, which omits the store directory.
pub fn statsz(reporter: &Reporter) -> Option<JetStreamVarz> {
    reporter.jetstream.get()?;
    let mut varz = varz(reporter);
    if let Some(config) = &mut varz.config {
        config.store_dir.clear();
    }
    Some(varz)
}

/// Messages and bytes of the local replicas in accounts that have JetStream enabled.
fn totals(engine: &Engine) -> Result<(u64, u64), PageError> {
    fn add(sum: (u64, u64), next: (u64, u64)) -> (u64, u64) {
        (sum.0 + next.0, sum.1 + next.1)
    }
    let shards = cluster::inspect(engine, |shard| {
        let enabled = shard.streams().into_iter().filter(|(account, _)| account.is_enabled());
        enabled.map(|(_, stream)| stream.state()).map(|state| (state.messages, state.bytes)).fold((0, 0), add)
    })?;
    Ok(shards.into_iter().fold((0, 0), add))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_shown_if_they_are_set_and_that_of_consumers_always() {
        let mut options = Options::default();
        let shown = |options: &Options| serde_json::to_string(&limits(options)).unwrap();
        assert_eq!(shown(&options), r#"{"default_max_consumers":1000}"#);
        options.jetstream.limits.default_max_consumers = None;
        options.jetstream.limits.batch.timeout = Some(Duration::from_secs(3));
        options.jetstream.limits.batch.max_messages = Some(77);
        assert_eq!(
            shown(&options),
            r#"{"max_batch_size":77,"max_batch_timeout":3000000000,"default_max_consumers":-1}"#
        );
    }
}
