//! Deterministic simulation of JetStream. One to nine servers run the production engine in one thread, on
//! simulated disks, clocks and routes. A seed decides every delay, request and fault.
//!
//! | Module | Job |
//! |---|---|
//! | `cluster` | implements the engine's `Host` and schedules its machines |
//! | `workload` | sends client requests, as subjects and JSON |
//! | `history` | records the answers and checks them against each other and against the replicas |
//! | `run` | generates, plays and shrinks scripts of requests, faults and audits |
//! | `marks` | records the rare branches that the engine takes |
//! | `testbed` | a cluster with production settings, and a client that follows a script |
//! | `drill` | puts the testbed through one kind of trouble, and bounds the time and traffic that it takes |
//! | [`cost`] | counts the work and memory of each operation at a small and a large size |
//! | `scripted` | tests that play one fixed situation on the testbed |
//! | `plant` | breaks the host or the disk on purpose, to show that each [`Rule`] can fail |

mod cluster;
pub mod cost;
mod drill;
mod history;
mod marks;
mod message;
mod plant;
mod random;
mod rule;
mod run;
#[cfg(test)]
mod scripted;
mod testbed;
mod time;
mod workload;

pub use drill::Drill;
pub use marks::{Mark, start_log};
pub use plant::Plant;
pub use rule::{Rule, Violation};
pub use run::{Outcome, SERVER_COUNTS, Scenario, Script};
