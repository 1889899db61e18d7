//! Tests that play one situation step by step on a [`testbed::Testbed`], in simulated time.

mod administration;
mod api_queues;
mod backups;
mod bad_disks;
mod durables;
mod fairness;
mod handover;
mod headroom;
mod health;
mod large_streams;
mod lost_history;
mod lost_majority;
mod memory;
mod meta;
mod minimum_version;
mod mirrors;
mod open_blocks;
mod opening;
mod ordering;
mod rebalancing;
mod replay;
mod replica_reads;
mod resources;
mod room;
mod schedules;
mod shard;
mod silent_stores;
mod starts;
mod timers;
mod transport;
mod wal_damage;
mod watchers;
mod wiped_majority;

use crate::testbed;
