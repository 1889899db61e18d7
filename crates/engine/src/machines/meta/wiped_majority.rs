//! Collects the facts about a meta group without a leader for the [policy](crate::planning::quorum), and describes
//! its verdict.

use multiraft::NodeId;

use super::context::Context;
use super::member::Member;
use super::peers::{Peer, Peers};
use crate::catalogue::{Catalogue, Rescue, Server, ServerState};
use crate::peer::frame::Hello;
use crate::planning::quorum::{Candidate, Group, Medium, Verdict, Voter};

/// Ticks for which all servers have to be connected.
const CONNECTED_TICKS: u64 = 30;

/// The servers that may vote, as this one hears them.
struct Census<'a> {
    cx: &'a Context,
    member: &'a Member,
    peers: &'a Peers,
}

impl<'a> Census<'a> {
    /// `None` while the meta group has a leader.
    fn take(cx: &'a Context, member: &'a Member, peers: &'a Peers) -> Option<Self> {
        let has_leader =
            member.group.view().leader().is_some() || peers.has_meta_leader(member.group.catalogue.epoch());
        (!has_leader).then_some(Self { cx, member, peers })
    }

    /// The heartbeat of the process that runs under a server's name in its cluster, if there is just one and it has been
    /// connected for a while.
    fn hello(&self, server: &Server) -> Option<&'a Hello> {
        let is_namesake = |peer: &&Peer| {
            peer.hello.profile.name == server.profile.name
                && !server.profile.is_elsewhere(&peer.hello.profile)
        };
        let mut named = self.peers.heard().filter(is_namesake);
        let peer = named.next().filter(|_| named.next().is_none())?;
        let is_steady = self.cx.ticks >= peer.first_tick + CONNECTED_TICKS;
        (peer.is_online() && peer.is_verified() && is_steady).then_some(&peer.hello)
    }

    /// A server's state, and the end of its log if it runs with its own store.
    fn state(&self, server: &Server) -> (Voter, Option<(u64, u64)>) {
        let Member { identity, group, .. } = self.member;
        let (is_retired, log) = match self.hello(server) {
            _ if server.node == identity.node => (identity.is_meta_retired, group.log_end()),
            _ if server.state == ServerState::Replaced => return (Voter::Missing, None),
            Some(hello) if hello.profile.store != server.profile.store => return (Voter::Missing, None),
            Some(hello) if server.is_active() => (hello.retired_meta_replica.is_some(), hello.meta_log),
            _ => return (Voter::Offline, None),
        };
        // A replica that is not running reports term zero.
        let state = match log {
            _ if is_retired => Voter::Reset,
            (0, _) => Voter::Damaged,
            _ => Voter::Sound,
        };
        (state, Some(log))
    }

    /// The sets of voters. A replica that has given up its id, or has not joined under its new one, knows only who may vote.
    fn voters(&self) -> Vec<Vec<NodeId>> {
        let group = &self.member.group;
        let sets = match group.view().membership.filter(|members| !members.voters.is_empty()) {
            Some(members) => [&members.voters, &members.outgoing]
                .map(|set| Vec::from_iter(set.iter().map(|voter| voter.node())))
                .into(),
            None => {
                vec![Vec::from_iter(group.catalogue.servers.electorate().iter().map(|server| server.node))]
            }
        };
        sets.into_iter().filter(|set| !set.is_empty()).collect()
    }

    fn group(&self) -> Group<NodeId, ((u64, u64), NodeId)> {
        let Member { identity, group, .. } = self.member;
        let servers = &group.catalogue.servers;
        let state = |node: NodeId| servers.get(node).map_or(Voter::Offline, |server| self.state(server).0);
        let voters =
            Vec::from_iter(self.voters().into_iter().map(|set| set.into_iter().map(state).collect()));
        let has = |wanted| voters.iter().any(|set: &Vec<Voter>| set.contains(&wanted));
        let electorate = servers.electorate();
        let others = || electorate.iter().filter(|server| server.node != identity.node);
        let is_known = |server: &Server, hello: &Hello| {
            hello.profile.store == server.profile.store
                || hello.cluster == 0 && !hello.is_populated
                || has_returned(&group.catalogue, hello)
        };
        let candidate = |server: &&Server| {
            let (state, log) = self.state(server);
            Some(Candidate {
                id: server.node,
                log: Some((log?, server.node)),
                is_complete: state == Voter::Sound,
            })
        };
        let is_usable = !group.is_catalogue_suspect && group.view().membership.is_some();
        let are_ephemeral = self.cx.shared.settings.load().is_ephemeral
            && others().all(|server| self.hello(server).is_some_and(|hello| hello.is_ephemeral));
        // A catalogue that is older than this run may lack file streams.
        let is_volatile = || group.was_current() && has_only_memory_streams(self.cx, self.member, self.peers);
        Group {
            candidates: electorate.iter().filter(|_| is_usable).filter_map(candidate).collect(),
            // Nothing tells the remaining half of an epoch that the missing half has begun, or keeps it from serving
            // with that half until it hears of the rescue.
            is_half_enough: !is_pinned(self.cx, self.peers),
            awaits_server: has(Voter::Offline)
                || !others().all(|server| self.hello(server).is_some_and(|hello| is_known(server, hello))),
            has_missing_store: has(Voter::Missing),
            has_removed_server: false,
            medium: if are_ephemeral || is_volatile() { Medium::Ephemeral } else { Medium::Persistent },
            is_unreplicated: false,
            rescue: Rescue::No,
            voters,
        }
    }

    /// The names of the voters in one state, as a list.
    fn names(&self, wanted: Voter) -> Option<String> {
        let voters = self.voters().concat();
        let servers =
            self.member.group.catalogue.servers.iter().filter(|server| voters.contains(&server.node));
        let found = servers.filter(|server| self.state(server).0 == wanted);
        let names = Vec::from_iter(found.map(|server| server.profile.name.as_str()));
        (!names.is_empty()).then(|| names.join(", "))
    }
}

/// What an administrator has to do about a meta group whose voters have lost their stores or their ids.
pub(super) fn problems(cx: &Context, member: &Member, peers: &Peers) -> Vec<String> {
    const RESCUE: &str = "request $JS.API.META.RESCUE, which can lose acknowledged messages. Without a system user, see \
                          `myelin request --help`";
    let census = Census::take(cx, member, peers).filter(|own| own.group().decide() == Verdict::AwaitStores);
    let Some(census) = census else { return Vec::new() };
    let missing = census.names(Voter::Missing).map(|names| {
        format!(
            "the stores of servers {names} are missing, and may have the newest data; start these servers with their \
             volumes. Only if those are lost, {RESCUE}"
        )
    });
    let reset = census.names(Voter::Reset).map(|names| {
        format!(
            "the stores of servers {names} lack data that they had synced, and cannot vote; start all servers with \
             their newest volumes. If this remains, {RESCUE}"
        )
    });
    missing.into_iter().chain(reset).collect()
}

/// Why the meta group restarts from this server's catalogue, as a line for the server log. `None` if it does not.
pub(super) fn rescue_reason(cx: &Context, member: &Member, peers: &Peers) -> Option<&'static str> {
    match Census::take(cx, member, peers)?.group().decide() {
        Verdict::Continue { from, may_lose } if from == member.identity.node => Some(if may_lose {
            "the meta group has lost its majority, and has only ephemeral stores or memory streams; changes that only \
             the lost stores had are gone"
        } else {
            "half of the meta group's voters have lost their stores; the others have the whole catalogue"
        }),
        _ => None,
    }
}

/// Whether this server leaves its cluster for one that the successors of its lost majority have founded and filled, as
/// they do if their routes do not name this server.
pub(super) fn gives_way(cx: &Context, member: &Member, peers: &Peers) -> bool {
    let leads = |peer: &Peer| peer.hello.leads_meta && peer.hello.cluster == member.identity.cluster;
    if member.group.view().leader().is_some() || peers.heard().any(leads) {
        return false;
    }
    let census = Census { cx, member, peers };
    let is_in_other_cluster = |server: &&Server| {
        let hello = census.hello(server).filter(|hello| hello.profile.store != server.profile.store);
        hello
            .is_some_and(|hello| hello.is_populated && ![0, member.identity.cluster].contains(&hello.cluster))
    };
    member.group.catalogue.servers.electorate().iter().any(is_in_other_cluster)
        && !is_pinned(cx, peers)
        && census.group().gives_way()
}

/// Whether the others may replace a majority and continue without an administrator.
pub(super) fn is_replaceable(cx: &Context, member: &Member, peers: &Peers) -> bool {
    cx.shared.settings.load().is_ephemeral || has_only_memory_streams(cx, member, peers)
}

/// Whether no message depends on the stores, and no `cluster_id` asks to wait for them anyway.
fn has_only_memory_streams(cx: &Context, member: &Member, peers: &Peers) -> bool {
    !is_pinned(cx, peers) && !member.group.catalogue.has_file_streams()
}

fn is_pinned(cx: &Context, peers: &Peers) -> bool {
    cx.shared.settings.load().cluster_id.is_some()
        || peers.heard().any(|peer| peer.hello.pinned_cluster.is_some())
}

/// Whether the sender has started again on a store that was replaced, and has missed a rescue.
fn has_returned(catalogue: &Catalogue, hello: &Hello) -> bool {
    hello.is_before(catalogue.epoch())
        && catalogue.servers.iter().any(|Server { state, profile, .. }| {
            *state == ServerState::Replaced
                && profile.store == hello.profile.store
                && profile.boot != hello.profile.boot
        })
}
