//! Tests that play one situation step by step on a [`testbed::Testbed`], in simulated time.

mod handover;
mod lost_history;
mod meta;
mod resources;
mod shard;
mod transport;

use crate::testbed;
