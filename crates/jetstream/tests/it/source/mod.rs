//! Tests of mirrors and sources, over a simulated network.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests")]

mod cases;
mod edits;
mod link;
mod model;
mod network;
mod rollbacks;
mod slow_link;
