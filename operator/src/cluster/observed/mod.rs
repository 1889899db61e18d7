//! Everything that a reconcile knows about a cluster.

pub mod health;
pub mod rejection;
pub mod remote;
