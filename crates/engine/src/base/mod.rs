//! The interface to the driver, the settings, and small types that depend on nothing else in the engine.

pub(crate) mod backup_status;
pub(crate) mod clock;
pub(crate) mod cold_reads;
pub(crate) mod disk_state;
pub(crate) mod health;
pub(crate) mod host;
pub(crate) mod mailbox;
pub(crate) mod memory;
pub(crate) mod message;
pub(crate) mod queue_pool;
pub(crate) mod reply;
pub(crate) mod room;
pub(crate) mod settings;
pub(crate) mod shard_load;
pub(crate) mod slow;
pub(crate) mod wal_batch;
