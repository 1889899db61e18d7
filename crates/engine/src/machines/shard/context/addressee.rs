//! The stream that an input was meant for, which a refusal needs even when no replica is left.

use std::collections::VecDeque;
use std::sync::Arc;

use multiraft::GroupId;
use parking_lot::Mutex;

use crate::catalogue::Asset;

/// Input waits only for a few turns of a shard, so only the latest replicas can have any.
const CLOSED_MAX: usize = 4096;

#[derive(Debug, Clone)]
pub(crate) struct Addressee {
    pub(crate) group: GroupId,
    pub(crate) account: Arc<str>,
    pub(crate) name: Arc<str>,
}

impl Addressee {
    pub(crate) fn of(asset: &Asset) -> Self {
        Self {
            group: asset.group,
            account: Arc::clone(&asset.account),
            name: asset.config.name.as_str().into(),
        }
    }
}

/// The streams whose replicas were closed last. All shards share them, because the queued input of a closed replica
/// can return to its home shard.
#[derive(Default)]
pub(crate) struct Closed(Mutex<VecDeque<Addressee>>);

impl Closed {
    pub(crate) fn add(&self, stream: Addressee) {
        let mut streams = self.0.lock();
        streams.truncate(CLOSED_MAX - 1);
        streams.push_front(stream);
    }

    pub(crate) fn find(&self, group: GroupId) -> Option<Addressee> {
        self.0.lock().iter().find(|stream| stream.group == group).cloned()
    }
}
