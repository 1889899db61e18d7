//! A shard's replicas, and the context that they work in.

use std::collections::BTreeMap;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use hashbrown::HashMap;
use multiraft::GroupId;

use super::context::Context;
use super::replica::Replica;
use crate::input::Assign;

pub(super) struct Replicas {
    pub(super) cx: Context,
    open: HashMap<GroupId, Box<Replica>>,
    /// Streams that could not be opened, with the error for their requests.
    pub(super) unopened: HashMap<GroupId, ApiError>,
    /// Destroyed replicas whose background job is still running, with a successor that waits for it.
    pub(super) dying: BTreeMap<GroupId, Option<Box<Assign>>>,
}

impl Replicas {
    pub(super) fn new(cx: Context) -> Self {
        Self { cx, open: HashMap::new(), unopened: HashMap::new(), dying: BTreeMap::new() }
    }

    pub(super) fn get(&self, group: GroupId) -> Option<&Replica> {
        self.open.get(&group).map(|replica| &**replica)
    }

    /// All replicas, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Replica> {
        self.open.values().map(|replica| &**replica)
    }

    /// The groups whose replica satisfies `filter`, in a deterministic order.
    pub(super) fn select(&self, filter: impl Fn(&Replica) -> bool) -> Vec<GroupId> {
        let mut groups: Vec<_> =
            self.iter().filter(|replica| filter(replica)).map(|replica| replica.group).collect();
        groups.sort_unstable();
        groups
    }

    /// Runs `work` on a replica. Returns `None` if the group has none here. All changes of a replica go through
    /// this function.
    #[inline]
    pub(super) fn with<T>(
        &mut self,
        group: GroupId,
        work: impl FnOnce(&mut Replica, &mut Context) -> T,
    ) -> Option<T> {
        Some(work(self.open.get_mut(&group)?, &mut self.cx))
    }

    /// Runs `work` on each replica that satisfies `filter`.
    pub(super) fn for_each(
        &mut self,
        filter: impl Fn(&Replica) -> bool,
        mut work: impl FnMut(&mut Replica, &mut Context),
    ) {
        for group in self.select(filter) {
            self.with(group, &mut work);
        }
    }

    /// The answer to a request for a group without a replica here.
    pub(super) fn absence_error(&self, group: GroupId) -> ApiError {
        // Routing the request again finds out whether the stream was moved or deleted.
        self.unopened.get(&group).cloned().unwrap_or_else(|| ErrorCode::CLUSTER_NOT_LEADER.into())
    }

    pub(super) fn insert(&mut self, replica: Box<Replica>) {
        self.open.insert(replica.group, replica);
    }

    pub(super) fn remove(&mut self, group: GroupId) -> Option<Box<Replica>> {
        self.open.remove(&group)
    }
}
