//! The controller of `NatsCluster`: observe, decide, apply, report.

pub mod conditions;
pub mod config;
pub mod controller;
pub mod deletion;
pub mod links;
pub mod membership;
pub mod observed;
pub mod pass;
pub mod pki;
pub mod reconcile;
pub mod rollout;
pub mod status;
pub mod storage;
pub mod tenancy;
pub mod workload;
