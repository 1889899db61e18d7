//! The Kubernetes operator: controllers for NatsClusters, JetStream resources, backups and autoscalers.
//!
//! A reconcile observes, plans in pure functions, applies the plan and reports. It never sleeps: a wait is recorded in
//! the status and ends with a requeue. `docs/architecture.md` describes the layers.

mod attempt;
pub mod autoscaler;
pub mod backup;
pub mod cluster;
pub mod config_history;
pub mod connection;
pub mod context;
pub mod convert;
pub mod credentials;
pub mod digest;
pub mod error;
pub mod events;
pub mod external_metrics;
pub mod jetstream;
pub mod kubernetes;
pub mod lag;
pub mod listener;
pub mod live;
pub mod metrics;
pub mod nats;
pub mod objects;
pub mod owners;
pub mod restore;
pub mod retained;
pub mod settings;
pub mod sources;
pub mod status_value;
pub mod telemetry;
pub mod undecodable;
pub mod uninstall;
pub mod x509;
