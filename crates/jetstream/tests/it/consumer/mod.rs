//! Tests of the consumer machine over a memory store: scripts, a model, and the agreement of replicas.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod cases;
mod fairness;
mod filter_edits;
mod handover;
mod harness;
mod model;
mod queue;
mod replicas;
mod script;
mod start;
