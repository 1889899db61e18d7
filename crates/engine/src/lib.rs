//! One server's JetStream, without sockets, threads or clocks. The broker and the simulator both run it.
//!
//! The driver implements [`Host`], calls [`Engine::open`], and then runs:
//!
//! - the [`WalWriter`], with the batches passed to [`Host::write_wal`];
//! - the jobs passed to [`Host::spawn`];
//! - every [`Machine`]: the shards, which own the stream replicas; the meta machine, which owns the
//!   catalogue and tracks the other servers; the API machine, which routes and parses requests; the backup
//!   machine; and, in a cluster, the link driver, which paces the traffic to other servers.
//!
//! Machines exchange work through mailboxes, so they can run on one thread each or all on the same one.
//! `docs/replication.md` describes the cluster protocol.

mod base;
mod catalogue;
mod directory;
mod handle;
mod machines;
mod peer;
mod planning;
mod runtime;
mod storage;

pub use base::health::{Fault, Health, Progress, Report};
pub use base::host::{
    Extension, Gateway, GatewayState, Handler, Host, InterestObserver, InterestWatch, Job, Lane, Machine,
    Now, Preview, PreviewReply, Publisher, RoutedPeer, Routes, Subscription, Wait, Waker, Watchers,
};
pub use base::memory::waiting_max;
pub use base::message::{Message, Outbound};
pub use base::settings::{
    AccountSettings, BackupSettings, Config, ELECTION_TIMEOUT_DEFAULT, HOME_SHARDS, RebalanceSettings,
    Settings, SyncPolicy,
};
pub use base::slow::SlowWatch;
pub use base::wal_batch::{Batch, SYNC_BUCKETS, WalStats};
pub use directory::{AccountEntry, ApiCounters, ConsumerEntry, Directory, StreamEntry};
pub use handle::{Engine, MachineBuilder, Opened};
pub use machines::api::Operation as ApiOperation;
pub use machines::backups::LAST_BACKUP_MAX;
pub use machines::wal_writer::WalWriter;
pub use peer::cluster::{
    ClusterView, GroupStatus, ServerView, consumer_group_name, peer_id, stream_group_name,
};
pub use peer::tunnel;
pub use protocol::peer::HOLD_PREFIX;
pub use runtime::counters::Counters;
pub use runtime::input::ShardView;
pub use storage::recovery::StartError;
pub use storage::set_aside::{SetAside, SetAsideCopy, SetAsideError};
