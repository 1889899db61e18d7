//! Both sides of a snapshot, which replaces the copy of a follower that is too far behind.

pub(super) mod catch_up;
pub(super) mod snapshot_source;
