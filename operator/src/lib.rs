//! The Kubernetes operator: watches `NatsCluster` objects and makes real what they say.
//!
//! A pass is observe, decide, apply, report. Decisions are pure functions over observed facts; everything that
//! changes the world goes through [`apply`]; long waits are states of the status, not sleeps.

pub mod autoscaler;
pub mod cluster;
pub mod connection;
pub mod context;
pub mod credentials;
pub mod digest;
pub mod error;
pub mod events;
pub mod external_metrics;
pub mod jetstream;
pub mod kubernetes;
pub mod listener;
pub mod live;
pub mod metrics;
pub mod nats;
pub mod objects;
pub mod settings;
pub mod sources;
pub mod telemetry;
pub mod undecodable;
pub mod uninstall;
pub mod x509;
