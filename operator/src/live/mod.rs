//! The live state of a NatsCluster: its pods, PVCs and Secrets, and how to reach its servers.

pub mod access;
pub mod jwts;
pub mod nodes;
pub mod pvc;
pub mod resources;
pub mod server;
