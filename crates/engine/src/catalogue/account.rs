//! One account's streams, with the totals and the subject index that validation needs.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::jetstream::limits::Totals;
use api::jetstream::stream::{Storage, StreamConfig};

use super::format::Asset;
use super::subjects::Subjects;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Account {
    streams: BTreeMap<Box<str>, Arc<Asset>>,
    /// Number of streams and sum of `max_bytes`, by replicas and "is in memory".
    totals: BTreeMap<(i64, bool), (i64, i128)>,
    subjects: Subjects,
}

impl Account {
    pub(super) fn get(&self, name: &str) -> Option<&Arc<Asset>> {
        self.streams.get(name)
    }

    pub(super) fn streams(&self) -> impl Iterator<Item = &Arc<Asset>> {
        self.streams.values()
    }

    pub(super) fn totals(&self) -> impl Iterator<Item = Totals> {
        self.totals.iter().map(|(&(replicas, is_memory), &(streams, bytes))| {
            let storage = if is_memory { Storage::Memory } else { Storage::File };
            Totals { replicas, storage, streams, bytes }
        })
    }

    pub(super) fn insert(&mut self, asset: Arc<Asset>) {
        self.count(&asset.config, 1);
        for subject in &asset.config.subjects {
            self.subjects.insert(subject, asset.group);
        }
        self.streams.insert(asset.config.name.as_str().into(), asset);
    }

    pub(super) fn remove(&mut self, asset: &Asset) {
        self.count(&asset.config, -1);
        for subject in &asset.config.subjects {
            self.subjects.remove(subject, asset.group);
        }
        self.streams.remove(asset.config.name.as_str());
    }

    fn count(&mut self, config: &StreamConfig, sign: i64) {
        let key = (config.num_replicas, config.storage == Storage::Memory);
        let (streams, bytes) = self.totals.entry(key).or_default();
        *streams += sign;
        *bytes += i128::from(sign) * i128::from(config.max_bytes.max(0));
        if *streams == 0 {
            self.totals.remove(&key);
        }
    }

    pub(super) fn overlaps(&self, name: &str, subjects: &[String]) -> bool {
        let own = self.get(name).map(|asset| asset.group);
        subjects.iter().any(|subject| self.subjects.overlaps(subject, own))
    }
}
