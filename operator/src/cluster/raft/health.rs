//! The state of the meta group and the streams' Raft groups, assembled from the servers' reports.

use std::collections::BTreeSet;

use crd::nats_cluster::status::MetaGroup;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use crate::cluster::facts::Server;
use crate::nats::system::Group;

/// The most streams named in a status field or message.
pub const NAMES_MAX: usize = 20;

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
    /// Whether the pinned id may be dropped once every server is known to be empty.
    pub may_reset: bool,
    /// The current time.
    pub now: Timestamp,
}

/// The overall state, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// No server answers, or none belongs to a cluster yet.
    Unknown,
    /// The cluster id is pinned and every server is empty.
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
    /// The status to publish. Its `cluster_id` is the id to pin.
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
    faults: Vec<Fault>,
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
        let is_empty = |server: &Server| server.meta().is_some() && server.cluster_id().is_none();
        let all_empty = input.replicas > 0 && (0..input.replicas).all(|n| server(n).is_some_and(is_empty));
        let mut meta =
            if all_empty && input.may_reset { MetaGroup::default() } else { input.recorded.clone() };
        meta.cluster_id = meta.cluster_id.or_else(|| agreed_id(input.servers));
        let has_data = |server: &&Server| {
            server.cluster_id().is_some() && server.cluster_id() == meta.cluster_id.as_deref()
        };
        let survivors: Vec<&Server> = input.servers.iter().filter(has_data).collect();
        let views = || survivors.iter().filter_map(|server| Some((&server.name, server.meta()?)));
        // Two servers claim leadership while a deposed leader is cut off. Neither view is trusted then.
        let leaders: Vec<_> = views().filter(|(name, view)| view.leader == **name).collect();
        let leader = if let [(_, view)] = leaders[..] { Some(view) } else { None };

        let mut groups = Vec::new();
        meta.leader = leader.map(|view| view.leader.clone());
        if let Some(view) = leader {
            let group = Group::new("the meta group".to_owned(), &view.leader, &view.replicas);
            meta.members = group.members.iter().cloned().collect();
            meta.size = view.cluster_size;
            meta.leaderless_since = None;
            groups.push(group);
        } else if let Some(size) = views().map(|(_, view)| view.cluster_size).max() {
            meta.size = size;
            // The API server stores whole seconds.
            let now = Timestamp::from_second(input.now.as_second()).unwrap_or(input.now);
            meta.leaderless_since.get_or_insert(Time(now));
        }
        let led = survivors.iter().filter_map(|server| server.jetstream()?.groups.as_ref()).flatten();
        let groups: Vec<&Group> = groups.iter().chain(led).collect();
        let at_risk: BTreeSet<_> =
            groups.iter().filter(|group| is_at_risk(group)).map(|group| &group.name).collect();
        meta.groups_at_risk = at_risk.into_iter().take(NAMES_MAX).cloned().collect();

        let faults = faults(input, &meta, &groups);
        let offline = leader.iter().flat_map(|view| &view.replicas).filter(|peer| peer.offline);
        let strangers: Vec<String> = offline
            .map(|peer| peer.name.clone())
            .filter(|name| ordinal(input.prefix, name).is_none())
            .collect();
        let quorum = views().map(|(_, view)| view.quorum_needed).max().filter(|needed| *needed > 0);
        let quorum = usize::try_from(quorum.unwrap_or(meta.size / 2 + 1)).unwrap_or(usize::MAX);
        let voters: Vec<String> =
            views().filter(|(_, view)| !view.non_voter).map(|(name, _)| name.clone()).collect();
        let state = match leader {
            None if all_empty && meta.cluster_id.is_some() => State::DataLost,
            None if survivors.is_empty() => State::Unknown,
            None if voters.len() < quorum && views().all(|(_, view)| view.leader.is_empty()) => {
                State::QuorumLost
            }
            None => State::MetaLeaderMissing,
            Some(_) if !strangers.is_empty() => State::MetaGroupDrift,
            Some(_) if !meta.groups_at_risk.is_empty() => State::QuorumAtRisk,
            Some(_) if !faults.is_empty() => State::GroupsLagging,
            Some(_) => State::AllCurrent,
        };
        let survivors = survivors.iter().map(|server| server.name.clone()).collect();
        Self { span: span(input.prefix, &meta.members), meta, state, survivors, voters, strangers, faults }
    }

    /// Why the cluster cannot do without the server `except`, or, given `None`, why it is not fully healthy.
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

    /// The quorum that a rescue asks for. With no voter left, it continues from one survivor's catalogue.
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

/// The cluster id, if all servers that have one agree on it.
fn agreed_id(servers: &[Server]) -> Option<String> {
    let mut ids = servers.iter().filter_map(Server::cluster_id);
    let first = ids.next()?;
    ids.all(|id| id == first).then(|| first.to_owned())
}

fn is_at_risk(group: &Group) -> bool {
    !group.behind.is_empty() && group.members.len() - group.behind.len() <= group.members.len() / 2 + 1
}

/// At most one fault per server: its own report first, then the view of the groups' leaders.
fn faults(input: &Input<'_>, meta: &MetaGroup, groups: &[&Group]) -> Vec<Fault> {
    let mut faults = Vec::new();
    for ordinal in 0..input.replicas {
        let name = format!("{}{ordinal}", input.prefix);
        if let Some(goal) = unmet(input.servers.iter().find(|server| server.ordinal == ordinal), meta) {
            faults.push(Fault { waiting_for: format!("{name} to {goal}"), server: name });
        }
    }
    for group in groups {
        for server in &group.behind {
            if faults.iter().all(|fault| fault.server != *server) {
                let waiting_for = format!("{server} to catch up on {}", group.name);
                faults.push(Fault { server: server.clone(), waiting_for });
            }
        }
    }
    faults
}

/// The next thing that a server must do to count as a healthy member.
fn unmet(server: Option<&Server>, meta: &MetaGroup) -> Option<String> {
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
        let hint = "a removed server rejoins after 5 minutes, or at once if its PVC is deleted";
        return Some(format!("join the meta group ({hint})"));
    }
    if let Some(trouble) = &jetstream.trouble {
        return Some(format!("become healthy ({trouble})"));
    }
    jetstream.groups.is_none().then(|| "list its Raft groups".to_owned())
}
