//! The health of a cluster's continuous backup, and the restore that fills a new cluster.

pub mod bootstrap;
pub mod health;
