//! The surroundings that all parts of the meta machine share.

use std::sync::Arc;
use std::time::Duration;

use crate::base::host::{Now, Outgoing};
use crate::runtime::cluster_state::ClusterWriter;
use crate::runtime::shared::Shared;

pub(super) struct Context {
    pub(super) shared: Arc<Shared>,
    pub(super) cluster: ClusterWriter,
    pub(super) outgoing: Box<Outgoing>,
    pub(super) now: Now,
    /// The monotonic time at which this machine started.
    pub(super) started: Duration,
    pub(super) ticks: u64,
    /// Peers and the cluster view need an update before the turn ends.
    pub(super) has_news: bool,
}
