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

mod accounts;
mod advisory;
mod api;
mod api_totals;
mod backup_status;
mod backups;
mod catalogue;
mod clock;
mod cluster;
mod dead_letter_cycles;
mod directory;
mod disk_state;
mod draft;
mod flow_control;
mod frame;
mod handle;
mod handlers;
mod health;
mod host;
mod identity;
mod input;
mod link;
mod link_driver;
mod mailbox;
mod memory;
mod message;
mod meta;
mod placement;
mod raft_log;
mod raft_network;
mod rebalancing;
mod recovery;
mod relayed_answer;
mod request;
mod settings;
mod shard;
mod shard_load;
mod shards;
mod shared;
mod slow;
mod storage;
mod stream_files;
mod stub;
mod timeouts;
pub mod tunnel;
mod validate;
mod wal_batch;
mod wal_writer;

pub use cluster::{ClusterView, GroupStatus, ServerView, consumer_group_name, peer_id, stream_group_name};
pub use directory::{AccountEntry, ApiCounters, ConsumerEntry, Directory, StreamEntry};
pub use handle::{Engine, MachineBuilder, Opened};
pub use health::{Fault, Health, Progress, Report};
pub use host::{
    Extension, Gateway, GatewayState, Handler, Host, InterestObserver, Job, Lane, Machine, Now, Preview,
    PreviewReply, Publisher, RoutedPeer, Routes, Subscription, Wait, Waker, Watchers,
};
pub use input::ShardView;
pub use memory::waiting_max;
pub use message::{Message, Outbound};
pub use recovery::StartError;
pub use settings::{
    AccountSettings, BackupSettings, Config, ELECTION_TIMEOUT_DEFAULT, RebalanceSettings, Settings,
    SyncPolicy,
};
pub use shared::Counters;
pub use slow::SlowWatch;
pub use wal_batch::{Batch, SYNC_BUCKETS, WalStats};
pub use wal_writer::WalWriter;
