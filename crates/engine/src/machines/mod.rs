//! The state machines that the driver runs. They exchange work only through mailboxes.

pub(crate) mod api;
pub(crate) mod backups;
pub(crate) mod link_driver;
pub(crate) mod meta;
pub(crate) mod shard;
pub(crate) mod wal_writer;
