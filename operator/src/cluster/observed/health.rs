//! The state of the meta group and the streams' Raft groups, assembled from the servers' reports.
//!
//! A replica that rebalancing adds may lag, because the old replicas serve until it has caught up. Any other lagging
//! replica delays restarts. The state is then `CatchingUp` during a grace period, and degraded afterwards.

use std::collections::BTreeSet;

use api::monitor::MetaClusterInfo;
use crd::nats_cluster::status::MetaGroup;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use crate::live::server::{Server, count};
use crate::nats::system::{Group, JetStreamReport};

/// The most streams named in a status field or message.
pub const NAMES_MAX: usize = 20;
/// The name of the meta group among the streams' groups.
const META_GROUP: &str = "the meta group";

/// Input of [`Health::assess`].
#[derive(Clone, Copy)]
pub struct Input<'a> {
    /// A server's name is this prefix followed by its pod's ordinal.
    pub prefix: &'a str,
    /// The current size of the StatefulSet.
    pub replicas: i32,
    /// The pods that exist.
    pub servers: &'a [Server],
    /// The status written by the previous reconcile.
    pub recorded: &'a MetaGroup,
    /// Whether the recorded cluster id may be forgotten once every server reports an empty store.
    pub may_reset: bool,
    /// The NATS cluster name, if the meta group may have members in other clusters.
    pub linked_as: Option<&'a str>,
    /// The view of a meta leader in another cluster.
    pub foreign_leader: Option<&'a MetaClusterInfo>,
    /// Whether the cluster was healthy less than a grace period ago.
    pub is_lag_brief: bool,
    /// The current time.
    pub now: Timestamp,
}

/// The overall state, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// No server answers, or none belongs to a cluster yet.
    Unknown,
    /// A cluster id is recorded, but every server has an empty store.
    DataLost,
    /// Too few voters answer to elect a meta leader.
    QuorumLost,
    /// Enough voters answer, but none is the meta leader.
    MetaLeaderMissing,
    /// The meta group has an offline member that is not a pod of this cluster.
    MetaGroupDrift,
    /// A degraded group would lose its quorum with one more server.
    QuorumAtRisk,
    /// Some server or replica is not current.
    GroupsLagging,
    /// Every server follows the meta leader, and replicas have been behind only briefly.
    CatchingUp,
    /// Every server has joined and every replica is current.
    AllCurrent,
}

/// A reason why a server cannot be relied on.
#[derive(Clone, Debug)]
struct Fault {
    server: String,
    /// Completes the sentence "waiting for ...".
    waiting_for: String,
}

/// Raft health of a cluster.
#[derive(Clone, Debug)]
pub struct Health {
    /// The status to publish, with the cluster id that servers must have.
    pub meta: MetaGroup,
    /// The overall state.
    pub state: State,
    /// Servers that answer and hold this cluster's data.
    pub survivors: Vec<String>,
    /// The survivors that can vote in the meta group.
    pub voters: Vec<String>,
    /// Offline members that are not pods of this cluster.
    pub strangers: Vec<String>,
    /// The smallest StatefulSet size that includes every member.
    pub span: i32,
    /// Whether the meta group has members in linked clusters. They are never waited for or removed.
    pub is_shared: bool,
    /// Whether the meta group has a quorum once every pod answers.
    pub can_regain_quorum: bool,
    /// The meta group and the groups of the streams, as their leaders see them.
    pub groups: Vec<Group>,
    /// Whether one more failure would stop the meta group.
    has_weak_meta: bool,
    faults: Vec<Fault>,
    /// Servers that answer but have no contact with the leader of a shared meta group.
    cut_off: Vec<String>,
    /// Like `faults`, but without those that follow from a server being in `cut_off`.
    local_faults: Vec<Fault>,
}

/// The smallest StatefulSet size that includes all of `members`.
#[must_use]
pub fn span(prefix: &str, members: &[String]) -> i32 {
    members.iter().filter_map(|name| ordinal(prefix, name)).max().map_or(0, |highest| highest + 1)
}

fn ordinal(prefix: &str, name: &str) -> Option<i32> {
    let ordinal = name.strip_prefix(prefix)?.parse().ok()?;
    (0..crd::nats_cluster::REPLICAS_MAX).contains(&ordinal).then_some(ordinal)
}

impl Health {
    /// Evaluates the servers' reports. Missing information never counts as healthy.
    #[must_use]
    pub fn assess(input: &Input<'_>) -> Self {
        let server = |ordinal| input.servers.iter().find(|server| server.ordinal == ordinal);
        let all_empty = input.replicas > 0 && (0..input.replicas).all(|n| server(n).is_some_and(is_empty));
        let mut meta =
            if all_empty && input.may_reset { MetaGroup::default() } else { input.recorded.clone() };
        meta.cluster_id = joined_id(input).or(meta.cluster_id).or_else(|| agreed_id(input.servers));
        let has_data = |server: &&Server| {
            server.cluster_id().is_some() && server.cluster_id() == meta.cluster_id.as_deref()
        };
        let survivors: Vec<&Server> = input.servers.iter().filter(has_data).collect();
        let views = || survivors.iter().filter_map(|server| Some((&server.name, server.meta()?)));
        // Two servers claim leadership while a deposed leader is cut off. Neither view is trusted then.
        let leaders: Vec<_> = views().filter(|(name, view)| view.leader == **name).collect();
        let foreign = input.foreign_leader.filter(|view| Some(&view.cluster_id) == meta.cluster_id.as_ref());
        let leader = match (&leaders[..], foreign) {
            ([(_, view)], None) => Some(*view),
            ([], foreign) => foreign,
            _ => None,
        };
        let groups = record(input, &mut meta, leader, views().map(|(_, view)| view.cluster_size).max());
        let is_shared = !meta.linked_members.is_empty();
        let led = survivors.iter().filter_map(|server| server.jetstream()).flat_map(led_groups);
        let groups: Vec<Group> = groups.into_iter().chain(led).collect();
        let at_risk: BTreeSet<_> =
            groups.iter().filter(|group| is_at_risk(group)).map(|group| &group.name).collect();
        let has_weak_meta = at_risk.iter().any(|name| *name == META_GROUP);
        meta.groups_at_risk = at_risk.into_iter().take(NAMES_MAX).cloned().collect();

        let cut_off = if is_shared { cut_off(&survivors, leader) } else { Vec::new() };
        let (faults, local_faults) =
            (faults(input, &meta, &groups, &[]), faults(input, &meta, &groups, &cut_off));
        let strangers = strangers(input, &meta, leader);
        let quorum = quorum(views().map(|(_, view)| view), &meta);
        let voters: Vec<String> =
            views().filter(|(_, view)| !view.non_voter).map(|(name, _)| name.clone()).collect();
        let state = match leader {
            // The other clusters may have the data and the quorum, so neither a reset nor a rescue is offered.
            None if is_shared && input.replicas > 0 => State::MetaLeaderMissing,
            None if all_empty && meta.cluster_id.is_some() => State::DataLost,
            None if survivors.is_empty() => State::Unknown,
            None if voters.len() < quorum && views().all(|(_, view)| view.leader.is_empty()) => {
                State::QuorumLost
            }
            None => State::MetaLeaderMissing,
            Some(_) if !strangers.is_empty() => State::MetaGroupDrift,
            Some(_) if faults.is_empty() => State::AllCurrent,
            Some(_) => classify_lag(input, &meta),
        };
        meta.leaderless_streams = leaderless(state, &survivors, &groups);
        let silent =
            (0..input.replicas).filter(|n| server(*n).is_none_or(|server| server.meta().is_none())).count();
        let survivors = survivors.iter().map(|server| server.name.clone()).collect();
        Self {
            can_regain_quorum: voters.len() + silent >= quorum,
            span: span(input.prefix, &meta.members),
            meta,
            state,
            survivors,
            voters,
            strangers,
            is_shared,
            groups,
            has_weak_meta,
            faults,
            cut_off,
            local_faults,
        }
    }

    /// The reason to delay a restart of `server` that keeps its volume. A server without contact to its super-cluster
    /// does not wait for the meta group, because it adds nothing to that quorum and the restart may repair the link.
    #[must_use]
    pub fn restart_obstacle(&self, server: &str) -> Option<String> {
        if !self.cut_off.iter().any(|name| name == server) {
            return self.obstacle(Some(server));
        }
        Some(self.local_faults.iter().find(|fault| fault.server != server)?.waiting_for.clone())
    }

    /// The reason to delay the replacement of a volume, if other clusters share the meta group. Unlike a restart, a
    /// lost store can end the quorum permanently, so the members in other clusters must be healthy too.
    #[must_use]
    pub fn wipe_obstacle(&self) -> Option<String> {
        let is_at_risk = self.meta.leader.is_none() || self.has_weak_meta;
        (self.is_shared && is_at_risk).then(|| "the meta group's members in other clusters".to_owned())
    }

    /// The first fault of a server other than `except`, or a missing meta leader.
    /// The text completes the sentence "waiting for ...".
    #[must_use]
    pub fn obstacle(&self, except: Option<&str>) -> Option<String> {
        self.obstacle_among(|server| Some(server) != except)
    }

    /// Like [`Self::obstacle`], but considers only the servers that `matters` selects.
    pub fn obstacle_among(&self, matters: impl Fn(&str) -> bool) -> Option<String> {
        if self.meta.leader.is_none() {
            return Some("a meta leader".to_owned());
        }
        let fault = self.faults.iter().find(|fault| matters(&fault.server))?;
        Some(fault.waiting_for.clone())
    }

    /// Whether the server is unreachable, has not joined, or has a replica that is not current.
    #[must_use]
    pub fn is_faulty(&self, server: &str) -> bool {
        self.faults.iter().any(|fault| fault.server == server)
    }

    /// The quorum that a rescue asks for. If no voter is left, the rescue uses the metadata of one survivor.
    #[must_use]
    pub fn rescue_quorum(&self) -> usize {
        self.voters.len().max(1)
    }

    /// The annotation value that authorizes a rescue. It names the new quorum and the start of this outage,
    /// so an annotation left over from an earlier outage has no effect.
    #[must_use]
    pub fn rescue_token(&self) -> Option<String> {
        let since = self.meta.leaderless_since.as_ref().filter(|_| self.state == State::QuorumLost)?;
        Some(format!("{}@{}", self.rescue_quorum(), since.0.as_second()))
    }
}

/// The state of a cluster with a meta leader and faults. `CatchingUp` requires that every server knows that leader.
fn classify_lag(input: &Input<'_>, meta: &MetaGroup) -> State {
    let has_leader = |server: &Server| server.meta().is_some_and(|view| !view.leader.is_empty());
    if input.is_lag_brief && count(input.servers, has_leader) >= input.replicas {
        State::CatchingUp
    } else if meta.groups_at_risk.is_empty() {
        State::GroupsLagging
    } else {
        State::QuorumAtRisk
    }
}

fn is_empty(server: &Server) -> bool {
    server.meta().is_some() && server.cluster_id().is_none()
}

/// The streams that one server reports as leaderless, and that no server leads. Empty unless the cluster is degraded,
/// so that ordinary elections are not reported.
fn leaderless(state: State, servers: &[&Server], led: &[Group]) -> Vec<String> {
    if !matches!(state, State::QuorumAtRisk | State::GroupsLagging) {
        return Vec::new();
    }
    let reported = servers.iter().filter_map(|server| server.faults()?.leaderless.as_ref());
    let mut names: BTreeSet<_> = reported.flatten().collect();
    for group in led {
        names.remove(&group.name);
    }
    names.into_iter().take(NAMES_MAX).cloned().collect()
}

/// The groups that a server leads. The replicas that rebalancing adds or removes are neither behind nor voters.
fn led_groups(report: &JetStreamReport) -> impl Iterator<Item = Group> {
    report.groups.iter().flatten().cloned().map(|mut group| {
        if report.moving_streams.contains(&group.name) {
            group.behind.retain(|server| !group.pending.contains(server));
            group.non_voters.extend(group.pending.iter().cloned());
        }
        group
    })
}

/// The error of a server's health check, unless only streams that are being rebalanced fail it.
fn health_error(report: &JetStreamReport) -> Option<&String> {
    let is_moving = report.unhealthy_streams.as_ref().is_some_and(|it| it.is_subset(&report.moving_streams));
    report.health_error.as_ref().filter(|_| !is_moving)
}

/// The offline members that belong to neither this cluster nor a linked one.
fn strangers(input: &Input<'_>, meta: &MetaGroup, leader: Option<&MetaClusterInfo>) -> Vec<String> {
    let offline = leader.iter().flat_map(|view| &view.replicas).filter(|peer| peer.offline);
    let is_stranger =
        |name: &String| ordinal(input.prefix, name).is_none() && !meta.linked_members.contains(name);
    offline.map(|peer| peer.name.clone()).filter(is_stranger).collect()
}

/// The number of votes that elect a meta leader. A rescue lowers the number that the servers report.
fn quorum<'a>(views: impl Iterator<Item = &'a MetaClusterInfo>, meta: &MetaGroup) -> usize {
    let reported = views.map(|view| view.quorum_needed).max().filter(|needed| *needed > 0);
    usize::try_from(reported.unwrap_or(meta.size / 2 + 1)).unwrap_or(usize::MAX)
}

/// Updates the status from the leader's view, or else from the largest size reported. Returns the meta group.
fn record(
    input: &Input<'_>,
    meta: &mut MetaGroup,
    leader: Option<&MetaClusterInfo>,
    size: Option<i64>,
) -> Option<Group> {
    let now = input.now;
    if input.linked_as.is_none() {
        meta.linked_members.clear();
    }
    meta.leader = leader.map(|view| view.leader.clone());
    let Some(view) = leader else {
        meta.size = size?;
        // The API server stores whole seconds.
        meta.leaderless_since
            .get_or_insert_with(|| Time(Timestamp::from_second(now.as_second()).unwrap_or(now)));
        return None;
    };
    let group = Group::new(META_GROUP.to_owned(), &view.leader, &view.replicas);
    meta.members = group.members.iter().cloned().collect();
    let clusters =
        view.replicas.iter().map(|peer| (&peer.name, &peer.cluster)).chain([(&view.leader, &view.name)]);
    let linked = clusters
        .filter(|(_, cluster)| input.linked_as.is_some_and(|own| !cluster.is_empty() && *cluster != own));
    meta.linked_members = linked.map(|(name, _)| name.clone()).collect();
    meta.linked_members.sort();
    meta.size = view.cluster_size;
    meta.leaderless_since = None;
    Some(group)
}

/// The servers that know no meta leader or do not reach it. A link may be down in one direction only.
fn cut_off(survivors: &[&Server], leader: Option<&MetaClusterInfo>) -> Vec<String> {
    let is_cut_off = |server: &&&Server| {
        let is_unheard = match leader {
            Some(view) => view.replicas.iter().any(|peer| peer.offline && peer.name == server.name),
            None => {
                server.links.as_ref().is_some_and(|links| links.gateways.is_empty() && links.hubs.is_empty())
            }
        };
        is_unheard || server.meta().is_some_and(|view| view.leader.is_empty())
    };
    survivors.iter().filter(is_cut_off).map(|server| server.name.clone()).collect()
}

/// The id of a super-cluster, once all servers have joined it. It replaces the recorded id, since a cluster without
/// streams adopts the super-cluster's.
fn joined_id(input: &Input<'_>) -> Option<String> {
    let was_alone = input.linked_as.is_some() && input.recorded.linked_members.is_empty();
    let has_joined = |ordinal| {
        let server = input.servers.iter().find(|server| server.ordinal == ordinal);
        server.and_then(Server::meta).is_some_and(|view| view.cluster_size > i64::from(input.replicas))
    };
    agreed_id(input.servers).filter(|_| was_alone && (0..input.replicas).all(has_joined))
}

/// The cluster id, if all servers that have one agree on it.
fn agreed_id(servers: &[Server]) -> Option<String> {
    let mut ids = servers.iter().filter_map(Server::cluster_id);
    let first = ids.next()?;
    ids.all(|id| id == first).then(|| first.to_owned())
}

fn is_at_risk(group: &Group) -> bool {
    let [voters, behind] =
        [&group.members, &group.behind].map(|all| all.difference(&group.non_voters).count());
    behind > 0 && voters - behind <= voters / 2 + 1
}

/// At most one fault per server: its own report first, then the view of the groups' leaders.
fn faults(input: &Input<'_>, meta: &MetaGroup, groups: &[Group], excused: &[String]) -> Vec<Fault> {
    let mut faults = Vec::new();
    for ordinal in 0..input.replicas {
        let name = format!("{}{ordinal}", input.prefix);
        let server = input.servers.iter().find(|server| server.ordinal == ordinal);
        if let Some(goal) = unmet(server, meta, excused.contains(&name)) {
            faults.push(Fault { waiting_for: format!("{name} to {goal}"), server: name });
        }
    }
    for group in groups {
        // A lagging server of another cluster is a fault only if a stream's quorum is at risk, as during a move.
        let counts_all = group.name != META_GROUP && is_at_risk(group);
        let is_excused = |name: &String| group.name == META_GROUP && excused.contains(name);
        let counts = |name: &&String| counts_all || !(meta.linked_members.contains(name) || is_excused(name));
        for server in group.behind.iter().filter(counts) {
            if faults.iter().all(|fault| fault.server != *server) {
                let waiting_for = format!("{server} to catch up on {}", group.name);
                faults.push(Fault { server: server.clone(), waiting_for });
            }
        }
    }
    faults
}

/// The next thing that a server must do to count as a healthy member.
fn unmet(server: Option<&Server>, meta: &MetaGroup, is_cut_off: bool) -> Option<String> {
    let Some((server, jetstream)) = server.and_then(|server| Some((server, server.jetstream()?))) else {
        return Some("be reachable and run JetStream".to_owned());
    };
    let Some(id) = server.cluster_id() else {
        return Some("join the meta group".to_owned());
    };
    if Some(id) != meta.cluster_id.as_deref() {
        return Some(format!("join the meta group (its volume belongs to another JetStream cluster, {id})"));
    }
    if !meta.members.contains(&server.name) {
        return Some("join the meta group (a removed server rejoins after 5 minutes)".to_owned());
    }
    // Without a meta leader the health check always fails. The streams' leaders still report who is behind.
    if let Some(health_error) = health_error(jetstream).filter(|_| !is_cut_off) {
        return Some(format!("become healthy ({health_error})"));
    }
    jetstream.groups.is_none().then(|| "list its Raft groups".to_owned())
}
