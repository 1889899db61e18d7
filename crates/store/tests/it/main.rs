//! Tests of the WAL and the stream stores.

mod file_common;
mod file_compaction;
mod file_cost;
mod file_crash;
mod file_damage;
mod file_replica;
mod file_write_ahead;
mod model;
mod wal;
