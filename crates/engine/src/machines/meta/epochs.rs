//! Collects the facts about a stream without a quorum for the [policy](crate::planning::quorum), and starts a new epoch
//! on its verdict.
//!
//! If one of two voters needs a snapshot, its longer log can keep the other from being elected. A new epoch
//! then starts after 6 s without a leader, and loses nothing.
//!
//! After a fork, a reader that may have followed the discarded side goes back to the fork, or to the start if
//! that is unknown. A rescued, rolled-back or emptied mirror shares all sequences with its old history,
//! because it fetches its messages again.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::request::ServerRescue;
use api::jetstream::stream::Storage;
use jetstream::stream::Rival;
use multiraft::NodeId;
use store::stream::Damage;

use super::context::Context;
use super::decide::{Decision, assign};
use super::leader::Leader;
use super::raft::MetaGroup;
use crate::base::health::{Fault, Report};
use crate::catalogue::{Asset, Assignment, ReplicaId, Rescue, Server, ServerState};
use crate::peer::cluster::{ClusterView, WaitingStream};
use crate::peer::frame::Survivor;
use crate::planning::quorum::{Candidate, Group, Medium, Verdict, Voter};
use crate::runtime::advisory;

/// Waiting streams that the health check names.
const PROBLEMS_MAX: usize = 16;

/// The state of a leaderless stream's replicas.
#[derive(Default)]
struct Census<'a> {
    reports: Vec<(ReplicaId, &'a Survivor)>,
    /// The replicas on offline servers that may return.
    offline: Vec<ReplicaId>,
    /// The replicas on servers that were removed while they were offline.
    removed: Vec<ReplicaId>,
    /// The servers of voters whose stores were replaced or set back. The newer stores may return.
    missing: Vec<NodeId>,
}

impl<'a> Census<'a> {
    /// Returns `None` while the report of an online replica is missing.
    fn take(leader: &'a Leader, cx: &Context, asset: &Asset) -> Option<Self> {
        let (mut census, servers) = (Self::default(), &leader.overlay().servers);
        for id in asset.assignment.replicas.iter().copied() {
            let went_offline = leader.presence.offline_since(id.node());
            let went_offline =
                went_offline.map(|since| cx.now.wall.saturating_sub(cx.now.monotonic.saturating_sub(since)));
            match (servers.get(id.node()).map(|server| (server.state, server.is_given_up)), went_offline) {
                (Some((ServerState::Replaced, _)) | None, _) => {}
                // The removal of a running server asks to move its streams, and gives up none. A removal from before
                // cluster version 7 records only its time.
                (Some((ServerState::Removed(at), is_given_up)), Some(time))
                    if is_given_up || time.0 <= at =>
                {
                    census.removed.push(id)
                }
                (_, Some(_)) => census.offline.push(id),
                (_, None) => census.reports.push((id, leader.stranded.get(asset, id)?)),
            }
        }
        let voters = voter_sets(&census.reports).iter().flatten().map(|id| id.node());
        let origin = asset.assignment.origin.iter().flat_map(|origin| origin.nodes.iter().copied());
        census.missing.extend(voters.chain(origin).filter(|node| servers.is_replaced(*node)));
        // An unreplicated stream has no other voter that would know which store has served it last.
        let has_last_copy = census.reports.iter().any(|(id, own)| {
            own.log.is_some_and(|(epoch, ..)| epoch >= asset.assignment.epoch)
                && !servers.get(id.node()).is_some_and(Server::is_set_back)
                && servers.predecessors(id.node()).next().is_none()
        });
        if asset.config.num_replicas <= 1 && census.removed.is_empty() && !has_last_copy {
            census.missing.extend(census.reports.iter().map(|(id, _)| id.node()));
        }
        Some(census)
    }

    /// Whether the voter has stopped cleanly with no entry that the best copy lacks, and that copy is an intact voter's.
    fn vouches(&self, id: ReplicaId) -> bool {
        let final_log =
            self.reports.iter().find_map(|(_, own)| own.final_log.filter(|log| log.replica == id));
        let best = self.reports.iter().max_by_key(|(_, own)| (own.log, own.is_intact));
        // A server that another replica hears is only cut off from the meta leader, and Raft needs no help.
        let mut heard = self.reports.iter().flat_map(|(_, own)| &own.reachable);
        final_log.zip(best).is_some_and(|(final_log, (best_id, best))| {
            best.is_intact
                && best.log >= final_log.end
                && voter_sets(&self.reports).iter().all(|set| set.contains(best_id))
                && !heard.any(|other| self.offline.contains(other))
        })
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
        match self.reports.iter().find(|(own, _)| *own == id) {
            Some((_, own)) if own.is_sound => Voter::Sound,
            Some((_, own)) if own.is_intact || would_vote(own) => Voter::Intact,
            Some(_) => Voter::Damaged,
            None if self.reports.iter().any(|(_, own)| own.former_id == Some(id)) => Voter::Returned,
            None if self.missing.contains(&id.node()) => Voter::Missing,
            None if self.offline.contains(&id) || self.removed.contains(&id) => Voter::Offline,
            None if self.vouches(id) => Voter::Vouching,
            None => Voter::Reset,
        }
    }

    fn decide(&self, cx: &Context, asset: &Asset) -> Verdict<(ReplicaId, &'a Survivor)> {
        let view = cx.shared.cluster.load();
        let is_ephemeral = |id: &ReplicaId| is_in_ephemeral_cluster(&view, id.node());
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
            awaits_server: !self.offline.is_empty(),
            has_missing_store: !self.missing.is_empty(),
            has_removed_server: !self.removed.is_empty(),
            medium: match asset.config.storage {
                Storage::Memory => Medium::Memory,
                Storage::File if self.reports.iter().all(|(id, _)| is_ephemeral(id)) => Medium::Ephemeral,
                Storage::File => Medium::Persistent,
            },
            is_unreplicated: asset.config.num_replicas <= 1,
            rescue: asset.assignment.rescue,
        };
        group.decide()
    }

    /// The server of an unreplicated stream that waits for nothing but another store of that server.
    fn awaited_store(&self, leader: &Leader, cx: &Context, asset: &Asset) -> Option<NodeId> {
        let Assignment { origin, replicas, is_forked, .. } = &*asset.assignment;
        let node = match (origin.as_deref().map(|origin| &origin.nodes[..]), &replicas[..]) {
            (Some([source]), _) => leader.overlay().servers.successor(*source),
            (None, [only]) => only.node(),
            _ => return None,
        };
        let waits = self.offline.is_empty() && matches!(self.decide(cx, asset), Verdict::AwaitStores);
        (waits && !is_forked && asset.config.num_replicas <= 1).then_some(node)
    }

    /// What the stream waits for, as a remedy. `None` if it needs no administrator, or only its servers to run.
    fn awaited(&self, cx: &Context, asset: &Asset) -> Option<String> {
        let view = cx.shared.cluster.load();
        let is_removed = |id: &ReplicaId| view.servers.get(&id.node()).is_some_and(|own| own.is_removed);
        let start = |id: &ReplicaId| format!("start server {:?}", view.server_name(id.node()));
        match self.decide(cx, asset) {
            _ if asset.assignment.is_forked => self.offline.first().map(start),
            Verdict::Elect | Verdict::Continue { .. } => None,
            _ if asset.config.storage == Storage::Memory => self.offline.first().map(start),
            Verdict::AwaitServer => self.offline.iter().find(|id| is_removed(id)).map(start),
            Verdict::AwaitStores => Some(match self.reports[..] {
                [(id, _)] if self.offline.is_empty() => format!("{} with its newest store", start(&id)),
                _ => "start its servers with their newest stores".to_owned(),
            }),
        }
    }
}

/// Whether all online servers of this one's cluster have ephemeral stores. A single one may only lack its volume.
fn is_in_ephemeral_cluster(view: &ClusterView, node: NodeId) -> bool {
    view.servers.get(&node).is_some_and(|own| {
        let mut members =
            view.servers.values().filter(|other| other.is_online && other.cluster == own.cluster);
        own.is_ephemeral && members.all(|other| other.is_ephemeral)
    })
}

/// Starts a new epoch if every replica that is waited for has reported, and the rules allow it.
pub(super) fn refound(leader: &Leader, cx: &mut Context, asset: &Asset) -> Option<Assignment> {
    let census = Census::take(leader, cx, asset)?;
    let is_forked = asset.assignment.is_forked;
    let ((id, survivor), may_lose) = if is_forked {
        (choose_history(&census.reports).filter(|_| census.offline.is_empty())?, true)
    } else {
        let Verdict::Continue { from, may_lose } = census.decide(cx, asset) else { return None };
        (from, may_lose)
    };
    let mut next = asset.assignment.refound(id.node());
    let contained = census.reports.iter().filter(|(_, other)| contains(survivor, other, is_forked));
    next.contained = contained.filter_map(|(id, _)| next.replica_on(id.node())).collect();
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
    if is_new_history {
        next.emptied = cx.now.wall.0;
    }
    if is_new_history || !keeps_all {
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

/// The streams that have no leader and are changing, with the state of their replicas.
fn stranded<'a>(leader: &'a Leader, cx: &'a Context) -> impl Iterator<Item = (&'a Asset, Census<'a>)> {
    let assets = leader.stranded.groups().filter_map(|group| leader.overlay().group(group));
    let unsettled = assets.filter(|asset| !asset.assignment.is_settled);
    unsettled.filter_map(|asset| Some((&**asset, Census::take(leader, cx, asset)?)))
}

/// The first streams that will not get a leader until an administrator acts.
pub(super) fn waiting_streams(leader: &Leader, cx: &Context) -> Vec<WaitingStream> {
    let waiting = stranded(leader, cx).filter_map(|(asset, census)| {
        Some((asset, census.awaited(cx, asset)?, census.awaited_store(leader, cx, asset)))
    });
    let waiting = Vec::from_iter(waiting.take(PROBLEMS_MAX));
    let describe = |(asset, awaited, store): &(&Asset, String, Option<NodeId>)| {
        let (account, name) = (&asset.account, &asset.config.name);
        let shared = store.filter(|_| waiting.iter().filter(|(.., other)| other == store).count() > 1);
        let for_all = shared.map_or_else(String::new, |node| {
            format!(
                ". $JS.API.SERVER.RESCUE with peer {:?}, in the system account, does that for all unreplicated streams \
                 of this server",
                cx.shared.cluster.load().server_name(node)
            )
        });
        let problem = format!(
            "stream '{account} > {name}' waits for a copy that may have more messages; {awaited}. Only if that is \
             impossible, request $JS.API.STREAM.RESCUE.{name} in its account, which can lose acknowledged \
             messages{for_all}"
        );
        WaitingStream { nodes: asset.assignment.replicas.iter().map(|id| id.node()).collect(), problem }
    };
    waiting.iter().map(describe).collect()
}

/// `SERVER.RESCUE`: lets the unreplicated streams that wait for another store of this server continue without it.
pub(super) fn give_up_stores(
    leader: &Leader,
    cx: &Context,
    request: &ServerRescue,
) -> Result<Decision, ApiError> {
    let (name, servers) = (&request.server, &leader.overlay().servers);
    let node = leader.planner(cx).active_server(name)?;
    if let Some(created) = request.volume_created {
        let last_start = servers.predecessors(node).map(|own| own.profile.started).max();
        if last_start.is_none_or(|start| i128::from(start) >= created.unix_nanos())
            || servers.get(node).is_some_and(Server::is_set_back)
        {
            return Err(ErrorCode::CLUSTER_RESCUE.because(format!(
                "the missing store of server {name:?} may be on its present volume; mount that, or omit volume_created"
            )));
        }
    }
    let waiting =
        stranded(leader, cx).filter(|(asset, census)| census.awaited_store(leader, cx, asset) == Some(node));
    let commands = Vec::from_iter(waiting.map(|(asset, _)| {
        assign(asset, Assignment { rescue: Rescue::IfMajorityLost, ..Assignment::clone(&asset.assignment) })
    }));
    if !commands.is_empty() {
        tracing::warn!(
            "JetStream gives up the missing store of server {name:?} for {} streams",
            commands.len()
        );
    }
    Ok(Decision { commands, ..Decision::default() })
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
