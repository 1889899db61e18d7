//! The NatsCluster controller.
//!
//! [`observe`] reads the cluster's state. Each area then has a pure `plan`, an `apply` that makes the writes, and its
//! own conditions. [`reconcile`] runs them in order.

pub mod backup;
pub mod conditions;
pub mod config;
pub mod controller;
pub mod deletion;
pub mod inventory;
pub mod links;
pub mod membership;
pub mod observe;
pub mod observed;
pub mod outcome;
pub mod pki;
pub mod rebalance;
pub mod reconcile;
pub mod refusals;
pub mod rollout;
pub mod status;
pub mod storage;
pub mod tenancy;
pub mod transitions;
pub mod workload;
