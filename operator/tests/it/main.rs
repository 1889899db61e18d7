//! Tests of the operator against a real API server, with the real StatefulSet controller and garbage collector, a
//! small stand-in for the kubelet, and real servers.
//!
//! `MYELIN_KUBENODE` names the local Kubernetes (`make kubernetes` prints it), `MYELIN_BROKER` the server binary;
//! without the second the one that `cargo build -p broker` left is used. `make test-system` sets both.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod accounts;
mod admission;
mod argo_cd;
mod autoscaler;
mod autoscaler_activation;
mod autoscaler_floor;
mod autoscaler_groups;
mod autoscaler_idle;
mod autoscaler_lists;
mod autoscaler_partial;
mod autoscaler_pods;
mod autoscaler_slow;
mod autoscaler_targets;
mod backup;
mod chart;
mod client_certificates;
mod console;
mod convert;
mod crd;
mod customization;
mod data_loss;
mod evictions;
mod external_metrics;
mod faults;
mod golden;
mod guides;
mod helm;
mod jetstream;
mod kubectl;
mod lifecycle;
mod links;
mod monitoring;
mod node_loss;
mod nodes;
mod normal_operations;
mod ordering;
mod production;
mod readable;
mod rebalance;
mod refusals;
mod rejected_reload;
mod replication;
mod rights;
mod security;
mod server_faults;
mod silent_server;
mod storage;
mod support;
mod upgrade;
