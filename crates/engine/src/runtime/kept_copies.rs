//! The running server's list of the copies that it has set aside. Their size counts against the volume.

use std::sync::atomic::Ordering::Relaxed;

use jetstream::limits::ServerUsage;
use parking_lot::Mutex;

use crate::storage::layout::Storage;
use crate::storage::set_aside::{self, SetAsideCopy};

#[derive(Default)]
pub(crate) struct KeptCopies(Mutex<Vec<SetAsideCopy>>);

impl KeptCopies {
    pub(crate) fn all(&self) -> Vec<SetAsideCopy> {
        self.0.lock().clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub(crate) fn add(&self, usage: &ServerUsage, copy: SetAsideCopy) {
        tracing::warn!("{copy}");
        usage.disk_overhead.fetch_add(copy.bytes, Relaxed);
        self.0.lock().push(copy);
    }

    /// Drops the copies that have been removed.
    pub(crate) fn refresh(&self, usage: &ServerUsage, storage: &Storage) {
        // A copy that is added during the listing may be missing from it.
        let known = self.0.lock().len();
        let Some(Ok(ids)) = (known > 0).then(|| set_aside::ids(storage)) else { return };
        for copy in self.0.lock().extract_if(..known, |copy| ids.binary_search(&copy.id).is_err()) {
            usage.disk_overhead.fetch_sub(copy.bytes, Relaxed);
        }
    }
}
