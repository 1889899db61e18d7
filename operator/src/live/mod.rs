//! The live state of a NatsCluster: its pods, PVCs and Secrets, and how to reach its servers.

pub mod jwts;
pub mod resources;
pub mod server;
