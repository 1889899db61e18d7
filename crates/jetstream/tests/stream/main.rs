//! The stream machine as its shell sees it: scripts with the full expected trace, a model of restarts, a measurement.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests")]

mod bounds;
mod changes;
mod consumers;
mod harness;
mod import;
mod inactivity;
mod model;
mod overhead;
mod replicated;
mod script;
mod speed;
mod steps;
mod transfer;
