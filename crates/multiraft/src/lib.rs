//! Many Raft groups as one state machine, without clock, sockets or files.
//!
//! A [`Node`] holds the local replicas of one shard. Its owner works in turns: it reports events
//! ([`Node::step`], [`Node::propose`], [`Node::persisted`], [`Node::tick`]) and then calls [`Node::poll`] until
//! no [`Output`] is left. Election timeouts are drawn from [`NodeConfig::seed`], so runs are repeatable.
//!
//! # Guarantees
//!
//! - A committed entry is durable on a majority of the voters, and on the replica that hands it out.
//! - `Committed` hands out each index once and in order, after [`Start::applied`] or a restored snapshot.
//! - [`Role::Leader`] is reported only after all entries of earlier terms have been handed out.
//! - A follower may learn of a commit a tick later than its leader. Membership changes and a new leader's first entry
//!   are announced at once, as are entries for which the owner calls [`Node::announce_commit`].
//! - Messages may be lost, repeated, delayed and reordered.
//!
//! # Membership
//!
//! The owner declares the desired members with [`Node::set_target`]. The leader adds new replicas as learners,
//! waits until they have caught up, and swaps the voters by joint consensus. If it is not among the new voters,
//! it transfers the leadership during the joint phase.
//!
//! # Snapshots
//!
//! Snapshot data never passes through this crate. On [`Output::NeedSnapshot`] the owner calls [`Node::hold`],
//! copies the leader's state and its [`Node::snapshot_meta`], stores both atomically, and calls
//! [`Node::restore`]. If a crash leaves a log that does not contain the snapshot's position, the owner resets the
//! log to that position before it starts the group again.
//!
//! # Slow links
//!
//! A leader asks the owner's [`Network`] before each append, so that the groups share a link and its queue stays
//! bounded. Heartbeats, votes and responses are never held back. The network also reports slow servers, whose
//! groups get longer timeouts. A replica doubles its election timeout after repeated failed elections, and does not
//! count the time in which its own disk holds back a vote.
//!
//! # Hibernation
//!
//! A leader that was unused for an election timeout, and whose reachable followers are up to date, tells them to
//! hibernate. The group then needs no ticks and sends nothing. The owner watches the other servers instead, and
//! calls [`Node::peer_down`], [`Node::peer_up`] and [`Node::wake_followers_of`]. A follower that restarted or
//! missed the order asks the leader for a heartbeat. Safety does not depend on any of these reports.

mod config;
mod decode;
mod group;
mod log;
mod membership;
mod message;
mod network;
mod node;
mod outbox;
mod output;
mod ready;
mod replica;
mod solo;
mod start;
#[cfg(test)]
mod tests;
mod types;

pub use config::{Limits, NodeConfig};
pub use decode::DecodeError;
pub use membership::{MEMBERS_MAX, Membership, SnapshotMeta};
pub use message::{Append, separate_appends, split_batch, without_appends};
pub use network::{Network, SlowPeer};
pub use node::{Detached, Node};
pub use output::{Output, Progress, ProposeError, Role, Status, Ticket};
pub use start::{Start, StartError};
pub use types::{Entry, GroupId, HardState, NodeId, PeerId, Position};
