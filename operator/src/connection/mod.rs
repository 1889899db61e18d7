//! Connections to NATS accounts for Streams, Accounts and autoscaler sources, and the JetStream API on top of them.

pub(crate) mod backup_servers;
pub mod dependency;
pub mod files;
pub mod jetstream;
pub mod outage;
pub mod problem;
pub mod resolver;
mod service_name;
