//! Streams that wait to be reopened, because disk space or file descriptors ran out, a write failed while they were
//! opened, or after a quarantine.
//!
//! Nothing of the failed replica is trusted. As at a restart, the stream is opened at its last checkpoint and
//! its log is read from the WAL.
//!
//! On a full disk, the log may not fit up to the purge that would make room. A replica with peers therefore
//! asks for a snapshot, which removes messages before it adds any. If no leader offers one, it replays next time.
//!
//! A stream without peers is purged while it is reopened: it replays its log without storing the messages, purges
//! the rest, and takes a checkpoint that covers the whole log. Nothing is lost if that fails, because the old
//! checkpoint and the log remain.
//!
//! The count that such a purge reports may include messages that limits or acks had already removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::request::Purge;
use jetstream::Request;
use jetstream::stream::check_purgeable;
use multiraft::GroupId;

use super::backoff::Backoff;
use crate::base::host::Outgoing;
use crate::catalogue::Asset;
use crate::runtime::input::{Assign, Respond};
use crate::storage::raft_log::GroupLog;

const RETRY_AFTER: Duration = Duration::from_secs(1);
/// While the volume is full, one attempt in this many is made.
const FULL_DISK_ROUNDS: u32 = 5;
/// Purges that may wait for one stream.
const PURGES_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct Reopens {
    streams: BTreeMap<GroupId, Waiting>,
    due: Option<Duration>,
    rounds: u32,
    /// Reopened replicas that have asked for a snapshot.
    asking: BTreeSet<GroupId>,
    /// Those that got no offer.
    unanswered: BTreeSet<GroupId>,
    /// Purges that run when their stream is reopened.
    purges: BTreeMap<GroupId, Vec<Respond>>,
    backoff: Backoff,
}

struct Waiting {
    /// Its log has at most a descriptor.
    assign: Assign,
    /// The end of its backoff, unless it only waits for space or file descriptors.
    backoff_until: Option<Duration>,
    is_log_requested: bool,
}

impl Reopens {
    /// Adds a stream that has run out of disk space or file descriptors.
    pub(crate) fn add(&mut self, assign: Assign, now: Duration) {
        self.insert(assign, None, now);
    }

    /// Adds a stream whose failure may repeat: a panic, or a write error while it was opened.
    pub(crate) fn add_with_backoff(&mut self, assign: Assign, now: Duration) {
        let until = now + self.backoff.record(assign.asset.group, now);
        self.insert(assign, Some(until), now);
    }

    fn insert(&mut self, assign: Assign, backoff_until: Option<Duration>, now: Duration) {
        let log = GroupLog { descriptor: assign.log.descriptor.clone(), ..GroupLog::default() };
        let assign = Assign { log, is_recovering: false, ..assign };
        let waiting = Waiting { assign, backoff_until, is_log_requested: false };
        self.streams.insert(waiting.assign.asset.group, waiting);
        self.due.get_or_insert(now + RETRY_AFTER);
    }

    pub(crate) fn asset(&self, group: GroupId) -> Option<&Arc<Asset>> {
        self.streams.get(&group).map(|waiting| &waiting.assign.asset)
    }

    /// Follows a change in the catalogue.
    pub(crate) fn update(&mut self, new: &Assign) {
        if let Some(Waiting { assign, .. }) = self.streams.get_mut(&new.asset.group) {
            (assign.asset, assign.is_suspended) = (Arc::clone(&new.asset), new.is_suspended);
        }
    }

    pub(crate) fn contains(&self, group: GroupId) -> bool {
        self.streams.contains_key(&group)
    }

    pub(crate) fn remove(&mut self, group: GroupId) {
        self.streams.remove(&group);
        self.asking.remove(&group);
        self.unanswered.remove(&group);
    }

    pub(crate) fn due(&self) -> Option<Duration> {
        self.due
    }

    /// Starts a round of attempts if one is due. Returns the replicas that have waited long enough for a snapshot.
    pub(crate) fn begin_round(&mut self, now: Duration) -> Option<BTreeSet<GroupId>> {
        self.due.take_if(|due| *due <= now)?;
        self.rounds = (self.rounds + 1) % FULL_DISK_ROUNDS;
        if self.rounds == 0 {
            return Some(std::mem::take(&mut self.asking));
        }
        if !self.asking.is_empty() {
            self.due = Some(now + RETRY_AFTER);
        }
        Some(BTreeSet::new())
    }

    pub(crate) fn groups(&self) -> Vec<GroupId> {
        self.streams.keys().copied().collect()
    }

    /// Whether to read the stream's log in this round. Otherwise it is being read, or is left to a later round.
    pub(crate) fn request_log(&mut self, group: GroupId, obstacles: Obstacles, now: Duration) -> bool {
        let waits_for_space = obstacles.is_disk_full && self.rounds > 0 && !self.has_purge(group);
        let Some(waiting) = self.streams.get_mut(&group) else { return false };
        if obstacles.has_job || waits_for_space || waiting.backoff_until.is_some_and(|until| now < until) {
            self.due = Some(now + RETRY_AFTER);
            return false;
        }
        !std::mem::replace(&mut waiting.is_log_requested, true)
    }

    /// Takes a stream whose log has arrived.
    pub(crate) fn take_requested(&mut self, group: GroupId) -> Option<Assign> {
        let mut requested = self.streams.extract_if(group..=group, |_, waiting| waiting.is_log_requested);
        requested.next().map(|(_, waiting)| waiting.assign)
    }

    /// Notes that a reopened replica waits for a snapshot instead of replaying its log.
    pub(crate) fn ask_for_snapshot(&mut self, group: GroupId, now: Duration) {
        self.asking.insert(group);
        self.due.get_or_insert(now + RETRY_AFTER);
    }

    pub(crate) fn note_unanswered(&mut self, group: GroupId) {
        self.unanswered.insert(group);
    }

    pub(crate) fn was_unanswered(&self, group: GroupId) -> bool {
        self.unanswered.contains(&group)
    }

    /// Takes over a purge of an R1 stream that waits for space. Returns the responder of any other request.
    pub(crate) fn divert_purge(
        &mut self,
        outgoing: &mut Outgoing,
        group: GroupId,
        request: &Request,
        respond: Respond,
    ) -> Option<Respond> {
        let waiting = self.streams.get(&group).filter(|waiting| waiting.backoff_until.is_none());
        let asset = waiting.map(|waiting| &waiting.assign.asset);
        let (Request::Purge(purge), Some(asset)) =
            (request, asset.filter(|asset| asset.assignment.is_sole()))
        else {
            return Some(respond);
        };
        let waiting = self.purges.get(&group).map_or(0, Vec::len);
        match check_purgeable(&asset.config).and_then(|()| check_complete(purge)) {
            Err(error) => respond(outgoing, Err(error)),
            Ok(()) if waiting >= PURGES_MAX => {
                respond(outgoing, Err(ErrorCode::STREAM_TOO_MANY_REQUESTS.into()))
            }
            Ok(()) => {
                self.purges.entry(group).or_default().push(respond);
                self.due = Some(Duration::ZERO);
            }
        }
        None
    }

    pub(crate) fn has_purge(&self, group: GroupId) -> bool {
        self.purges.contains_key(&group)
    }

    pub(crate) fn take_purges(&mut self, group: GroupId) -> Vec<Respond> {
        self.purges.remove(&group).unwrap_or_default()
    }

    /// Answers the waiting purges with an error.
    pub(crate) fn refuse_purges(&mut self, outgoing: &mut Outgoing, group: GroupId, error: &ApiError) {
        for respond in self.take_purges(group) {
            respond(outgoing, Err(error.clone()));
        }
    }
}

/// What keeps a stream from being reopened now.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Obstacles {
    /// A checkpoint of the failed replica is still running.
    pub(crate) has_job: bool,
    pub(crate) is_disk_full: bool,
}

fn check_complete(purge: &Purge) -> Result<(), ApiError> {
    if matches!(purge.filter.as_str(), "" | ">") && purge.seq == 0 && purge.keep == 0 {
        return Ok(());
    }
    Err(ErrorCode::STREAM_OFFLINE_REASON.because(
        "the stream is waiting for disk space or file descriptors; free some, or purge it without filter, seq \
         and keep",
    ))
}
