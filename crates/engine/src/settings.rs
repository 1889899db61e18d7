//! The engine's configuration.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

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
    /// Bytes that a shard may have unsynced, or uncommitted, before it holds clients back.
    pub inflight_bytes_max: u64,
    /// A shard drops the appends of other servers while its backlog exceeds both this and twice
    /// `inflight_bytes_max`. Their leaders repeat them.
    pub append_backlog_bytes: u64,
    /// WAL bytes of one stream after which it takes a checkpoint.
    pub checkpoint_bytes: u64,
    /// Size at which a stream's block file is closed.
    pub block_bytes: u32,
    /// Payloads from this size on can be written once, to their block, instead of to the WAL too.
    pub large_message_bytes: usize,
    /// API requests that may wait.
    pub requests_max: usize,
}

impl Config {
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
            inflight_bytes_max: 64 << 20,
            append_backlog_bytes: 8 << 20,
            checkpoint_bytes: 32 << 20,
            block_bytes: store::stream::BLOCK_BYTES_DEFAULT,
            large_message_bytes: store::stream::LARGE_MESSAGE_BYTES_DEFAULT,
            requests_max: 10_000,
        }
    }

    /// A commit logs stubs for a stream that has this many bytes of large payloads in it. The sync of its block costs
    /// about as much as writing them again.
    pub(crate) fn stub_bytes_min(&self) -> usize {
        64 * self.large_message_bytes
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
    /// Replicated streams that placement gives to one server.
    pub ha_assets_max: Option<u32>,
    /// Unacknowledged snapshot bytes that this server sends.
    pub catchup_bytes_max: u64,
    /// The only cluster that this server may belong to. It then never founds one.
    pub cluster_id: Option<u64>,
    /// The shortest election timeout. The other timeouts between servers grow with it.
    pub election_timeout: Duration,
    /// Automatic rebalancing, if it is enabled.
    pub rebalance: Option<RebalanceSettings>,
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
            ha_assets_max: None,
            catchup_bytes_max: 64 << 20,
            cluster_id: None,
            election_timeout: ELECTION_TIMEOUT_DEFAULT,
            rebalance: None,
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
