//! Tests of a stream through the driver's interface: scripts with expected traces, random models and single
//! cases.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests")]

mod bounds;
mod changes;
mod consumers;
mod displaced;
mod harness;
mod headroom;
mod import;
mod inactivity;
mod job_histories;
mod job_requests;
mod key_rules;
mod letter_window;
mod model;
mod overhead;
mod replicated;
mod retention;
mod schedules;
mod script;
mod steps;
mod tenants;
mod transfer;
mod watchers;
mod workers;
