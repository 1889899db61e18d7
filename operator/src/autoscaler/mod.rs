//! The NatsAutoscaler controller: polls the sources, computes the replicas and scales the target.
//!
//! A source that is unreadable, even in part, suspends scale-down. The decision is a pure function of the
//! readings and of a history that is restored from the status after a restart.

pub mod conflict;
pub mod controller;
pub mod decide;
pub mod idle;
pub mod listing;
pub mod memory;
pub mod plan;
pub mod pods;
pub mod reconcile;
pub mod report;
pub mod siblings;
#[cfg(test)]
mod simulation;
pub mod stale;
pub mod target;
