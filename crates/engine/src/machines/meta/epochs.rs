//! Decides whether a stream without a quorum starts a new epoch, and from which replica.
//!
//! A new epoch may lose acknowledged messages. It starts by itself only if nothing can be lost, if the stream never
//! promised to survive what has happened, if its missing stores cannot return or had at most their last moments more
//! than a survivor, or if an administrator has removed the missing servers.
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
use crate::catalogue::{Asset, Assignment, ReplicaId, Rescue, ServerState};
use crate::peer::frame::Survivor;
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
    /// For each replica on a removed, offline server: whether the wait for it is over.
    removed: Vec<bool>,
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
                    census
                        .removed
                        .push(time >= if was_dead { DEAD_SERVER_WAIT } else { LEAVING_SERVER_WAIT });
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

    /// Whether waiting for the missing stores is of no use, because they are ephemeral or their end was witnessed.
    fn may_skip_missing(&self, cx: &Context) -> bool {
        let view = cx.shared.cluster.load();
        let is_ephemeral =
            |id: &ReplicaId| view.servers.get(&id.node()).is_some_and(|server| server.is_ephemeral);
        let voters = || voter_sets(&self.reports).iter().flatten();
        let is_covered = |voter: &ReplicaId| {
            self.reports.iter().any(|report| {
                intact_id(report) == Some(*voter)
                    || report.1.witnessed.contains(&voter.node()) && voters().any(|own| *own == report.0)
            })
        };
        let is_witnessed = !self.missing.is_empty() && voters().all(is_covered) && voters().next().is_some();
        let has_lost_stores =
            !self.missing.is_empty() || self.reports.iter().all(|(_, own)| own.log.is_none());
        has_lost_stores && self.reports.iter().all(|(id, _)| is_ephemeral(id))
            || is_witnessed && cx.shared.settings.load().cluster_id.is_none()
    }

    fn allowed(&self, cx: &Context, asset: &Asset) -> Rescue {
        let is_given_up = self.removed.iter().all(|is_over| *is_over);
        // A stream that stays on one server continues from the missing store if that returns.
        let awaits_store = !self.missing.is_empty() && asset.assignment.replicas.len() > 1;
        let may_lose = asset.config.storage == Storage::Memory
            || is_given_up && self.may_skip_missing(cx)
            || is_given_up && !awaits_store && (asset.config.num_replicas <= 1 || !self.removed.is_empty());
        match asset.assignment.rescue {
            Rescue::No if may_lose => Rescue::IfMajorityLost,
            rescue => rescue,
        }
    }
}

/// Starts a new epoch if every replica that is waited for has reported, and the rules allow it.
pub(super) fn refound(leader: &Leader, cx: &mut Context, asset: &Asset) -> Option<Assignment> {
    let census = Census::take(leader, asset, cx.now.wall);
    let census = census.filter(|census| census.may_skip_offline(asset))?;
    let is_forked = asset.assignment.is_forked;
    let (id, survivor) = if is_forked {
        choose_history(&census.reports)?
    } else {
        choose_survivor(&census.reports, census.allowed(cx, asset))?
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
    let keeps_all =
        if is_forked { next.contained.len() == next.replicas.len() } else { is_lossless(&census.reports) };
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

/// Names the file streams that will not get a leader until an administrator acts.
pub(super) fn problems(leader: &Leader, cx: &Context) -> Vec<String> {
    let describe = |asset: &Asset| {
        let census = Census::take(leader, asset, cx.now.wall)?;
        let awaited = if asset.assignment.is_forked {
            let (id, _) = census.offline.first()?;
            format!("start server {:?}", cx.shared.cluster.load().server_name(id.node()))
        } else if census.offline.is_empty()
            && census.removed.iter().all(|is_over| *is_over)
            && census.allowed(cx, asset) == Rescue::No
            && !can_elect(&census.reports)
            && choose_survivor(&census.reports, Rescue::No).is_none()
        {
            "start its servers with their newest stores".to_owned()
        } else {
            return None;
        };
        let (account, name) = (&asset.account, &asset.config.name);
        Some(format!(
            "stream '{account} > {name}' waits for a copy that may have more messages; {awaited}. Only if that is \
             impossible, request $JS.API.STREAM.RESCUE.{name} in its account, which can lose acknowledged messages"
        ))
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

/// Whether enough of `ids` are in each voter set. `is_enough` compares twice their number with the size of the set.
fn has_share(
    reports: &[(ReplicaId, &Survivor)],
    ids: impl Iterator<Item = ReplicaId> + Clone,
    is_enough: fn(&usize, &usize) -> bool,
) -> bool {
    let (sets, count) =
        (voter_sets(reports), |set: &[ReplicaId]| ids.clone().filter(|id| set.contains(id)).count());
    !sets.is_empty() && sets.iter().all(|set| is_enough(&(2 * count(set)), &set.len()))
}

fn can_elect(reports: &[(ReplicaId, &Survivor)]) -> bool {
    has_share(reports, reports.iter().map(|(id, _)| *id), usize::gt)
}

fn intact_id((id, own): &(ReplicaId, &Survivor)) -> Option<ReplicaId> {
    own.is_intact.then_some(*id).or(own.former_id)
}

/// Half of the voters are no majority, but they share a member with every majority. A voter that awaits a snapshot
/// counts if it would vote for the best intact one.
fn is_lossless(reports: &[(ReplicaId, &Survivor)]) -> bool {
    let best =
        reports.iter().filter(|report| intact_id(report).is_some()).filter_map(|(_, own)| own.log).max();
    let would_vote =
        |own: &Survivor| own.held_log.zip(best).is_some_and(|(held, best)| held.0 == best.0 && held <= best);
    let ids = reports
        .iter()
        .filter_map(|report| intact_id(report).or_else(|| would_vote(report.1).then_some(report.0)));
    has_share(reports, ids, usize::ge)
}

/// Describes a copy of a forked stream that ends differently from the founder's.
fn rival(founder: &Survivor, other: &Survivor) -> Option<Rival> {
    let (end, last) = (founder.last_message?, other.last_message?);
    // The second side began with the start of a server.
    let early = [last, other.before_start?].into_iter().find(|(_, time)| *time <= end.1);
    (last != end).then(|| Rival { last_sequence: last.0, early_message: early.unwrap_or_default() })
}

/// The replica that a new epoch starts from, or `None` if the group has to wait.
fn choose_survivor<'a>(
    reports: &[(ReplicaId, &'a Survivor)],
    allowed: Rescue,
) -> Option<(ReplicaId, &'a Survivor)> {
    let is_lossless = is_lossless(reports);
    let sound = reports.iter().filter(|(_, own)| own.is_sound).map(|(id, _)| *id);
    let may_refound = match allowed {
        Rescue::No => !can_elect(reports) && is_lossless,
        Rescue::IfMajorityLost => !can_elect(reports),
        // The reports may date from an election that has ended since.
        Rescue::Forced => !has_share(reports, sound, usize::gt),
    };
    let candidates =
        reports.iter().filter(|report| may_refound && (intact_id(report).is_some() || !is_lossless));
    candidates.max_by_key(|(_, survivor)| (survivor.log, survivor.is_intact)).copied()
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

    /// Replicas 1 to `voters` were the voters. Those in `intact` remain, with these last indexes.
    fn choose(voters: u64, intact: &[u64], allowed: Rescue) -> Option<u64> {
        let voter = |index: &u64| Survivor {
            log: Some((0, 1, *index)),
            is_intact: true,
            is_sound: true,
            voters: vec![(1..=voters).map(ReplicaId).collect()],
            ..Survivor::default()
        };
        let (survivors, wiped): (Vec<_>, _) = (intact.iter().map(voter).collect(), Survivor::default());
        let reports: Vec<_> = (1..).map(ReplicaId).zip(&survivors).chain([(ReplicaId(99), &wiped)]).collect();
        choose_survivor(&reports, allowed).map(|(id, _)| id.0)
    }

    #[test]
    fn a_group_that_can_elect_is_left_alone() {
        assert_eq!(choose(3, &[5, 7], Rescue::IfMajorityLost), None);
        assert_eq!(choose(3, &[5, 7], Rescue::Forced), None);
    }

    #[test]
    fn a_possible_loss_needs_permission() {
        assert_eq!(choose(5, &[7, 5], Rescue::No), None);
        assert_eq!(choose(5, &[7, 5], Rescue::IfMajorityLost), Some(1));
        assert_eq!(choose(3, &[], Rescue::No), None);
        assert_eq!(choose(3, &[], Rescue::IfMajorityLost), Some(99));
    }

    #[test]
    fn a_voter_that_awaits_a_snapshot_counts_unless_its_log_is_longer() {
        let voters = vec![(1..=4).map(ReplicaId).collect()];
        let intact = Survivor { log: Some((0, 1, 7)), is_intact: true, voters, ..Survivor::default() };
        for (index, founder) in [(7, Some(1)), (8, None)] {
            let held = Survivor { held_log: Some((0, 1, index)), ..Survivor::default() };
            let chosen = choose_survivor(&[(ReplicaId(1), &intact), (ReplicaId(2), &held)], Rescue::No);
            assert_eq!(chosen.map(|(id, _)| id.0), founder);
        }
    }

    #[test]
    fn half_of_the_voters_continue_without_permission() {
        assert_eq!(choose(2, &[5], Rescue::No), Some(1));
        assert_eq!(choose(4, &[5, 7], Rescue::No), Some(2));
    }
}
