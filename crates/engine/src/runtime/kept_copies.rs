//! The running server's list of the copies that it has set aside. Their size counts against the volume.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use jetstream::limits::ServerUsage;
use multiraft::GroupId;
use parking_lot::Mutex;
use store::Timestamp;

use crate::storage::discard::{Discarded, discard};
use crate::storage::evidence::Evidence;
use crate::storage::layout::Storage;
use crate::storage::set_aside::{self, SetAsideCopy};

pub(crate) struct KeptCopies {
    storage: Arc<Storage>,
    usage: Arc<ServerUsage>,
    copies: Mutex<Vec<SetAsideCopy>>,
}

impl KeptCopies {
    pub(crate) fn new(storage: Arc<Storage>, usage: Arc<ServerUsage>) -> Self {
        Self { storage, usage, copies: Mutex::default() }
    }

    pub(crate) fn all(&self) -> Vec<SetAsideCopy> {
        self.copies.lock().clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.copies.lock().is_empty()
    }

    pub(crate) fn add(&self, copy: SetAsideCopy) {
        tracing::warn!("{copy}");
        self.usage.disk_overhead.fetch_add(copy.bytes, Relaxed);
        self.copies.lock().push(copy);
    }

    /// Deletes the files of a closed replica or sets them aside, and logs the outcome.
    pub(crate) fn discard(&self, group: GroupId, evidence: &Evidence, now: Timestamp) -> Discarded {
        let result = discard(&self.storage, group, evidence, now);
        match &result {
            Ok(Some(copy)) => self.add(copy.clone()),
            Ok(None) => {}
            Err(error) => tracing::error!("JetStream: {error}"),
        }
        result
    }

    /// Drops the copies that have been removed.
    pub(crate) fn refresh(&self) {
        // A copy that is added during the listing may be missing from it.
        let known = self.copies.lock().len();
        let Some(Ok(ids)) = (known > 0).then(|| set_aside::ids(&self.storage)) else { return };
        for copy in self.copies.lock().extract_if(..known, |copy| ids.binary_search(&copy.id).is_err()) {
            self.usage.disk_overhead.fetch_sub(copy.bytes, Relaxed);
        }
    }
}
