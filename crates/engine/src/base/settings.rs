//! The engine's configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use backup::{Bucket, Keys};
use jetstream::ClusterVersion;
use jetstream::limits::{AccountLimits, ServerLimits};
use serde::{Deserialize, Serialize};
use store::disk::Disk;
use store::disk::reserve::ReserveDisk;
use store::wal;

/// The default and lowest value of [`Settings::election_timeout`].
pub const ELECTION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

/// When the WAL is synced. Replicated groups always sync before they acknowledge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncPolicy {
    /// Before anything is acknowledged.
    BeforeAck,
    /// At this interval. A power loss may lose what was acknowledged since the last sync.
    Every(Duration),
}

/// Configuration that is fixed while the engine runs.
#[derive(Clone)]
pub struct Config {
    /// The server's name.
    pub server_name: String,
    /// The server's id.
    pub server_id: String,
    /// The nats-server version shown in stream and consumer metadata.
    pub version: &'static str,
    /// The JetStream domain.
    pub domain: Option<String>,
    /// Whether the server can have JetStream peers.
    pub clustered: bool,
    /// Whether gateways or leafnodes are configured, so that other clusters may join.
    pub is_linked: bool,
    /// Name of the system account.
    pub system_account: Option<String>,
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The space reserve that `disk` draws on. Without one, the free space is not watched.
    pub reserve: Option<ReserveDisk>,
    /// The store directory.
    pub dir: PathBuf,
    /// WAL options. Their keyring encrypts all other files too.
    pub wal: wal::Options,
    /// When the WAL is synced.
    pub sync: SyncPolicy,
    /// `sync_interval` as shown in stream metadata.
    pub sync_interval_text: Option<String>,
    /// Number of shards.
    pub shards: usize,
    /// Client messages that may wait for one shard.
    pub buffered_messages_max: usize,
    /// Bytes of those messages.
    pub buffered_bytes_max: usize,
    /// The same for all shards together. A shard can always use an equal part of it.
    pub buffered_bytes_total: usize,
    /// Bytes that a shard may have unsynced, or uncommitted, before it holds clients back.
    pub inflight_bytes_max: u64,
    /// The same for the [`HOME_SHARDS`], if it is more.
    pub home_inflight_bytes_max: u64,
    /// A shard drops the appends of other servers while its backlog exceeds both this and twice
    /// `inflight_bytes_max`. Their leaders repeat them.
    pub append_backlog_bytes: u64,
    /// WAL bytes of one stream after which it takes a checkpoint.
    pub checkpoint_bytes: u64,
    /// Size at which a stream's block file is closed.
    pub block_bytes: u32,
    /// A limit for the buffers, and one for the indexes, of all open blocks, if it is below their share of the working memory.
    pub open_bytes_max: u64,
    /// A commit logs stubs for a stream whose messages in it have this size. The sync of their block costs about as
    /// much as writing them to the WAL too.
    pub busy_bytes: usize,
    /// API requests that may wait.
    pub requests_max: usize,
    /// If no further stream recovers within this time, a starting server serves the streams that are open.
    pub recovery_patience: Duration,
    /// The highest cluster version that the server offers. The simulator lowers it to act as an earlier release.
    pub supported_version: ClusterVersion,
}

/// The shards on which streams start. With one, a stream that is blocked would hold up all others until they have moved.
pub const HOME_SHARDS: usize = 2;

impl Config {
    /// The bytes that a shard may have in flight.
    pub(crate) fn inflight_bytes(&self, shard: usize) -> u64 {
        self.inflight_bytes_max.max(if shard < HOME_SHARDS { self.home_inflight_bytes_max } else { 0 })
    }

    /// Defaults for a standalone server with one shard.
    pub fn new(server_name: &str, disk: Arc<dyn Disk>, dir: PathBuf, wal: wal::Options) -> Self {
        Self {
            server_name: server_name.to_owned(),
            server_id: server_name.to_owned(),
            version: "",
            domain: None,
            clustered: false,
            is_linked: false,
            system_account: None,
            disk,
            reserve: None,
            dir,
            wal,
            sync: SyncPolicy::BeforeAck,
            sync_interval_text: None,
            shards: 1,
            buffered_messages_max: 100_000,
            buffered_bytes_max: 128 << 20,
            buffered_bytes_total: usize::MAX,
            inflight_bytes_max: 64 << 20,
            home_inflight_bytes_max: 0,
            append_backlog_bytes: 8 << 20,
            checkpoint_bytes: 32 << 20,
            block_bytes: store::stream::BLOCK_BYTES_DEFAULT,
            open_bytes_max: u64::MAX,
            busy_bytes: store::stream::BUSY_BYTES_DEFAULT,
            requests_max: 10_000,
            recovery_patience: Duration::from_secs(2),
            supported_version: ClusterVersion::LATEST,
        }
    }
}

/// Configuration that a reload can change.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Server-wide limits.
    pub limits: ServerLimits,
    /// All configured accounts.
    pub accounts: Vec<AccountSettings>,
    /// Whether further accounts arrive through [`crate::Engine::change_accounts`]. Requests of an unknown
    /// account then wait for it.
    pub resolves_accounts: bool,
    /// Accounts that a leafnode remote binds to a hub whose domain this server may extend. If they have no
    /// JetStream here, the hub's account answers their requests.
    pub hub_accounts: Vec<String>,
    /// Whether unknown fields in requests are errors.
    pub strict: bool,
    /// `max_working_memory`.
    pub working_memory: u64,
    /// The server's placement tags.
    pub tags: Vec<String>,
    /// Tag prefix whose values must differ between the replicas of a stream.
    pub unique_tag: Option<String>,
    /// Where each server runs, as `zone/host` or `host`, by its name.
    pub locations: BTreeMap<String, String>,
    /// Replicated streams that placement gives to one server.
    pub ha_assets_max: Option<u32>,
    /// Unacknowledged snapshot bytes that this server sends.
    pub catchup_bytes_max: u64,
    /// The only cluster that this server may belong to. It then never founds one.
    pub cluster_id: Option<u64>,
    /// The store ends with the server's pod or machine, so a cluster does not wait for it to return.
    pub is_ephemeral: bool,
    /// The shortest election timeout. The other timeouts between servers grow with it.
    pub election_timeout: Duration,
    /// How long this server runs before it agrees to finalize an upgrade. With `None`, only a request finalizes.
    pub finalize_upgrade_after: Option<Duration>,
    /// Automatic rebalancing, if it is enabled.
    pub rebalance: Option<RebalanceSettings>,
    /// Continuous backup, if it is enabled. Another pointer interrupts all uploads and restores, so a reload keeps this
    /// one unless something in it has changed.
    pub backup: Option<Arc<BackupSettings>>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            limits: ServerLimits::default(),
            accounts: Vec::new(),
            resolves_accounts: false,
            hub_accounts: Vec::new(),
            strict: true,
            working_memory: 256 << 20,
            tags: Vec::new(),
            unique_tag: None,
            locations: BTreeMap::new(),
            ha_assets_max: None,
            catchup_bytes_max: 64 << 20,
            cluster_id: None,
            is_ephemeral: false,
            election_timeout: ELECTION_TIMEOUT_DEFAULT,
            finalize_upgrade_after: None,
            rebalance: None,
            backup: None,
        }
    }
}

/// The pace of automatic rebalancing. A cluster follows the slowest settings among its servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebalanceSettings {
    /// No move starts.
    pub is_paused: bool,
    /// The shortest pause between two moves.
    pub interval: Duration,
    /// Average bytes copied per second.
    pub rate_max: u64,
}

/// Continuous backup to object storage.
#[derive(Debug)]
pub struct BackupSettings {
    /// The destination.
    pub bucket: Arc<dyn Bucket>,
    /// The encryption keys.
    pub keys: Arc<Keys>,
    /// The time between two restore points of a changing stream.
    pub interval: Duration,
    /// How long restore points are kept.
    pub retention: Duration,
    /// Patterns for `account/stream`, in which `*` matches any text.
    pub exclude: Vec<String>,
    /// The size at which a segment is closed, before compression.
    pub segment_bytes: u64,
}

impl BackupSettings {
    /// The default of [`Self::segment_bytes`].
    pub const SEGMENT_BYTES: u64 = 8 << 20;

    pub(crate) fn excludes(&self, account: &str, stream: &str) -> bool {
        self.exclude.iter().any(|pattern| matches_glob(pattern, &format!("{account}/{stream}")))
    }
}

fn matches_glob(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text.strip_prefix(start).and_then(|text| text.strip_suffix(end));
    inner
        .and_then(|inner| middle.split('*').try_fold(inner, |text, part| Some(text.split_once(part)?.1)))
        .is_some()
}

/// JetStream settings of one account.
#[derive(Debug, Clone)]
pub struct AccountSettings {
    /// The account's name.
    pub name: String,
    /// Its limits, or `None` if JetStream is disabled for it.
    pub limits: Option<AccountLimits>,
    /// Without JetStream, its requests get no error either: it imports the API from another account, or the server
    /// has refused its limits.
    pub is_silent: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_matches_any_text_and_nothing_else_is_special() {
        let patterns = ["APP/cache-1", "APP/cache-*", "*/cache-1", "*", "A*/*c*-*1", "APP/cache-1*"];
        assert!(patterns.iter().all(|pattern| matches_glob(pattern, "APP/cache-1")));
        let patterns = ["APP/cache", "APP/cache-?", "app/*", "APP/cache-*-1", "*/*1*1", ""];
        assert!(!patterns.iter().any(|pattern| matches_glob(pattern, "APP/cache-1")));
    }
}
