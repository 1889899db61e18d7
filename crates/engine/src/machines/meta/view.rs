//! Builds and publishes the cluster view, and decides whether this server serves.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::monitor::{RebalanceInfo, UpgradeInfo};
use multiraft::NodeId;

use super::cluster_time::ClusterTime;
use super::context::Context;
use super::formation::Formation;
use super::later_epoch::HeardEpochs;
use super::member::Member;
use super::peers::{Peer, Peers};
use super::upgrade::{self, Upgrade};
use super::{epochs, liveness, wiped_majority};
use crate::base::clock::TICK;
use crate::base::wal_batch::Record;
use crate::catalogue::{Server, ServerState};
use crate::peer::cluster::{ClusterView, GroupStatus, ServerView, WaitingStream};
use crate::peer::frame::Hello;
use crate::runtime::input::ShardInput;

/// Ticks after a start for which R1 streams wait for a current catalogue. They then serve without one.
const GRACE_TICKS: u64 = 30;

fn describe(hello: &Hello) -> ServerView {
    ServerView {
        name: hello.profile.name.clone(),
        is_online: !hello.is_unavailable,
        version: hello.profile.version(),
        finalization: hello.finalization,
        is_leaving: hello.is_leaving,
        is_ephemeral: hello.is_ephemeral,
        is_extension: hello.profile.is_extension,
        unlinked_accounts: hello.unlinked_accounts.clone(),
        tags: hello.profile.tags.clone(),
        leaders: hello.leaders,
        meta_log: hello.meta_log,
        memory_used: hello.memory_used,
        storage_used: hello.storage_used,
        disk: hello.disk,
        room: hello.room,
        memory_room: hello.memory_room,
        rebalancing: hello.rebalancing,
        ..ServerView::default()
    }
}

/// The facts that a view is built from.
pub(super) struct ViewBuilder<'a> {
    pub(super) cx: &'a Context,
    pub(super) member: &'a Member,
    pub(super) peers: &'a Peers,
    pub(super) heard_epochs: &'a HeardEpochs,
    pub(super) time: &'a ClusterTime,
    /// This server's heartbeat.
    pub(super) own: Hello,
    pub(super) is_stalled: bool,
}

impl ViewBuilder<'_> {
    /// The view, and the state of each other server in it.
    pub(super) fn build(&self) -> (ClusterView, Vec<(NodeId, liveness::State)>) {
        let members = self.peers.members(&self.member.identity, &self.member.group);
        let mut view = self.build_view(&members);
        let supported = self.own.profile.version();
        view.upgrade = Upgrade { catalogue: &self.member.group.catalogue, view: &view, supported }.describe();
        let liveness = view.servers.keys().filter(|node| **node != view.node).map(|node| {
            let online = members.get(node).filter(|peer| peer.is_online() && !view.is_stalled);
            (*node, online.map(|peer| (peer.hello.profile.boot, peer.hello.stopped_leaders)))
        });
        let liveness = liveness.collect();
        (view, liveness)
    }

    fn describe_servers(&self, members: &BTreeMap<NodeId, &Peer>) -> BTreeMap<NodeId, ServerView> {
        let duration = |ticks: u64| TICK * u32::try_from(ticks).unwrap_or(u32::MAX);
        let mut servers = BTreeMap::new();
        for server in self.member.group.catalogue.servers.iter() {
            let silent_for = duration(self.cx.ticks - self.peers.last_heard.get(&server.node).unwrap_or(&0));
            let (name, cluster) = (
                server.profile.name.clone(),
                self.member.group.catalogue.servers.cluster_of(server).to_owned(),
            );
            servers.insert(server.node, ServerView { name, cluster, silent_for, ..ServerView::default() });
        }
        for (node, peer) in members {
            // Tools take an activity of zero for "never seen".
            let (silent_for, contact) = (duration(peer.silent_ticks + 1), Some(Arc::clone(&peer.contact)));
            let (is_online, is_remote) = (peer.is_online(), peer.remote_cluster.is_some());
            let cluster = peer.remote_cluster.clone().unwrap_or_default();
            servers.insert(
                *node,
                ServerView {
                    is_online,
                    is_remote,
                    cluster,
                    silent_for,
                    contact,
                    full_at: peer.full_at,
                    ..describe(&peer.hello)
                },
            );
        }
        servers.insert(self.member.identity.node, describe(&self.own));
        for (node, server) in &mut servers {
            if server.cluster.is_empty() {
                server.cluster.clone_from(&self.peers.routes.cluster_name);
            }
            let record = self.member.group.catalogue.servers.get(*node);
            server.is_removed = record.is_some_and(|own| matches!(own.state, ServerState::Removed(_)));
        }
        servers
    }

    /// The meta leader's report on rebalancing.
    fn rebalance(&self, members: &BTreeMap<NodeId, &Peer>) -> RebalanceInfo {
        let report = match &self.member.leader {
            Some(leader) => leader.rebalancer.progress(&self.peers.routes.cluster_name),
            None => {
                let leader = members.values().find(|peer| peer.is_online() && peer.hello.leads_meta);
                leader.and_then(|peer| peer.hello.echo.as_ref()?.rebalance.as_ref())
            }
        };
        report.cloned().unwrap_or_else(|| RebalanceInfo {
            reason: "no meta leader has reported yet".to_owned(),
            ..RebalanceInfo::default()
        })
    }

    /// The conditions that need an administrator.
    fn problems(&self, formation: &Formation<'_>, waiting: &[WaitingStream]) -> Vec<String> {
        let mut problems = formation.problems();
        problems.extend(self.heard_epochs.problem(self.member, self.peers));
        problems.extend(wiped_majority::problems(self.cx, self.member, self.peers));
        problems.extend(upgrade::wait_for_minimum(self.cx, &self.member.group, self.peers));
        problems.extend(waiting.iter().map(|stream| stream.problem.clone()));
        problems
    }

    fn warnings(&self) -> Vec<String> {
        let active = self.cx.shared.cluster_version();
        let peers = self.peers.heard().filter(|_| self.member.is_registered());
        let outdated = peers.filter_map(|peer| upgrade::refusal(&peer.hello.profile, active));
        let waiting = self.peers.heard().filter_map(|peer| peer.hello.echo.as_ref()?.waiting_stream.clone());
        self.time.warning().into_iter().chain(outdated).chain(waiting).collect()
    }

    fn build_view(&self, members: &BTreeMap<NodeId, &Peer>) -> ClusterView {
        let servers = self.describe_servers(members);
        let group = self.member.group.view();
        let formation = Formation::new(self.cx, self.member, self.peers);
        // A server outside the meta group can still forward requests.
        let claimed =
            members.iter().find(|(_, peer)| peer.is_online() && peer.hello.leads_meta).map(|(node, _)| *node);
        let is_following = group.status.is_some() && !self.is_stalled;
        let voters = self.member.group.catalogue.servers.meta_target().0;
        let voting = group.membership.map(|members| members.voters.len()).filter(|count| *count > 0);
        let leader = self.member.leader.iter();
        let waiting_streams = Vec::from_iter(leader.flat_map(|own| epochs::waiting_streams(own, self.cx)));
        let mut view = ClusterView {
            id: self.member.identity.cluster,
            name: self.peers.routes.cluster_name.clone(),
            node: self.member.identity.node,
            size: self.member.group.catalogue.servers.active().count(),
            replaced: self.peers.replaced(&self.member.group.catalogue),
            skipped_groups: self.member.group.catalogue.skipped.clone(),
            backup: self.member.group.catalogue.backup,
            upgrade: UpgradeInfo::default(),
            quorum: voting.unwrap_or(voters.len()) / 2 + 1,
            meta_leader: if is_following { group.leader() } else { claimed },
            meta: GroupStatus::default(),
            is_meta_voter: group.status.is_some() && group.is_voter(self.member.identity.meta_replica),
            problems: self.problems(&formation, &waiting_streams),
            warnings: self.warnings(),
            clock_skew_seconds: self.time.skew_seconds(),
            is_fenced: formation.is_outranked(&self.own) || self.heard_epochs.fences(self.member),
            rebalance: self.own.rebalancing.map(|_| self.rebalance(members)),
            meta_voters: group
                .membership
                .iter()
                .flat_map(|members| members.voters.iter().chain(&members.outgoing))
                .map(|peer| peer.node())
                .collect(),
            waiting_streams,
            awaits_meta_quorum: false,
            is_stalled: self.is_stalled,
            is_recorded: self.member.identity.is_recorded(),
            is_registered: self.member.is_registered(),
            servers,
        };
        let own = self.member.identity.meta_replica;
        let is_member = view.is_registered
            && !self.member.has_pending_amnesia()
            && group.is_voter(own) == voters.contains(&own);
        let problem = if group.leader().is_none() {
            Some("JetStream has not established contact with a meta leader")
        } else {
            (!self.member.group.is_current() || !is_member)
                .then_some("JetStream is not current with the meta leader")
        };
        // A removed server is listed for as long as its vote is needed.
        let is_listed = |server: &&Server| match server.state {
            ServerState::Removed(_) => view.meta_voters.contains(&server.node),
            state => state == ServerState::Active,
        };
        let listed = self.member.group.catalogue.servers.iter().filter(is_listed);
        let replicas = Vec::from_iter(listed.map(|server| server.meta_replica));
        let mut cluster = view.describe("_meta_".to_owned(), &group, &replicas, &voters);
        for replica in cluster.replicas.iter_mut().filter(|replica| !replica.pending) {
            replica.non_voter = !view.meta_voters.iter().any(|node| view.server_name(*node) == replica.name);
        }
        let log_bytes = self.member.group.unsaved_bytes;
        view.meta = GroupStatus { raft: group.status, log_bytes, cluster, problem, ..GroupStatus::default() };
        view
    }
}

/// Makes `view` the one that all threads read, and returns the previous one.
pub(super) fn publish(cx: &Context, view: &Arc<ClusterView>) -> Arc<ClusterView> {
    let before = cx.cluster.publish(Arc::clone(view));
    for problem in view.problems.iter().filter(|problem| !before.problems.contains(problem)) {
        tracing::error!("JetStream: {problem}");
    }
    before
}

/// Starts or stops serving after a new view has replaced `before`.
pub(super) fn update_serving(cx: &Context, member: &mut Member, peers: &Peers, before: &ClusterView) {
    let view = cx.shared.cluster.load();
    let may_serve = !member.identity.has_peers
        || view.size == 1
        || member.group.is_current() && view.is_registered
        || cx.ticks >= GRACE_TICKS;
    let was_serving = cx.shared.cluster.is_serving();
    // A replaced or copied store must not acknowledge messages that its cluster will never see.
    let is_serving = (was_serving || may_serve) && peers.refusal.is_none();
    cx.cluster.set_serving(is_serving);
    if (is_serving, view.is_fenced) != (was_serving, before.is_fenced) {
        cx.shared.mailboxes.post_to_shards(|| ShardInput::ServingChanged);
    }
    let has_rejoined = view.size > 1 && view.meta.problem.is_none() && before.meta.problem.is_some();
    if has_rejoined && cx.shared.health.forget_log_faults() {
        // Every replica that WAL damage may have affected now has a new id. A start that found the same damage would
        // give those up too.
        member.group.push_record(Record::DamageRecorded);
    }
    cx.shared.mailboxes.wake_api();
}
