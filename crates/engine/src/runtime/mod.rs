//! The state that all machines share, and the paths on which input reaches them.

pub(crate) mod accounts;
pub(crate) mod advisory;
pub(crate) mod cluster_state;
pub(crate) mod counters;
pub(crate) mod frames;
pub(crate) mod handlers;
pub(crate) mod input;
pub(crate) mod kept_copies;
pub(crate) mod mailboxes;
pub(crate) mod raft_network;
pub(crate) mod relayed_answer;
pub(crate) mod reply_audit;
pub(crate) mod reservations;
pub(crate) mod shards;
pub(crate) mod shared;
pub(crate) mod timeouts;
pub(crate) mod transport;
