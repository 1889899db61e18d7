//! A bucket in memory, for tests and the simulator.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::ready;
use parking_lot::Mutex;

use crate::bucket::{Bucket, Pending};

/// A bucket whose requests succeed at once.
#[derive(Debug, Default)]
pub struct MemoryBucket {
    /// The objects by key.
    pub objects: Mutex<BTreeMap<String, Bytes>>,
}

impl MemoryBucket {
    fn children(&self, directory: &str, select: impl Fn(&str) -> Option<&str>) -> Pending<Vec<String>> {
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        let objects = self.objects.lock();
        let below = objects.range(prefix.clone()..).map_while(|(key, _)| key.strip_prefix(&prefix));
        let names: BTreeSet<&str> = below.filter_map(select).collect();
        ready(Ok(names.into_iter().map(str::to_owned).collect())).boxed()
    }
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
        ready(Ok(self.objects.lock().get(key).cloned())).boxed()
    }

    fn objects(&self, directory: &str) -> Pending<Vec<String>> {
        self.children(directory, |rest| (!rest.contains('/')).then_some(rest))
    }

    fn directories(&self, directory: &str) -> Pending<Vec<String>> {
        self.children(directory, |rest| Some(rest.split_once('/')?.0))
    }

    fn delete(&self, keys: Vec<String>) -> Pending<()> {
        let mut objects = self.objects.lock();
        keys.iter().for_each(|key| drop(objects.remove(key)));
        ready(Ok(())).boxed()
    }
}
