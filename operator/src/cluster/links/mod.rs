//! Gateways and leafnode remotes: resolving them, rendering them and reporting their state.
//!
//! A problem with one link is part of that link's status and does not stop the reconcile. No Secret of another
//! NatsCluster is read unless that cluster has allowed the reference, and only its CA certificates are copied.

mod peer;
pub mod render;
pub mod resolve;
mod secrets;
pub mod status;
