//! The surroundings that all parts of the meta machine share.

use std::sync::Arc;

use crate::base::host::{Now, Outgoing};
use crate::runtime::shared::Shared;

pub(super) struct Context {
    pub(super) shared: Arc<Shared>,
    pub(super) outgoing: Box<Outgoing>,
    pub(super) now: Now,
    pub(super) ticks: u64,
    /// Peers and the cluster view need an update before the turn ends.
    pub(super) has_news: bool,
}
