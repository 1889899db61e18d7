//! A bucket in memory, for tests and the simulator.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::ready;
use parking_lot::Mutex;

use crate::bucket::{Bucket, BucketError, Page, Pending};

/// A bucket whose requests succeed at once.
#[derive(Debug, Default)]
pub struct MemoryBucket {
    /// The objects by key.
    pub objects: Mutex<BTreeMap<String, Bytes>>,
    /// The keys of those in an archive tier.
    pub archived: Mutex<BTreeSet<String>>,
    /// The keys whose reads are denied.
    pub denied: Mutex<BTreeSet<String>>,
}

impl Bucket for MemoryBucket {
    fn url(&self) -> &str {
        "memory://bucket"
    }

    fn put(&self, key: &str, body: Bytes) -> Pending<()> {
        self.objects.lock().insert(key.to_owned(), body);
        ready(Ok(())).boxed()
    }

    fn get(&self, key: &str) -> Pending<Option<Bytes>> {
        if self.archived.lock().contains(key) {
            return ready(Err(BucketError::Archived)).boxed();
        } else if self.denied.lock().contains(key) {
            return ready(Err(BucketError::Denied("its key is disabled".to_owned()))).boxed();
        }
        ready(Ok(self.objects.lock().get(key).cloned())).boxed()
    }

    fn list(&self, directory: &str, _: Option<&str>) -> Pending<Page> {
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        let (objects, mut page) = (self.objects.lock(), Page::default());
        for name in objects.range(prefix.clone()..).map_while(|(key, _)| key.strip_prefix(&prefix)) {
            match name.split_once('/') {
                Some((directory, _)) => page.directories.push(directory.to_owned()),
                None => page.objects.push(name.to_owned()),
            }
        }
        page.directories.dedup();
        page.archived.extend(
            self.archived.lock().iter().filter_map(|key| Some(key.strip_prefix(&prefix)?.to_owned())),
        );
        ready(Ok(page)).boxed()
    }

    fn delete(&self, keys: Vec<String>) -> Pending<()> {
        let mut objects = self.objects.lock();
        keys.iter().for_each(|key| drop(objects.remove(key)));
        ready(Ok(())).boxed()
    }
}
