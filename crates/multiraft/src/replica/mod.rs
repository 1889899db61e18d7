//! One replica of a group with several members, built on raft-rs.
//!
//! raft-rs decides votes, log matching, follower progress and the commit index. The replica drives its `Raft`
//! type directly and supplies the parts that `RawNode` cannot be configured for: seeded timers, flow control in
//! bytes, one append per follower and turn, and control over when committed entries are handed out.

mod adapter;
mod election;
mod follower;
mod leader;
mod persistence;
mod reconfigure;
mod replication;
mod state;

pub(crate) use state::{Options, Replica};
