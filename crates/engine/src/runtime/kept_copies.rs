//! The running server's list of the copies that it has set aside. Their size counts against the volume.

use api::jetstream::stream::Storage as StorageType;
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
        usage.overhead.replace(StorageType::File, 0, copy.bytes);
        self.0.lock().push(copy);
    }

    /// Drops the copies that have been removed.
    pub(crate) fn refresh(&self, usage: &ServerUsage, storage: &Storage) {
        // A copy that is added during the listing may be missing from it.
        let known = self.0.lock().len();
        let Some(Ok(ids)) = (known > 0).then(|| set_aside::ids(storage)) else { return };
        for copy in self.0.lock().extract_if(..known, |copy| ids.binary_search(&copy.id).is_err()) {
            usage.overhead.replace(StorageType::File, copy.bytes, 0);
        }
    }
}
