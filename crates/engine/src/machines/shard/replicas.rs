//! A shard's replicas, and the boundary that keeps a bug in one of them from ending the others.
//!
//! A panic in the code of a replica quarantines it: its memory is discarded, and it is reopened from its files
//! later. Raft's own processing of all groups runs outside that boundary, so a panic there ends the server.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use hashbrown::HashMap;
use multiraft::GroupId;

use super::context::Context;
use super::context::addressee::Addressee;
use super::replica::{EarlyInput, Replica};
use crate::base::health::Fault;
use crate::runtime::input::{Assign, ClientInput, StreamInput};
use crate::storage::evidence::Evidence;

/// Characters of a panic message that are reported.
const REASON_CHARS_MAX: usize = 256;

pub(super) struct Replicas {
    pub(super) cx: Context,
    open: HashMap<GroupId, Box<Replica>>,
    /// How many of them are memory streams.
    in_memory: usize,
    /// Streams that could not be opened or are quarantined, with the error for their requests.
    pub(super) unopened: HashMap<GroupId, (Addressee, ApiError)>,
    /// Streams whose files a worker is opening.
    pub(super) opening: BTreeMap<GroupId, Opening>,
    /// Replicas whose files cannot be discarded yet.
    pub(super) leaving: BTreeMap<GroupId, Leaving>,
    /// Closed replicas whose background job is still running, with a successor that waits for it.
    pub(super) dying: BTreeMap<GroupId, Option<Box<Assign>>>,
    /// Quarantined replicas whose checkpoint is still running.
    pub(super) abandoned_jobs: BTreeSet<GroupId>,
}

pub(super) struct Opening {
    pub(super) stream: Addressee,
    /// Requests and changes of the catalogue that wait for the replica.
    pub(super) held: Vec<StreamInput>,
    pub(super) reopening: Option<Reopening>,
    pub(super) early: Option<Box<EarlyInput>>,
}

pub(super) struct Leaving {
    pub(super) evidence: Evidence,
    /// A later assignment of the group to this server.
    pub(super) successor: Option<Box<Assign>>,
}

/// A replica that is opened again after a failure.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reopening {
    /// It asks for a snapshot instead of replaying its log.
    pub(super) prefers_snapshot: bool,
}

impl Replicas {
    pub(super) fn new(cx: Context) -> Self {
        Self {
            cx,
            open: HashMap::new(),
            in_memory: 0,
            unopened: HashMap::new(),
            opening: BTreeMap::new(),
            leaving: BTreeMap::new(),
            dying: BTreeMap::new(),
            abandoned_jobs: BTreeSet::new(),
        }
    }

    pub(super) fn get(&self, group: GroupId) -> Option<&Replica> {
        self.open.get(&group).map(|replica| &**replica)
    }

    /// Whether the shard has a replica of the group, or one that is opening, closing or out of service.
    pub(super) fn knows(&self, group: GroupId) -> bool {
        self.open.contains_key(&group)
            || self.unopened.contains_key(&group)
            || self.opening.contains_key(&group)
            || self.dying.contains_key(&group)
            || self.abandoned_jobs.contains(&group)
            || self.cx.reopens.contains(group)
    }

    /// All replicas, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Replica> {
        self.open.values().map(|replica| &**replica)
    }

    /// The groups whose replica satisfies `filter`, in a deterministic order.
    pub(super) fn select(&self, filter: impl Fn(&Replica) -> bool) -> Vec<GroupId> {
        let mut groups: Vec<_> =
            self.iter().filter(|replica| filter(replica)).map(|replica| replica.local.group).collect();
        groups.sort_unstable();
        groups
    }

    /// Runs `work` on a replica. Returns `None` if the group has none here, or `work` has panicked. All changes of
    /// a replica go through this function or [`Self::deliver`].
    #[inline]
    pub(super) fn with<T>(
        &mut self,
        group: GroupId,
        work: impl FnOnce(&mut Replica, &mut Context) -> T,
    ) -> Option<T> {
        let (replica, cx) = (self.open.get_mut(&group)?, &mut self.cx);
        catch_unwind(AssertUnwindSafe(|| work(replica, cx))).map_err(|panic| self.evict(group, &*panic)).ok()
    }

    /// Passes a client's input to its replica, inside the same boundary. Refuses it if the group has none here.
    #[inline]
    pub(super) fn deliver(&mut self, group: GroupId, input: ClientInput) {
        let Some(replica) = self.open.get_mut(&group) else { return self.refuse_absent(group, input) };
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| replica.handle(&mut self.cx, input))) {
            self.evict(group, &*panic);
        }
    }

    #[cold]
    fn refuse_absent(&mut self, group: GroupId, input: ClientInput) {
        let stream = self.unopened.get(&group).map(|(stream, _)| stream);
        let stream = stream.or_else(|| self.opening.get(&group).map(|opening| &opening.stream)).cloned();
        let (stream, error) =
            (stream.or_else(|| self.cx.resources.closed.find(group)), self.absence_error(group));
        input.refuse(&mut self.cx, stream.as_ref(), &error);
    }

    #[cold]
    fn evict(&mut self, group: GroupId, panic: &dyn Any) {
        let Some(replica) = self.remove(group) else { return };
        if replica.checkpoints.is_running() {
            self.abandoned_jobs.insert(group);
        }
        let is_only_copy = !replica.local.is_replicated();
        let assign = replica.abandon(&mut self.cx, &quarantine_error());
        self.quarantine(assign, is_only_copy, panic);
    }

    /// Reports the panic of a stream that has no replica any more, and schedules its reopening.
    pub(super) fn quarantine(&mut self, assign: Assign, is_only_copy: bool, panic: &dyn Any) {
        let text =
            panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
        let reason: String = text.unwrap_or("no message").chars().take(REASON_CHARS_MAX).collect();
        self.cx.shared.counters.quarantines.fetch_add(1, Relaxed);
        self.cx.report(&assign.asset, Fault::Quarantined(reason.into()));
        self.mark_unopened(&assign, is_only_copy, quarantine_error());
        self.cx.reopens.add_with_backoff(assign, self.cx.now.monotonic);
    }

    /// Makes the requests of a stream without a replica fail with `error`, unless other replicas can answer them.
    pub(super) fn mark_unopened(&mut self, assign: &Assign, is_only_copy: bool, error: ApiError) {
        let shared = &self.cx.shared;
        self.unopened.insert(assign.asset.group, (Addressee::of(&assign.asset), error));
        assign.entry.set_leader(is_only_copy.then(|| shared.cluster.load().node));
        if assign.is_recovering {
            shared.health.recovered(&assign.account.name, &assign.entry.name, self.cx.now.monotonic);
        }
        shared.mailboxes.wake_api();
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
        self.unopened
            .get(&group)
            .map_or_else(|| ErrorCode::CLUSTER_NOT_LEADER.into(), |(_, error)| error.clone())
    }

    pub(super) fn insert(&mut self, replica: Box<Replica>) {
        self.in_memory += usize::from(!replica.local.is_durable());
        self.open.insert(replica.local.group, replica);
    }

    pub(super) fn remove(&mut self, group: GroupId) -> Option<Box<Replica>> {
        let mut replica = self.open.remove(&group)?;
        self.in_memory -= usize::from(!replica.local.is_durable());
        replica.set_open_bytes(&mut self.cx, [0; 2]);
        Some(replica)
    }

    /// Drops a replica and answers its open requests with `error`. Its log and files stay.
    pub(super) fn close(&mut self, group: GroupId, error: ErrorCode) {
        self.with(group, |replica, cx| replica.close(cx, error));
        let replica = self.remove(group);
        let has_job = replica.as_ref().is_some_and(|replica| replica.checkpoints.is_running());
        let unopened = self.unopened.remove(&group).map(|(stream, _)| stream);
        if let Some(stream) = replica.as_ref().map(|replica| Addressee::of(&replica.local.asset)).or(unopened)
        {
            self.cx.resources.closed.add(stream);
        }
        if let Some(garbage) = replica.map(|replica| replica.local.stream.into_garbage()) {
            self.cx.shared.host.spawn(Box::new(move || drop(garbage)));
        }
        self.cx.reopens.remove(group);
        if self.abandoned_jobs.remove(&group) || has_job {
            self.dying.insert(group, None);
        }
    }

    pub(super) fn has_memory_stream(&self) -> bool {
        self.in_memory > 0
    }
}

fn quarantine_error() -> ApiError {
    ErrorCode::STREAM_OFFLINE_REASON.because(
        "the stream is quarantined after an internal error; see the server log, and wait for it to reopen or delete it",
    )
}
