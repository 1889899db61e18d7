//! JetStream metrics: those of prometheus-nats-exporter (`jetstream_*`) and Myelin's own (`myelin_jetstream_*`).
//!
//! With very many streams or consumers, only per-account sums are exported.

use std::sync::atomic::Ordering::Relaxed;

use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::stream::StreamSourceInfo;
use api::monitor::{JetStreamAccount, Jsz, JszOptions, StreamDetail};
use api::query::Query;
use engine::{AccountEntry, Engine, Progress, SYNC_BUCKETS};

use super::Exposition;
use super::stream_health::Health;
use crate::report::{PageError, Reporter, jsz};

/// Streams that have series of their own, at most. Each has a few kilobytes of text.
const STREAMS_MAX: i64 = 2_000;
/// Consumers that have series of their own, at most.
const CONSUMERS_MAX: i64 = 5_000;

/// How much is shown of each: parameter `jetstream` of the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Detail {
    /// Sums for each account.
    Accounts,
    /// Streams too.
    Streams,
    /// Consumers too: the default.
    Consumers,
}

type Labels = Vec<(&'static str, String)>;
/// Name without prefix, help, value.
type Series<T> = (&'static str, &'static str, fn(&T) -> Option<f64>);

const SERVER: [Series<Jsz>; 7] = [
    ("jetstream_disabled", "JetStream disabled or not", |page| Some(f64::from(u8::from(page.disabled)))),
    ("max_memory", "JetStream Max Memory", |page| Some(page.config.max_memory as f64)),
    ("max_storage", "JetStream Max Storage", |page| Some(page.config.max_storage as f64)),
    ("total_streams", "Total number of streams in JetStream", |page| Some(page.streams as f64)),
    ("total_consumers", "Total number of consumers in JetStream", |page| Some(page.consumers as f64)),
    ("total_messages", "Total number of stored messages in JetStream", |page| Some(page.messages as f64)),
    ("total_message_bytes", "Total number of bytes stored in JetStream", |page| Some(page.bytes as f64)),
];

const ACCOUNT: [Series<JetStreamAccount>; 4] = [
    ("max_memory", "JetStream Account Max Memory in bytes", |account| {
        Some(account.stats.reserved_memory as f64)
    }),
    ("max_storage", "JetStream Account Max Storage in bytes", |account| {
        Some(account.stats.reserved_storage as f64)
    }),
    ("memory_used", "Total number of bytes used by JetStream memory", |account| {
        Some(account.stats.memory as f64)
    }),
    ("storage_used", "Total number of bytes used by JetStream storage", |account| {
        Some(account.stats.storage as f64)
    }),
];

const STREAM: [Series<StreamDetail>; 8] = [
    ("total_messages", "Total number of messages from a stream", |stream| Some(stream.state.messages as f64)),
    ("total_bytes", "Total stored bytes from a stream", |stream| Some(stream.state.bytes as f64)),
    ("first_seq", "First sequence from a stream", |stream| Some(stream.state.first_seq as f64)),
    ("last_seq", "Last sequence from a stream", |stream| Some(stream.state.last_seq as f64)),
    ("consumer_count", "Total number of consumers from a stream", |stream| {
        Some(stream.state.consumer_count as f64)
    }),
    ("subject_count", "Total number of subjects in a stream", |stream| {
        Some(stream.state.num_subjects as f64)
    }),
    ("limit_bytes", "The maximum configured storage limit (in bytes) for a JetStream stream", |stream| {
        stream.config.as_ref().map(|config| config.max_bytes as f64)
    }),
    ("limit_messages", "The maximum number of messages allowed in a JetStream stream", |stream| {
        stream.config.as_ref().map(|config| config.max_msgs as f64)
    }),
];

const CONSUMER: [Series<ConsumerInfo>; 12] = [
    ("delivered_consumer_seq", "Latest sequence number of a stream consumer", |consumer| {
        Some(consumer.delivered.consumer_seq as f64)
    }),
    ("delivered_stream_seq", "Latest sequence number of a stream", |consumer| {
        Some(consumer.delivered.stream_seq as f64)
    }),
    ("last_delivery_seconds", "Time in seconds since last delivery", |consumer| {
        consumer.delivered.last_active.map(|last| consumer.ts.saturating_since(last).as_secs_f64())
    }),
    ("last_ack_seconds", "Time in seconds since last acknowledgement", |consumer| {
        consumer.ack_floor.last_active.map(|last| consumer.ts.saturating_since(last).as_secs_f64())
    }),
    ("num_ack_pending", "Number of pending acks from a consumer", |consumer| {
        Some(consumer.num_ack_pending as f64)
    }),
    ("num_redelivered", "Number of redelivered messages from a consumer", |consumer| {
        Some(consumer.num_redelivered as f64)
    }),
    ("num_waiting", "Number of inflight fetch requests from a pull consumer", |consumer| {
        Some(consumer.num_waiting as f64)
    }),
    ("num_pending", "Number of pending messages from a consumer", |consumer| {
        Some(consumer.num_pending as f64)
    }),
    ("ack_floor_stream_seq", "Number of ack floor stream seq from a consumer", |consumer| {
        Some(consumer.ack_floor.stream_seq as f64)
    }),
    ("ack_floor_consumer_seq", "Number of ack floor consumer seq from a consumer", |consumer| {
        Some(consumer.ack_floor.consumer_seq as f64)
    }),
    // The exporter lacks these two. Only the leader of an ordered consumer has them.
    (
        "parallelism",
        "Most messages of an ordered consumer that could be in flight now; Myelin only",
        |consumer| Some(consumer.subjects_ack_pending.as_ref()?.parallelism? as f64),
    ),
    (
        "is_blocked",
        "1 if an ordered consumer holds back so many messages that new keys wait; Myelin only",
        |consumer| {
            let keys = consumer.subjects_ack_pending.as_ref()?;
            keys.parallelism.map(|_| f64::from(u8::from(keys.is_blocked)))
        },
    ),
];

const SOURCE: [Series<StreamSourceInfo>; 2] = [
    ("lag", "Messages not yet copied from the origin stream", |source| Some(source.lag as f64)),
    ("active_duration_ns", "Nanoseconds since the origin was last heard from; -1 for never", |source| {
        Some(source.active.0 as f64)
    }),
];

impl Detail {
    /// Reads the parameter.
    pub(crate) fn from_query(query: &Query<'_>) -> Result<Self, PageError> {
        match query.text("jetstream") {
            "" | "consumers" => Ok(Self::Consumers),
            "streams" => Ok(Self::Streams),
            "accounts" => Ok(Self::Accounts),
            other => Err(PageError::MetricsDetail(other.to_owned())),
        }
    }

    /// As much of it as the bounds allow.
    fn within_bounds(self, streams: i64, consumers: i64) -> Self {
        if streams > STREAMS_MAX {
            Self::Accounts
        } else if consumers > CONSUMERS_MAX {
            self.min(Self::Streams)
        } else {
            self
        }
    }
}

/// Everything about JetStream.
pub(super) fn show(text: &mut Exposition, reporter: &Reporter, wanted: Detail) {
    let engine = reporter.engine();
    let entries = engine.map(|engine| engine.directory().accounts()).unwrap_or_default();
    let streams: i64 = entries.iter().map(|entry| jsz::streams(entry)).sum();
    let consumers: i64 = entries.iter().map(|entry| jsz::consumers(entry)).sum();
    let detail = wanted.within_bounds(streams, consumers);
    let options = JszOptions {
        accounts: true,
        streams: detail >= Detail::Streams,
        consumer: detail >= Detail::Consumers,
        config: true,
        raft: engine.is_some_and(|engine| engine.config().clustered),
        limit: i64::MAX,
        ..JszOptions::default()
    };
    let page = jsz::jsz(reporter, &options);
    let health = engine
        .filter(|_| page.is_ok())
        .and_then(|engine| Health::gather(engine, options.streams, options.consumer));
    let silent = f64::from(u8::from(health.is_none()));
    health.into_iter().for_each(|health| health.show(text));
    if let Ok(page) = page {
        documents(text, reporter, &page);
    }
    if let Some(engine) = engine {
        super::headroom::show(text, engine);
        text.gauge(
            "myelin_jetstream_silent",
            "1 if a JetStream shard did not answer this scrape in time",
            silent,
        );
        text.gauge(
            "myelin_jetstream_unindexed_blocks",
            "Blocks that subject indexes lack because the volume is short of space",
            engine.unindexed_blocks() as f64,
        );
        text.gauge(
            "myelin_jetstream_unrecorded_durables_streams",
            "Streams whose last changes of durable consumers the catalogue has yet to record",
            engine.streams_with_unrecorded_durables() as f64,
        );
        own(text, engine, (detail, wanted));
        super::replication::show(text, engine);
        super::backup::show(text, engine);
    }
    let recovering = reporter.recovery().is_some_and(|progress| progress != Progress::Done);
    text.gauge(
        "myelin_jetstream_recovering",
        "1 while JetStream recovers its local data",
        f64::from(u8::from(recovering)),
    );
}

/// The series of the exporter.
fn documents(text: &mut Exposition, reporter: &Reporter, page: &Jsz) {
    let own_name = &reporter.bus.identity.name;
    let meta = page.meta.clone().unwrap_or_default();
    let base: Labels = vec![
        ("server_name", reporter.bus.identity.name.clone()),
        ("cluster", meta.name),
        ("domain", page.config.domain.clone()),
        ("meta_leader", meta.leader.clone()),
        ("is_meta_leader", (page.meta.is_none() || meta.leader == *own_name).to_string()),
    ];
    families(text, "jetstream_server", &SERVER, &[(base.clone(), page)]);
    let mut accounts = Vec::new();
    let (mut streams, mut consumers) = (Vec::new(), Vec::new());
    let (mut sources, mut mirrors) = (Vec::new(), Vec::new());
    for account in &page.account_details {
        // Names in JWTs are not unique, so queries group by the key.
        let of_account = with(
            &base,
            [("account", &*account.id), ("account_name", &account.name), ("account_id", &account.id)],
        );
        for stream in &account.streams {
            let leader = stream.cluster.as_ref().map_or(own_name, |cluster| &cluster.leader);
            let labels = with(
                &of_account,
                [
                    ("stream_name", &*stream.name),
                    ("stream_leader", leader),
                    ("is_stream_leader", &(leader == own_name).to_string()),
                ],
            );
            let labels = with(&labels, [("stream_raft_group", &*stream.raft_group)]);
            sources.extend(stream.sources.iter().map(|source| (origin(&labels, "source", source), source)));
            mirrors.extend(stream.mirror.iter().map(|mirror| (origin(&labels, "mirror", mirror), mirror)));
            consumers.extend(
                stream.consumers.iter().map(|consumer| (of_consumer(&labels, consumer, own_name), consumer)),
            );
            streams.push((labels, stream));
        }
        accounts.push((of_account, account));
    }
    families(text, "jetstream_account", &ACCOUNT, &accounts);
    families(text, "jetstream_stream", &STREAM, &streams);
    families(text, "jetstream_stream_source", &SOURCE, &sources);
    families(text, "jetstream_stream_mirror", &SOURCE, &mirrors);
    families(text, "jetstream_consumer", &CONSUMER, &consumers);
}

fn with<'a>(labels: &Labels, more: impl IntoIterator<Item = (&'static str, &'a str)>) -> Labels {
    let mut all = labels.clone();
    all.extend(more.into_iter().map(|(name, value)| (name, value.to_owned())));
    all
}

fn origin(labels: &Labels, kind: &str, source: &StreamSourceInfo) -> Labels {
    let external = source.external.as_ref();
    let api = external.map(|external| &*external.api).unwrap_or_default();
    let deliver = external.map(|external| &*external.deliver).unwrap_or_default();
    let names = if kind == "mirror" {
        ["mirror_name", "mirror_api", "mirror_deliver"]
    } else {
        ["source_name", "source_api", "source_deliver"]
    };
    with(labels, names.into_iter().zip([&*source.name, api, deliver]))
}

fn of_consumer(labels: &Labels, consumer: &ConsumerInfo, own_name: &str) -> Labels {
    let leader = consumer.cluster.as_ref().map(|cluster| cluster.leader.as_str());
    let description = consumer.config.as_ref().map(|config| &*config.description).unwrap_or_default();
    with(
        labels,
        [
            ("consumer_name", &*consumer.name),
            ("consumer_leader", leader.unwrap_or_default()),
            ("is_consumer_leader", &leader.is_none_or(|leader| leader == own_name).to_string()),
            ("consumer_desc", description),
        ],
    )
}

/// Each series with a sample for each row that has a value.
fn families<T>(text: &mut Exposition, prefix: &str, series: &[Series<T>], rows: &[(Labels, &T)]) {
    for (name, help, value) in series {
        let name = format!("{prefix}_{name}");
        let mut is_new = true;
        for (labels, row) in rows {
            let Some(value) = value(row) else { continue };
            if std::mem::take(&mut is_new) {
                text.family(&name, "gauge", help);
            }
            let labels: Vec<(&str, &str)> = labels.iter().map(|(name, value)| (*name, &**value)).collect();
            text.sample(&name, &labels, value);
        }
    }
}

/// Myelin's own metrics.
fn own(text: &mut Exposition, engine: &Engine, (detail, wanted): (Detail, Detail)) {
    text.gauge(
        "myelin_jetstream_aggregated",
        "1 if per-stream or per-consumer series are omitted because there are too many",
        f64::from(u8::from(detail < wanted)),
    );
    let (failed, damaged) = engine.health().counts();
    text.gauge(
        "myelin_jetstream_failed_streams",
        "Streams that reject writes after a storage error, or are quarantined",
        failed as f64,
    );
    text.gauge("myelin_jetstream_damaged_streams", "Streams with unreadable data", damaged as f64);
    let copies = engine.set_aside();
    let bytes: u64 = copies.iter().map(|copy| copy.bytes).sum();
    text.gauge(
        "myelin_jetstream_set_aside_copies",
        "Copies of streams that were set aside",
        copies.len() as f64,
    );
    text.gauge("myelin_jetstream_set_aside_bytes", "Size of the copies that were set aside", bytes as f64);
    text.counter(
        "myelin_jetstream_quarantines_total",
        "Times that a replica was quarantined after an internal error",
        engine.counters().quarantines.load(Relaxed) as f64,
    );
    log(text, engine);
    text.counter(
        "myelin_jetstream_api_dropped_total",
        "API requests dropped because the queue was full",
        engine.counters().dropped_requests.load(Relaxed) as f64,
    );
    shards(text, engine);
    text.family("myelin_jetstream_cache_bytes", "gauge", "Memory used by the block cache");
    for (part, bytes) in engine.cache().bytes_by_part() {
        text.sample("myelin_jetstream_cache_bytes", &[("part", part)], bytes as f64);
    }
    working_memory(text, engine);
    accounts(text, engine);
}

fn shards(text: &mut Exposition, engine: &Engine) {
    let waiting = engine.backlog();
    let shards: Vec<String> = (0..waiting.len()).map(|number| number.to_string()).collect();
    text.family("myelin_jetstream_inbox_messages", "gauge", "Client messages queued at a shard");
    for (shard, (messages, _)) in shards.iter().zip(&waiting) {
        text.sample("myelin_jetstream_inbox_messages", &[("shard", shard)], *messages as f64);
    }
    text.family("myelin_jetstream_inbox_bytes", "gauge", "Bytes of client messages queued at a shard");
    for (shard, (_, bytes)) in shards.iter().zip(&waiting) {
        text.sample("myelin_jetstream_inbox_bytes", &[("shard", shard)], *bytes as f64);
    }
    text.family(
        "myelin_jetstream_shard_busy_seconds_total",
        "counter",
        "Time that a shard has spent working",
    );
    for (shard, time) in shards.iter().zip(engine.shard_times()) {
        text.sample("myelin_jetstream_shard_busy_seconds_total", &[("shard", shard)], time.as_secs_f64());
    }
    text.counter(
        "myelin_jetstream_shard_moves_total",
        "Replicas that have moved to another shard",
        engine.counters().shard_moves.load(Relaxed) as f64,
    );
}

fn working_memory(text: &mut Exposition, engine: &Engine) {
    let memory = engine.working_memory();
    for (name, help, value) in [
        ("myelin_jetstream_working_memory_max_bytes", "Effective max_working_memory", memory.max),
        ("myelin_jetstream_waiting_bytes", "Working memory used outside of caches", memory.waiting),
        ("myelin_jetstream_waiting_pulls", "Waiting pull requests", memory.pull_requests),
        ("myelin_jetstream_waiting_acks", "Delivered messages that are not acknowledged", memory.ack_pending),
    ] {
        text.gauge(name, help, value as f64);
    }
    text.counter(
        "myelin_jetstream_pulls_refused_total",
        "Pull requests refused because working memory was used up",
        memory.refused as f64,
    );
    text.counter(
        "myelin_jetstream_deliveries_held_total",
        "Times that a consumer paused delivery because working memory was used up",
        memory.held as f64,
    );
}

fn log(text: &mut Exposition, engine: &Engine) {
    let stats = engine.wal_stats();
    let failed = stats.failure.get().is_some();
    text.gauge(
        "myelin_jetstream_log_failed",
        "1 if the WAL rejects writes after an error",
        f64::from(u8::from(failed)),
    );
    text.gauge("myelin_jetstream_log_bytes", "Size of the WAL", stats.held.load(Relaxed) as f64);
    let written = stats.bytes.load(Relaxed) as f64;
    text.counter(
        "myelin_jetstream_log_written_bytes_total",
        "Bytes of entries logged, including payloads that are only in blocks",
        written,
    );
    text.counter(
        "myelin_jetstream_log_referenced_bytes_total",
        "The part of the written bytes that the WAL only refers to, because it is in blocks",
        stats.bytes_in_blocks.load(Relaxed) as f64,
    );
    let counts: Vec<u64> = stats.histogram.iter().map(|count| count.load(Relaxed)).collect();
    let bounds: Vec<f64> = SYNC_BUCKETS.iter().map(|micros| *micros as f64 / 1e6).collect();
    text.histogram(
        "myelin_jetstream_log_sync_seconds",
        "Duration of WAL syncs",
        (&bounds, &counts),
        stats.sync_micros.load(Relaxed) as f64 / 1e6,
    );
    let slow = stats.slow.slow() as f64;
    text.counter("myelin_jetstream_slow_syncs_total", "WAL syncs that took more than a second", slow);
    let counters = engine.counters();
    text.counter(
        "myelin_jetstream_checkpoints_total",
        "Checkpoints of streams",
        counters.checkpoints.load(Relaxed) as f64,
    );
    text.counter(
        "myelin_jetstream_slow_checkpoints_total",
        "Checkpoints of streams that took more than a second",
        counters.slow_checkpoints.slow() as f64,
    );
}

fn accounts(text: &mut Exposition, engine: &Engine) {
    let entries = engine.directory().accounts();
    type Series = (&'static str, &'static str, &'static str, fn(&AccountEntry) -> f64);
    let series: [Series; 5] = [
        ("account_streams", "gauge", "Streams of an account", |entry| jsz::streams(entry) as f64),
        ("account_consumers", "gauge", "Consumers of an account", |entry| jsz::consumers(entry) as f64),
        ("api_requests_total", "counter", "Requests to the API of an account", |entry| {
            entry.api.total.load(Relaxed) as f64
        }),
        ("api_errors_total", "counter", "API requests that failed", |entry| {
            entry.api.errors.load(Relaxed) as f64
        }),
        ("api_inflight", "gauge", "API requests in progress", |entry| {
            entry.api.inflight.load(Relaxed) as f64
        }),
    ];
    for (name, kind, help, value) in series {
        let name = format!("myelin_jetstream_{name}");
        text.family(&name, kind, help);
        for entry in &entries {
            text.sample(&name, &[("account", &entry.name)], value(entry));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detail_is_less_where_there_is_too_much() {
        let all = Detail::Consumers;
        assert_eq!(all.within_bounds(STREAMS_MAX, CONSUMERS_MAX), Detail::Consumers);
        assert_eq!(all.within_bounds(STREAMS_MAX, CONSUMERS_MAX + 1), Detail::Streams);
        assert_eq!(all.within_bounds(STREAMS_MAX + 1, 0), Detail::Accounts);
        assert_eq!(Detail::Accounts.within_bounds(0, CONSUMERS_MAX + 1), Detail::Accounts);
    }

    #[test]
    fn the_parameter_has_three_values() {
        let read = |text| Detail::from_query(&Query::parse(text));
        assert_eq!(read("").unwrap(), Detail::Consumers);
        assert_eq!(read("jetstream=streams").unwrap(), Detail::Streams);
        assert_eq!(read("jetstream=accounts").unwrap(), Detail::Accounts);
        assert!(read("jetstream=everything").is_err());
    }

    #[test]
    fn series_without_a_value_have_no_family() {
        let mut text = Exposition::new("N1");
        let never = ConsumerInfo { name: "C".to_owned(), num_pending: 7, ..ConsumerInfo::default() };
        families(
            &mut text,
            "jetstream_consumer",
            &CONSUMER,
            &[(of_consumer(&Vec::new(), &never, "n1"), &never)],
        );
        let text = text.finish();
        let expected = "jetstream_consumer_num_pending{server_id=\"N1\",consumer_name=\"C\",consumer_leader=\"\",is_consumer_leader=\"true\",consumer_desc=\"\"} 7\n";
        assert!(text.contains(expected), "{text}");
        assert!(!text.contains("last_delivery_seconds"), "{text}");
    }
}
