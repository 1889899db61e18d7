//! The shard's background jobs on its replicas.

pub(super) mod maintenance;
pub(super) mod open_blocks;
pub(super) mod reports;
mod scrub;
pub(super) mod space;
pub(super) mod tasks;
