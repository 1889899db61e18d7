//! Replicated JetStream on clusters of real processes.

mod account_api;
mod api;
mod faults;
mod features;
mod formation;
mod handover;
mod leftovers;
mod lost_pulls;
mod offline_reads;
mod rebalancing;
mod replica_reads;
mod slow_links;
mod upgrade;
mod upgrade_dead_letters;
