//! The `jetstream` block, and what an account may use of it.

mod values;

use std::time::Duration;

pub(crate) use values::count;
pub use values::{Cipher, ExtensionHint, SyncMode};
use values::{
    account_count, account_size, account_switch, catch_up_bytes, cipher, cluster_id, default_max_consumers,
    election_timeout, extension_hint, positive_duration, positive_size, rebalance_interval, rebalance_rate,
    secret, size, strict, sync_mode, unique_tag, unsigned,
};

use super::Backup;
use crate::Secret;
use crate::declaration::options;
use crate::field::Field;

options! {
    /// The `jetstream` block. `store_dir` is [`crate::Options::store_dir`], since it may stand outside of it too.
    #[derive(Debug, Clone, PartialEq)]
    pub struct JetStream in JetStream {
        /// Enable JetStream.
        key ["enabled", "enable"], RESTART, ["boolean", "true"]
            => enabled: bool, read: Field::boolean, reported: "JetStream";
        /// Refuse requests with unknown fields.
        key ["strict"], RESTART, ["boolean", "true"]
            => strict: bool = true, read: strict, reported: "NoJetStreamStrict";
        /// Same as the top-level `store_dir`.
        key ["store_dir", "store", "storedir"], RESTART, ["directory", ""];
        /// Maximum total size of memory streams. A reload can only raise an explicit limit.
        key ["max_memory_store", "max_mem_store", "max_mem"], RESTART, ["size", "3/4 of the memory, less below 256MB"]
            => max_memory_store: Option<u64>,
               read: |field, report| size(field, "max_mem_store", report).map(unsigned),
               reported: "JetStreamMaxMemory";
        /// Maximum total size of file streams. A reload can only raise an explicit limit.
        key ["max_file_store", "max_file"], RESTART, ["size", "3/4 of the disk"]
            => max_file_store: Option<u64>,
               read: |field, report| size(field, "max_file_store", report).map(unsigned),
               reported: "JetStreamMaxStore";
        /// `always` syncs each message before its ack. With a duration, a power loss can lose that interval's
        /// messages, and the server logs a warning. Replicated streams always sync.
        key ["sync_interval", "sync"], RESTART, ["duration or `always`", "always"]
            => sync: SyncMode, read: sync_mode, reported: "SyncInterval";
        /// Domain; no `.`, `*` or `>`.
        key ["domain"], RESTART, ["string", ""]
            => domain: Option<String>, read: Field::optional_string, reported: "JetStreamDomain";
        /// Key for encryption at rest.
        key ["encryption_key", "key", "ek"], RESTART, ["string", ""]
            => encryption_key: Option<Secret>, read: secret, reported: "JetStreamKey";
        /// Previous encryption key, for key rotation.
        key ["prev_encryption_key", "prev_key", "prev_ek"], RESTART, ["string", ""]
            => previous_encryption_key: Option<Secret>, read: secret, reported: "JetStreamOldKey";
        /// Cipher for encryption at rest.
        key ["cipher"], RESTART, ["`chacha` or `aes`", "chacha"]
            => cipher: Cipher, read: cipher, reported: "JetStreamCipher";
        /// ID of the JetStream cluster that this server belongs to, as shown by `meta_cluster.cluster_id` in
        /// `/jsz`. When set, the server joins only that cluster and never founds a new one.
        key ["cluster_id"], HOT, ["16 hex digits", ""]
            => cluster_id: Option<u64>, read: cluster_id, reported: "JetStreamClusterID";
        /// Shortest time without a leader's heartbeat before a follower starts an election. A server is offline
        /// after 1.5 times this much silence, and an API request waits 2.5 times as long for a leader. These
        /// timeouts also grow by themselves on slow links. Set the same value on all servers.
        key ["election_timeout"], HOT, ["duration, 1s to 1m", "1s"]
            => election_timeout: Option<Duration>, read: election_timeout, reported: "JetStreamElectionTimeout";
        /// Tag prefix, such as `az:`, whose value must differ between replicas.
        key ["unique_tag"], RESTART, ["string", ""]
            => unique_tag: Option<String>, read: unique_tag, reported: "JetStreamUniqueTag";
        /// Move replicas and leaders until the servers of the cluster are even. Takes effect once all of them
        /// have it.
        key ["rebalance"], HOT, ["boolean or map", "false"]
            => rebalance: Option<Rebalance>, reported: "JetStreamRebalance";
        /// Back up file streams continuously to S3-compatible storage. Set the same values on all servers. A
        /// reload reads its files again.
        key ["backup"], HOT, ["map", ""]
            => backup: Option<Backup>, reported: "JetStreamBackup";
        /// Threads that run streams. At most 16 are used, and at most one per 128 MiB of memory. A Myelin extension.
        key ["shards"], RESTART, ["integer", "one per core"]
            => shards: Option<u32>, read: count;
        /// Maximum bytes in flight to replicas that are catching up.
        key ["max_outstanding_catchup"], RESTART, ["size", "1/32 of the memory, at most 64MB"]
            => max_outstanding_catchup: Option<u64>, read: catch_up_bytes, reported: "JetStreamMaxCatchup";
        /// Maximum bytes of queued publishes per shard.
        key ["max_buffered_size"], RESTART, ["size", "1/8 of the memory, which the shards share; at most half of that and 128MB each"]
            => max_buffered_bytes: Option<u64>, read: positive_size, reported: "StreamMaxBufferedSize";
        /// Maximum queued publishes per shard.
        key ["max_buffered_msgs"], RESTART, ["integer", "100000, or 50000 times the shards if that is more"]
            => max_buffered_messages: Option<u32>, read: count, reported: "StreamMaxBufferedMsgs";
        /// Memory for block caches, message ids, waiting pulls, open atomic batches and pending acks. At the
        /// limit, caches shrink, consumers deliver only as acks arrive, and new pulls are rejected. Each
        /// consumer keeps 16 pulls and 128 messages.
        key ["max_working_memory"], HOT, ["size", "1/8 of the memory, at most 1GB"]
            => max_working_memory: Option<u64>, read: positive_size, reported: "JetStreamMaxWorkingMemory";
        /// Maximum queued API requests.
        key ["request_queue_limit"], RESTART, ["integer", "10000"]
            => request_queue_limit: u32 = 10_000, read: count, reported: "JetStreamRequestQueueLimit";
        /// Maximum queued info requests.
        key ["info_queue_limit"], RESTART, ["integer", "as `request_queue_limit`"]
            => info_queue_limit: u32 = 10_000, reported: "JetStreamInfoQueueLimit";
        /// Limits of streams and consumers, checked on create and update.
        key ["limits"], HOT, ["map", ""]
            => limits: JetStreamLimits, reported: "JetStreamLimits";
        /// Whether a leafnode that shares the hub's system account and domain joins the hub's JetStream
        /// cluster.
        optional ["extension_hint"], RESTART, ["`will_extend` or `no_extend`", ""]
            => extension_hint: Option<ExtensionHint>, read: extension_hint, reported: "JetStreamExtHint";
        /// Tunes the storage engine of nats-server. Ignored with a warning.
        key ["meta_compact"], HOT, ["integer", ""];
        /// Tunes the storage engine of nats-server. Ignored with a warning.
        key ["meta_compact_size"], HOT, ["size", ""];
        /// Tunes the storage engine of nats-server. Ignored with a warning.
        key ["meta_compact_sync"], HOT, ["boolean", ""];
        /// Tunes the storage engine of nats-server. Ignored with a warning.
        key ["max_concurrent_io"], HOT, ["integer", ""];
    }
}

options! {
    /// `rebalance` of the block. Its rate is never zero.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct Rebalance in JetStreamRebalance {
        /// Enable rebalancing.
        key ["enabled"], BLOCK, ["boolean", "true"];
        /// Report the pending moves, but start none. A move in progress finishes.
        key ["paused"], BLOCK, ["boolean", "false"]
            => is_paused: bool, read: Field::boolean;
        /// Shortest pause between two moves.
        key ["interval"], BLOCK, ["duration, 100ms to 1h", "1s"]
            => interval: Duration = Duration::from_secs(1), read: rebalance_interval;
        /// Average bytes copied per second. The pause after a move is extended to stay below it.
        key ["max_rate"], BLOCK, ["size", "32MB"]
            => rate_max: u64 = 32 << 20, read: rebalance_rate;
    }
}

options! {
    /// `limits` of the block; `None` is no limit.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct JetStreamLimits in JetStreamLimits {
        /// Maximum batch size of a pull request; 0 is unlimited.
        key ["max_request_batch"], BLOCK, ["integer", "0"]
            => max_request_batch: Option<u32>, read: count;
        /// Maximum unacknowledged messages per consumer; 0 is unlimited.
        key ["max_ack_pending"], BLOCK, ["integer", "0"]
            => max_ack_pending: Option<u32>, read: count;
        /// Maximum replicated streams per server; 0 is unlimited.
        key ["max_ha_assets"], BLOCK, ["integer", "0"]
            => max_ha_assets: Option<u32>, read: count;
        /// Default `max_consumers` of a stream; negative is unlimited.
        key ["default_max_consumers"], BLOCK, ["integer", "1000"]
            => default_max_consumers: Option<u32> = Some(1000), read: default_max_consumers;
        /// Longest duplicate window of a stream; 0 is unlimited.
        key ["duplicate_window"], BLOCK, ["duration", "0"]
            => duplicate_window: Option<Duration>, read: positive_duration;
        /// Limits of atomic batches.
        key ["batch"], BLOCK, ["map", ""]
            => batch: BatchLimits;
    }
}

options! {
    /// Limits of atomic batches; `None` is the default of JetStream.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct BatchLimits in JetStreamBatch {
        /// Maximum open batches per stream.
        key ["max_inflight_per_stream"], BLOCK, ["integer", "50"]
            => max_inflight_per_stream: Option<u32>, read: count;
        /// Maximum open batches per server.
        key ["max_inflight_total"], BLOCK, ["integer", "1000"]
            => max_inflight_total: Option<u32>, read: count;
        /// Maximum messages per batch.
        key ["max_msgs"], BLOCK, ["integer", "1000"]
            => max_messages: Option<u32>, read: count;
        /// Idle time after which a batch is abandoned.
        key ["timeout"], BLOCK, ["duration", "10s"]
            => timeout: Option<Duration>, read: positive_duration;
    }
}

options! {
    /// `jetstream` of an account; `None` is unlimited.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct JetStreamAccountLimits in AccountJetStream {
        /// Maximum total size of memory streams; -1 is unlimited.
        key ["max_memory", "max_mem", "mem", "memory"], BLOCK, ["size", "-1"]
            => max_memory: Option<u64>, read: account_size;
        /// Maximum total size of file streams.
        key ["max_store", "max_file", "max_disk", "store", "disk"], BLOCK, ["size", "-1"]
            => max_store: Option<u64>, read: account_size;
        /// Maximum number of streams.
        key ["max_streams", "streams"], BLOCK, ["integer", "-1"]
            => max_streams: Option<u32>, read: account_count;
        /// Maximum consumers per stream.
        key ["max_consumers", "consumers"], BLOCK, ["integer", "-1"]
            => max_consumers: Option<u32>, read: account_count;
        /// Maximum unacknowledged messages per consumer.
        key ["max_ack_pending"], BLOCK, ["integer", "-1"]
            => max_ack_pending: Option<u32>, read: account_count;
        /// Maximum size of one memory stream.
        key ["memory_max_stream_bytes", "mem_max_stream_bytes"], BLOCK, ["size", "-1"]
            => memory_max_stream_bytes: Option<u64>, read: account_size;
        /// Maximum size of one file stream.
        key ["disk_max_stream_bytes", "store_max_stream_bytes"], BLOCK, ["size", "-1"]
            => disk_max_stream_bytes: Option<u64>, read: account_size;
        /// Require `max_bytes` on every stream.
        key ["max_bytes_required", "max_stream_bytes", "max_bytes"], BLOCK, ["boolean", "false"]
            => max_bytes_required: bool, read: account_switch;
        /// `owner` is ignored with a warning: replication does not use an account.
        key ["cluster_traffic"], BLOCK, ["`system` or `owner`", "system"];
    }
}
