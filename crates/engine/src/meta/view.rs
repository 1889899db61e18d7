//! Builds the cluster view, and tells Raft which servers are up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use super::peers::Peer;
use super::{GROUP, Meta};
use crate::catalogue::{META_GROUP, Node, Server, ServerState};
use crate::clock::TICK;
use crate::cluster::{ClusterView, GroupStatus, GroupView, ServerView};
use crate::frame::{Hello, VERSION};
use crate::input::{PeerEvent, ShardInput};

/// Ticks after a start for which R1 streams wait for a current catalogue. They then serve without one.
const GRACE_TICKS: u64 = 30;

fn describe(hello: &Hello) -> ServerView {
    ServerView {
        name: hello.profile.name.clone(),
        is_online: !hello.is_unavailable,
        version: hello.profile.versions.1,
        is_leaving: hello.is_leaving,
        is_extension: hello.profile.is_extension,
        unlinked_accounts: hello.unlinked_accounts.clone(),
        tags: hello.profile.tags.clone(),
        leaders: hello.leaders,
        meta_log: hello.meta_log,
        memory_used: hello.memory_used,
        storage_used: hello.storage_used,
        disk: hello.disk,
        ..ServerView::default()
    }
}

impl Meta {
    /// The peer process that speaks for each node. Of two with the same store, the first one heard stays.
    fn members(&self) -> BTreeMap<Node, &Peer> {
        let is_member = |peer: &&Peer| {
            let Hello { cluster, node, ref profile, .. } = peer.hello;
            let record =
                self.catalogue.servers.get(node).filter(|server| server.profile.store == profile.store);
            self.identity.has_peers
                && peer.is_verified()
                && cluster == self.identity.cluster
                && node != self.identity.node
                && record.is_none_or(|server| server.state != ServerState::Replaced)
        };
        let mut members: Vec<&Peer> = self.peers.all.values().filter(is_member).collect();
        members.sort_by_key(|peer| (!peer.is_heard(), peer.first_tick));
        members.into_iter().rev().map(|peer| (peer.hello.node, peer)).collect()
    }

    pub(super) fn publish_view(&mut self) {
        let members = self.members();
        let view = self.build_view(&members);
        let liveness = view.servers.keys().filter(|node| **node != view.node).map(|node| {
            let online = members.get(node).filter(|peer| peer.is_online() && !view.is_stalled);
            (*node, online.map(|peer| (peer.hello.profile.boot, peer.hello.stopped_leaders)))
        });
        let liveness: Vec<_> = liveness.collect();
        if let Some(leader) = &mut self.leader {
            leader.presence.observe(&view, self.now.monotonic);
        }
        let view = Arc::new(view);
        let before = self.shared.cluster.swap(Arc::clone(&view));
        for problem in view.problems.iter().filter(|problem| !before.problems.contains(problem)) {
            tracing::error!("JetStream: {problem}");
        }
        for (node, state) in liveness {
            self.report_liveness(node, state);
        }
        let may_serve = !self.identity.has_peers
            || view.size == 1
            || self.is_current() && view.is_registered
            || self.ticks >= GRACE_TICKS;
        let was_serving = self.shared.is_serving.load(SeqCst);
        // A replaced or copied store must not acknowledge messages that its cluster will never see.
        let is_serving = (was_serving || may_serve) && self.peers.refusal.is_none();
        self.shared.is_serving.store(is_serving, SeqCst);
        if (is_serving, view.is_fenced) != (was_serving, before.is_fenced) {
            self.shared.post_to_shards(|| ShardInput::ServingChanged);
        }
        if view.size > 1 && view.meta.problem.is_none() && before.meta.problem.is_some() {
            // Every replica that WAL damage may have affected now has a new id.
            self.shared.health.forget("", "");
        }
        self.shared.wake_api();
    }

    /// Wakes a hibernating replica whose leader no longer claims to lead. A leader that loses its quorum asks only
    /// the voters for their votes, so a learner would follow it for ever.
    pub(super) fn check_leader(&mut self) {
        let leader = self.raft.status(GROUP).and_then(|status| status.leader).map(|peer| peer.node().0);
        let Some(node) = leader.filter(|node| *node != self.identity.node) else { return };
        if !self.members().get(&node).is_some_and(|peer| peer.is_online() && peer.hello.leads_meta) {
            PeerEvent::StoppedLeader.apply(&mut self.raft, node);
        }
    }

    fn report_liveness(&mut self, node: Node, state: Option<(u64, u64)>) {
        if state.is_some() {
            self.peers.last_heard.insert(node, self.ticks);
        }
        let events: &[PeerEvent] = match (self.peers.reported.insert(node, state), state) {
            (Some(before), _) if before == state => &[],
            (_, None) => &[PeerEvent::Down],
            (Some(Some((before, _))), Some((boot, _))) if before == boot => &[PeerEvent::StoppedLeader],
            (Some(Some(_)), Some(_)) => &[PeerEvent::Down, PeerEvent::Up],
            (_, Some(_)) => &[PeerEvent::Up],
        };
        for event in events {
            event.apply(&mut self.raft, node);
            self.shared.post_to_shards(|| ShardInput::Peer(node, *event));
        }
    }

    fn describe_servers(&self, members: &BTreeMap<Node, &Peer>) -> BTreeMap<Node, ServerView> {
        let duration = |ticks: u64| TICK * u32::try_from(ticks).unwrap_or(u32::MAX);
        let mut servers = BTreeMap::new();
        for server in self.catalogue.servers.iter() {
            let silent_for = duration(self.ticks - self.peers.last_heard.get(&server.node).unwrap_or(&0));
            let (name, cluster) =
                (server.profile.name.clone(), self.catalogue.servers.cluster_of(server).to_owned());
            servers.insert(server.node, ServerView { name, cluster, silent_for, ..ServerView::default() });
        }
        for (node, peer) in members {
            // Tools take an activity of zero for "never seen".
            let (silent_for, contact) = (duration(peer.silent_ticks + 1), Some(Arc::clone(&peer.contact)));
            let (is_online, is_remote) = (peer.is_online(), peer.remote_cluster.is_some());
            let cluster = peer.remote_cluster.clone().unwrap_or_default();
            servers.insert(
                *node,
                ServerView { is_online, is_remote, cluster, silent_for, contact, ..describe(&peer.hello) },
            );
        }
        servers.insert(self.identity.node, describe(&self.hello()));
        for server in servers.values_mut().filter(|server| server.cluster.is_empty()) {
            server.cluster.clone_from(&self.peers.routes.cluster_name);
        }
        servers
    }

    fn build_view(&self, members: &BTreeMap<Node, &Peer>) -> ClusterView {
        let servers = self.describe_servers(members);
        let group = GroupView::new(&self.raft, META_GROUP, self.commit_marks[0]);
        // A server outside the meta group can still forward requests.
        let claimed =
            members.iter().find(|(_, peer)| peer.is_online() && peer.hello.leads_meta).map(|(node, _)| *node);
        let is_following = group.status.is_some() && !self.peers.is_wal_stalled();
        let voters = self.catalogue.servers.meta_target().0;
        let voting = group.membership.map(|members| members.voters.len()).filter(|count| *count > 0);
        let mut view = ClusterView {
            id: self.identity.cluster,
            name: self.peers.routes.cluster_name.clone(),
            node: self.identity.node,
            size: self.catalogue.servers.active().count(),
            quorum: voting.unwrap_or(voters.len()) / 2 + 1,
            meta_leader: if is_following { group.leader() } else { claimed },
            meta: GroupStatus::default(),
            is_meta_voter: group.status.is_some() && group.is_voter(self.identity.meta_replica),
            problems: self.problems(),
            warnings: self.time.warning().into_iter().collect(),
            clock_skew_seconds: self.time.skew_seconds(),
            is_fenced: self.is_outranked(),
            meta_voters: group
                .membership
                .iter()
                .flat_map(|members| members.voters.iter().chain(&members.outgoing))
                .map(|peer| peer.node().0)
                .collect(),
            is_stalled: self.peers.is_wal_stalled(),
            is_recorded: self.is_recorded,
            is_registered: self.is_registered(),
            servers,
        };
        let own = self.identity.meta_replica;
        let is_member = view.is_registered
            && !self.identity.has_pending_amnesia(&self.catalogue)
            && group.is_voter(own) == voters.contains(&own);
        let problem = if group.leader().is_none() {
            Some("JetStream has not established contact with a meta leader")
        } else {
            (!self.is_current() || !is_member).then_some("JetStream is not current with the meta leader")
        };
        // A removed server is listed for as long as its vote is needed.
        let is_listed = |server: &&Server| match server.state {
            ServerState::Removed(_) => view.meta_voters.contains(&server.node),
            state => state == ServerState::Active,
        };
        let replicas: Vec<_> =
            self.catalogue.servers.iter().filter(is_listed).map(|server| server.meta_replica).collect();
        let mut cluster = view.describe("_meta_".to_owned(), &group, &replicas, &voters);
        for replica in cluster.replicas.iter_mut().filter(|replica| !replica.pending) {
            replica.non_voter = !view.meta_voters.iter().any(|node| view.server_name(*node) == replica.name);
        }
        view.meta = GroupStatus { raft: group.status, cluster, problem, ..GroupStatus::default() };
        view
    }

    fn problems(&self) -> Vec<String> {
        let own = self.identity.cluster;
        let pinned = self.shared.settings.load().cluster_id.filter(|_| self.shared.config.clustered);
        let mut problems: Vec<String> =
            self.peers.refusal.iter().cloned().chain(self.hub_conflict()).collect();
        if let Some(pinned) = pinned.filter(|pinned| *pinned != own && self.is_populated()) {
            problems.push(format!(
                "cluster_id is {pinned:016x}, but this store has streams and belongs to cluster {own:016x}; \
                 correct or remove the option"
            ));
        }
        for routed in self.peers.routes.peers.iter().filter(|routed| !routed.speaks_frames) {
            problems.push(format!(
                "server {:?} has JetStream enabled in this domain but does not speak Myelin's replication \
                 protocol; disable JetStream on it, give it another domain, or upgrade it",
                routed.name
            ));
        }
        let expected = pinned.filter(|_| own == 0).unwrap_or(own);
        for peer in self.peers.heard() {
            let Hello { cluster, ref profile, is_populated, .. } = peer.hello;
            let (name, (lowest, highest)) = (&profile.name, profile.versions);
            if !peer.is_compatible() {
                problems.push(format!(
                    "server {name:?} speaks replication protocol versions {lowest} to {highest}, and this server \
                     version {VERSION}; upgrade the older one"
                ));
            } else if is_populated && expected != 0 && cluster != 0 && cluster != expected {
                problems.push(format!(
                    "server {name:?} has streams of cluster {cluster:016x}, and this server belongs to cluster \
                     {expected:016x}; clusters never merge, and only one serves. Start the other with its own \
                     JetStream domain, back up its streams and empty its stores"
                ));
            }
        }
        problems.extend(self.formation_problem());
        problems
    }
}
