//! Collects the facts about a stream without a quorum for the [policy](crate::planning::quorum), and starts a new epoch
//! on its verdict.
//!
//! If one of two voters needs a snapshot, its longer log can keep the other from being elected. A new epoch
//! then starts after 6 s without a leader, and loses nothing. A missing store holds back the new epoch of an
//! R1 stream that is moving, and that of a stream with another replica on a removed server.
//!
//! After a fork, a reader that may have followed the discarded side goes back to the fork, or to the start if
//! that is unknown. A rescued, rolled-back or emptied mirror shares all sequences with its old history,
//! because it fetches its messages again.

use std::time::Duration;

use api::jetstream::stream::{Retention, Storage};
use jetstream::Feature;
use jetstream::stream::Rival;
use multiraft::NodeId;
use store::Timestamp;
use store::stream::Damage;

use super::context::Context;
use super::decide::assign;
use super::leader::Leader;
use super::raft::MetaGroup;
use crate::base::health::{Fault, Report};
use crate::catalogue::{Asset, Assignment, ReplicaId, ServerState};
use crate::peer::cluster::WaitingStream;
use crate::peer::frame::Survivor;
use crate::planning::quorum::{Candidate, Group, Medium, Removed, Verdict, Voter};
use crate::runtime::advisory;

/// How long a memory stream with an intact copy waits for an offline replica, which may have more messages.
const INTACT_COPY_WAIT: Duration = Duration::from_secs(10);
/// How long it waits without an intact copy.
const LAST_COPY_WAIT: Duration = Duration::from_secs(30);
/// How long streams wait for a server that was offline when it was removed.
const DEAD_SERVER_WAIT: Duration = Duration::from_secs(3);
/// How long they wait for one that went offline afterwards. It may be restarting while its streams move away.
const LEAVING_SERVER_WAIT: Duration = Duration::from_secs(60);

/// Waiting streams that the health check names.
const PROBLEMS_MAX: usize = 16;

/// The state of a leaderless stream's replicas.
#[derive(Default)]
struct Census<'a> {
    reports: Vec<(ReplicaId, &'a Survivor)>,
    /// Replicas on offline members of the cluster, and for how long each has been offline.
    offline: Vec<(ReplicaId, Duration)>,
    /// The replicas on removed, offline servers, and whether the wait for each is over.
    removed: Vec<(ReplicaId, bool)>,
    /// The servers of voters whose stores were replaced, and may return.
    missing: Vec<NodeId>,
}

impl<'a> Census<'a> {
    /// Returns `None` while the report of an online replica is missing.
    fn take(leader: &'a Leader, asset: &Asset, now: Timestamp) -> Option<Self> {
        let mut census = Self::default();
        for id in asset.assignment.replicas.iter().copied() {
            let state = leader.overlay().servers.get(id.node()).map(|server| server.state);
            match (state, leader.presence.offline_for(id.node())) {
                (Some(ServerState::Active), Some(time)) => census.offline.push((id, time)),
                (Some(ServerState::Removed(at)), Some(time)) => {
                    let was_dead = now.saturating_sub(time).0 <= at;
                    let wait = if was_dead { DEAD_SERVER_WAIT } else { LEAVING_SERVER_WAIT };
                    census.removed.push((id, time >= wait));
                }
                (Some(ServerState::Replaced) | None, _) => {}
                (_, None) => census.reports.push((id, leader.stranded.get(asset, id)?)),
            }
        }
        let voters = voter_sets(&census.reports).iter().flatten().map(|id| id.node());
        let origin = asset.assignment.origin.iter().flat_map(|origin| origin.nodes.iter().copied());
        census
            .missing
            .extend(voters.chain(origin).filter(|node| leader.overlay().servers.is_replaced(*node)));
        Some(census)
    }

    /// Whether the stream may continue without its offline replicas.
    fn may_skip_offline(&self, asset: &Asset) -> bool {
        let Some(shortest) = self.offline.iter().map(|(_, time)| *time).min() else { return true };
        let is_offline = |id: &&ReplicaId| self.offline.iter().any(|(own, _)| own == *id);
        // A server that another replica still hears is only cut off from the meta leader, and keeps its messages.
        if self.reports.iter().flat_map(|(_, survivor)| &survivor.reachable).any(|id| is_offline(&id)) {
            return false;
        }
        // A majority that is only cut off from the meta leader still serves.
        let lacks_majority =
            |voters: &Vec<ReplicaId>| 2 * voters.iter().filter(is_offline).count() < voters.len();
        let (assignment, voter_sets) = (&asset.assignment, voter_sets(&self.reports));
        let wait = if assignment.is_forked {
            Some(LAST_COPY_WAIT)
        } else if voter_sets.is_empty() {
            // Replicas that have not joined for another reason than a restart say nothing about the voters.
            let newest = self.offline.iter().map(|(id, _)| id.peer().serial()).max();
            let have_restarted = self.reports.iter().all(|(id, _)| Some(id.peer().serial()) > newest);
            (have_restarted && assignment.origin.is_none()).then_some(LAST_COPY_WAIT)
        } else {
            let has_intact_copy = self.reports.iter().any(|(_, survivor)| survivor.is_intact);
            Some(if has_intact_copy { INTACT_COPY_WAIT } else { LAST_COPY_WAIT })
        };
        asset.config.storage == Storage::Memory
            && voter_sets.iter().chain([&assignment.replicas]).all(lacks_majority)
            && wait.is_some_and(|wait| shortest >= wait)
    }

    /// The state of the replica that voted under this id.
    fn voter(&self, id: ReplicaId) -> Voter {
        let is_complete = |own: &Survivor| own.is_intact || own.former_id.is_some();
        let best =
            self.reports.iter().filter(|(_, own)| is_complete(own)).filter_map(|(_, own)| own.log).max();
        // A voter that awaits a snapshot counts if it would vote for the best complete one.
        let would_vote = |own: &Survivor| {
            own.held_log.zip(best).is_some_and(|(held, best)| held.0 == best.0 && held <= best)
        };
        let mut offline = self.offline.iter().map(|(id, _)| id).chain(self.removed.iter().map(|(id, _)| id));
        match self.reports.iter().find(|(own, _)| *own == id) {
            Some((_, own)) if own.is_sound => Voter::Sound,
            Some((_, own)) if own.is_intact || would_vote(own) => Voter::Intact,
            Some(_) => Voter::Damaged,
            None if self.reports.iter().any(|(_, own)| own.former_id == Some(id)) => Voter::Returned,
            None if self.missing.contains(&id.node()) => Voter::Missing,
            None if offline.any(|own| *own == id) => Voter::Offline,
            None => Voter::Reset,
        }
    }

    fn decide(&self, cx: &Context, asset: &Asset) -> Verdict<(ReplicaId, &'a Survivor)> {
        let view = cx.shared.cluster.load();
        let is_ephemeral =
            |id: &ReplicaId| view.servers.get(&id.node()).is_some_and(|server| server.is_ephemeral);
        let candidate = |&(id, own): &(ReplicaId, &'a Survivor)| Candidate {
            id: (id, own),
            log: own.log.map(|log| (log, own.is_intact)),
            is_complete: own.is_intact || own.former_id.is_some(),
        };
        let states = |set: &Vec<ReplicaId>| set.iter().map(|id| self.voter(*id)).collect();
        let group = Group {
            voters: voter_sets(&self.reports).iter().map(states).collect(),
            candidates: self.reports.iter().map(candidate).collect(),
            // The catalogue keeps the remaining replicas from the lost ones, and a copy of an earlier epoch is not complete.
            is_half_enough: true,
            awaits_server: !self.may_skip_offline(asset),
            has_missing_store: !self.missing.is_empty(),
            removed: match self.removed.iter().all(|(_, is_over)| *is_over) {
                _ if self.removed.is_empty() => Removed::None,
                true => Removed::GivenUp,
                false => Removed::Awaited,
            },
            medium: match asset.config.storage {
                Storage::Memory => Medium::Memory,
                Storage::File if self.reports.iter().all(|(id, _)| is_ephemeral(id)) => Medium::Ephemeral,
                Storage::File => Medium::Persistent,
            },
            is_unreplicated: asset.config.num_replicas <= 1,
            has_several_replicas: asset.assignment.replicas.len() > 1,
            rescue: asset.assignment.rescue,
        };
        group.decide()
    }
}

/// Starts a new epoch if every replica that is waited for has reported, and the rules allow it.
pub(super) fn refound(leader: &Leader, cx: &mut Context, asset: &Asset) -> Option<Assignment> {
    let census = Census::take(leader, asset, cx.now.wall)?;
    let is_forked = asset.assignment.is_forked;
    let ((id, survivor), may_lose) = if is_forked {
        (choose_history(&census.reports).filter(|_| census.may_skip_offline(asset))?, true)
    } else {
        let Verdict::Continue { from, may_lose } = census.decide(cx, asset) else { return None };
        (from, may_lose)
    };
    let mut next = asset.assignment.refound(id.node());
    if cx.shared.cluster_version().allows(Feature::Histories) {
        let contained = census.reports.iter().filter(|(_, other)| contains(survivor, other, is_forked));
        next.contained = contained.filter_map(|(id, _)| next.replica_on(id.node())).collect();
    }
    let server = cx.shared.cluster.load().server_name(id.node()).to_owned();
    let (outcome, is_new_history) = match survivor.log {
        None => ("restarts empty".to_owned(), true),
        Some((epoch, ..)) if epoch < asset.assignment.epoch => (
            format!(
                "continues from an older copy on server {server:?}; it lacks the messages stored since then"
            ),
            true,
        ),
        // A memory replica without its id has restarted, and has only the messages from after that.
        Some(_) => (
            format!("continues from the copy on server {server:?}"),
            asset.config.storage == Storage::Memory && !survivor.is_intact && !is_forked,
        ),
    };
    let keeps_all = if is_forked { next.contained.len() == next.replicas.len() } else { !may_lose };
    let saves_lineage = cx.shared.cluster_version().allows(Feature::Histories);
    // Without a lineage, only a new identity keeps a source from acknowledging other messages under the sequences it has.
    if is_new_history || (!keeps_all && !saves_lineage && asset.config.retention != Retention::Limits) {
        next.emptied = cx.now.wall.0;
    }
    if (is_new_history || !keeps_all) && saves_lineage {
        let rivals = census.reports.iter().filter_map(|(_, other)| rival(survivor, other)).collect();
        next.begin_history(&asset.assignment, asset.config.storage, cx.now.wall.0, rivals);
    }
    let cause = if is_forked {
        "an old copy of a store may have split its history, of which the shorter part is set aside; it"
    } else {
        "it has permanently lost its quorum, and"
    };
    let may_lack = !keeps_all && !is_new_history && !is_forked;
    let loss = if may_lack { "; it lacks any messages that only the lost replicas had" } else { "" };
    let damage = Damage::somewhere(format!("{cause} {outcome}{loss}"));
    let report = Report::new(&asset.account, &asset.config.name, Fault::Damaged(damage));
    tracing::warn!("{report}");
    advisory::fault(&cx.shared, &mut *cx.outgoing, report);
    Some(next)
}

/// The first file streams that will not get a leader until an administrator acts.
pub(super) fn waiting_streams(leader: &Leader, cx: &Context) -> Vec<WaitingStream> {
    let describe = |asset: &Asset| {
        let census = Census::take(leader, asset, cx.now.wall)?;
        let awaited = if asset.assignment.is_forked {
            let (id, _) = census.offline.first()?;
            format!("start server {:?}", cx.shared.cluster.load().server_name(id.node()))
        } else if matches!(census.decide(cx, asset), Verdict::AwaitStores) {
            "start its servers with their newest stores".to_owned()
        } else {
            return None;
        };
        let (account, name) = (&asset.account, &asset.config.name);
        let problem = format!(
            "stream '{account} > {name}' waits for a copy that may have more messages; {awaited}. Only if that is \
             impossible, request $JS.API.STREAM.RESCUE.{name} in its account, which can lose acknowledged messages"
        );
        Some(WaitingStream { nodes: asset.assignment.replicas.iter().map(|id| id.node()).collect(), problem })
    };
    let stranded = leader.stranded.groups().filter_map(|group| leader.overlay().group(group));
    let waiting = stranded.filter(|own| own.config.storage == Storage::File && !own.assignment.is_settled);
    waiting.filter_map(|asset| describe(asset)).take(PROBLEMS_MAX).collect()
}

/// Gives the unreplicated memory streams of a restarted server a new epoch, if they ever had other replicas.
/// One of those may have missed its removal, and would offer its messages as the basis of a snapshot.
pub(super) fn renew_memory_streams(leader: &mut Leader, meta: &mut MetaGroup, node: NodeId) {
    let is_affected = |asset: &&std::sync::Arc<Asset>| {
        let assignment = &asset.assignment;
        asset.config.storage == Storage::Memory
            && assignment.is_sole()
            && assignment.version > 0
            && assignment.replica_on(node).is_some()
    };
    let assets = leader.overlay().all().filter(is_affected);
    let commands = assets.map(|asset| assign(asset, asset.assignment.refound(node).settle()));
    for command in commands.collect::<Vec<_>>() {
        leader.propose(meta, command);
    }
}

/// The newest voter sets that a replica knows. Empty if none has joined the group.
fn voter_sets<'a>(reports: &[(ReplicaId, &'a Survivor)]) -> &'a [Vec<ReplicaId>] {
    let members =
        reports.iter().map(|(_, survivor)| *survivor).filter(|survivor| !survivor.voters.is_empty());
    members.max_by_key(|survivor| survivor.membership_index).map_or(&[], |own| &own.voters)
}

/// Describes a copy of a forked stream that ends differently from the founder's.
fn rival(founder: &Survivor, other: &Survivor) -> Option<Rival> {
    let (end, last) = (founder.last_message?, other.last_message?);
    // The second side began with the start of a server.
    let early = [last, other.before_start?].into_iter().find(|(_, time)| *time <= end.1);
    (last != end).then(|| Rival { last_sequence: last.0, early_message: early.unwrap_or_default() })
}

/// The replica of a forked stream that has stored the most messages. The terms of two histories cannot be compared,
/// and consumers lengthen a log too, so its length decides only a tie, or beside a release that reports nothing else.
fn choose_history<'a>(reports: &[(ReplicaId, &'a Survivor)]) -> Option<(ReplicaId, &'a Survivor)> {
    let are_counted = reports.iter().all(|(_, own)| own.log.is_none() || own.last_message.is_some());
    reports.iter().copied().max_by_key(|(_, own)| {
        let sequence = own.last_message.filter(|_| are_counted).map(|(sequence, _)| sequence);
        own.log.map(|(epoch, term, index)| (epoch, sequence, index, term))
    })
}

/// Whether the founder's copy is known to have every message that another one has committed.
fn contains(founder: &Survivor, other: &Survivor, is_forked: bool) -> bool {
    // A partial copy reports index zero.
    let (Some((epoch, _, 1..)), Some((other_epoch, _, 1..))) = (founder.log, other.log) else { return false };
    if is_forked {
        founder.last_message.is_some() && founder.last_message == other.last_message
    } else {
        founder.is_sound && epoch == other_epoch && founder.log >= other.log
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_that_awaits_a_snapshot_is_intact_unless_its_log_is_longer() {
        let intact = Survivor { log: Some((0, 1, 7)), is_intact: true, ..Survivor::default() };
        for (index, state) in [(7, Voter::Intact), (8, Voter::Damaged)] {
            let held = Survivor { held_log: Some((0, 1, index)), ..Survivor::default() };
            let census =
                Census { reports: vec![(ReplicaId(1), &intact), (ReplicaId(2), &held)], ..Census::default() };
            assert_eq!(census.voter(ReplicaId(2)), state);
        }
    }
}
