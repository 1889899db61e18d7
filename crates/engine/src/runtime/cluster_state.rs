//! What this server knows about its cluster. Every thread reads it; only the holder of a [`ClusterWriter`] changes it.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use arc_swap::{ArcSwap, Guard};
use jetstream::{ActiveVersion, ClusterVersion};
use store::Timestamp;

use crate::base::clock::SteadyClock;
use crate::base::host::Now;
use crate::peer::cluster::ClusterView;

pub(crate) struct ClusterState {
    view: ArcSwap<ClusterView>,
    version: Arc<ActiveVersion>,
    clock: SteadyClock,
    started: Timestamp,
    meta_index: AtomicU64,
    is_serving: AtomicBool,
    is_time_doubtful: AtomicBool,
    holds_messages: AtomicBool,
    is_leaving: AtomicBool,
}

impl ClusterState {
    /// The latest view, for brief use.
    pub(crate) fn load(&self) -> Guard<Arc<ClusterView>> {
        self.view.load()
    }

    pub(crate) fn load_full(&self) -> Arc<ClusterView> {
        self.view.load_full()
    }

    /// The active cluster version. No command, option or file format of a later one may be used.
    pub(crate) fn version(&self) -> &Arc<ActiveVersion> {
        &self.version
    }

    /// Converts a reading of the system clocks to the cluster's time.
    pub(crate) fn time(&self, system: Now) -> Now {
        self.clock.advance(system)
    }

    /// The system time at which this server started.
    pub(crate) fn started(&self) -> Timestamp {
        self.started
    }

    /// The catalogue index that the directory reflects.
    pub(crate) fn meta_index(&self) -> u64 {
        self.meta_index.load(SeqCst)
    }

    /// False while a restarted server gives its peers a chance to show that its store is outdated.
    pub(crate) fn is_serving(&self) -> bool {
        self.is_serving.load(SeqCst)
    }

    /// Whether no stream may serve yet, because a wrong clock could expire its messages.
    pub(crate) fn is_time_doubtful(&self) -> bool {
        self.is_time_doubtful.load(SeqCst)
    }

    /// Whether leaders keep new messages waiting, because the cluster may have continued while this server was paused.
    #[inline]
    pub(crate) fn holds_messages(&self) -> bool {
        self.holds_messages.load(SeqCst)
    }

    /// Whether this server is handing over its leaderships before it stops.
    pub(crate) fn is_leaving(&self) -> bool {
        self.is_leaving.load(SeqCst)
    }
}

/// The meta machine has one, and so has the driver's handle, for the start and the shutdown.
#[derive(Clone)]
pub(crate) struct ClusterWriter(Arc<ClusterState>);

impl ClusterWriter {
    pub(crate) fn new(now: Now) -> Self {
        Self(Arc::new(ClusterState {
            view: ArcSwap::default(),
            version: Arc::default(),
            clock: SteadyClock::new(now),
            started: now.wall,
            meta_index: 0.into(),
            is_serving: false.into(),
            is_time_doubtful: false.into(),
            holds_messages: false.into(),
            is_leaving: false.into(),
        }))
    }

    pub(crate) fn reader(&self) -> Arc<ClusterState> {
        Arc::clone(&self.0)
    }

    /// Returns the previous view.
    pub(crate) fn publish(&self, view: Arc<ClusterView>) -> Arc<ClusterView> {
        self.set_version(ClusterVersion(view.upgrade.cluster_version));
        self.0.view.swap(view)
    }

    pub(crate) fn set_version(&self, version: ClusterVersion) {
        self.0.version.set(version);
    }

    pub(crate) fn clock(&self) -> &SteadyClock {
        &self.0.clock
    }

    pub(crate) fn set_meta_index(&self, index: u64) {
        self.0.meta_index.store(index, SeqCst);
    }

    pub(crate) fn set_serving(&self, is_serving: bool) {
        self.0.is_serving.store(is_serving, SeqCst);
    }

    /// Returns whether that is a change.
    pub(crate) fn set_time_doubtful(&self, is_doubtful: bool) -> bool {
        self.0.is_time_doubtful.swap(is_doubtful, SeqCst) != is_doubtful
    }

    /// Returns whether that is a change.
    pub(crate) fn set_holds_messages(&self, holds: bool) -> bool {
        self.0.holds_messages.swap(holds, SeqCst) != holds
    }

    pub(crate) fn leave(&self) {
        self.0.is_leaving.store(true, SeqCst);
    }
}
