//! This server's view of the cluster. The meta machine publishes it; all threads read it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::cluster::{ClusterInfo, PeerInfo};
use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::stream::{Placement, Retention, StreamConfig};
use api::monitor::{RebalanceInfo, UpgradeInfo};
use jetstream::ClusterVersion;
use multiraft::GroupId;
use multiraft::{Membership, NodeId, Progress, Status};

use crate::base::disk_state::DiskState;
use crate::base::room::Room;
use crate::catalogue::{Asset, Assignment, ReplicaId};
use crate::peer::frame::Finalization;
use crate::planning::leadership::Candidate;
use crate::planning::placement;
use crate::planning::rebalancing::Offer;

/// How long a meta leader that has lost its quorum waits for it, and a server's removal with it.
pub(crate) const META_QUORUM_WAIT: Duration = Duration::from_secs(10);

/// The id by which the API knows a server: a hash of its name.
pub fn peer_id(server_name: &str) -> String {
    jetstream::source::short_hash(server_name)
}

/// The replica count that the API reports for a consumer. Its state is on every replica of its stream.
pub(crate) fn consumer_replicas(consumer: &ConsumerConfig, stream: &StreamConfig) -> usize {
    let replicas = match consumer.num_replicas {
        0 if consumer.durable_name.is_empty() && stream.retention == Retention::Limits => 1,
        0 => stream.num_replicas,
        configured => configured,
    };
    usize::try_from(replicas).unwrap_or(1).max(1)
}

/// The name of a stream's group, in the form of nats-server's.
pub fn stream_group_name(group: GroupId, replicas: usize, is_durable: bool) -> String {
    format!("S-R{replicas}{}-{:08x}", if is_durable { 'F' } else { 'M' }, group.0)
}

/// The name of a consumer's part of its stream's group. Tools expect each consumer to have its own.
pub fn consumer_group_name(group: GroupId, consumer: &str, replicas: usize, is_durable: bool) -> String {
    let hash = jetstream::source::short_hash(&format!("{group} {consumer}"));
    format!("C-R{replicas}{}-{hash}", if is_durable { 'F' } else { 'M' })
}

/// One process of a peer. Threads that receive its frames update this.
#[derive(Debug)]
pub(crate) struct Contact {
    pub(crate) server_id: Arc<str>,
    /// A frame has arrived since the last tick.
    pub(crate) is_heard: AtomicBool,
    /// The highest WAL position in its frames.
    pub(crate) position: AtomicU64,
}

/// A server of the cluster.
#[derive(Debug, Clone, Default)]
pub struct ServerView {
    /// Its name.
    pub name: String,
    /// Whether it is reachable in both directions and able to store.
    pub is_online: bool,
    /// Its cluster's name.
    pub cluster: String,
    /// The highest cluster version that it supports. Zero while it is not heard.
    pub(crate) version: ClusterVersion,
    pub(crate) finalization: Finalization,
    /// It is reached through gateways or leafnodes.
    pub(crate) is_remote: bool,
    pub(crate) is_extension: bool,
    pub(crate) is_ephemeral: bool,
    /// Accounts whose streams it should not lead.
    pub(crate) unlinked_accounts: Vec<String>,
    pub(crate) is_leaving: bool,
    /// It was removed from the cluster, and keeps its replicas only until they have moved.
    pub(crate) is_removed: bool,
    pub(crate) tags: Vec<String>,
    pub(crate) silent_for: Duration,
    pub(crate) leaders: u64,
    pub(crate) memory_used: u64,
    pub(crate) storage_used: u64,
    pub(crate) disk: DiskState,
    /// The bytes of messages and the memory that it can give to new replicas.
    pub(crate) room: Room,
    pub(crate) memory_room: Option<u64>,
    /// The local usage at which it is full, if it has stored as much as this server since its last heartbeat.
    pub(crate) full_at: Room,
    /// Present if it has rebalancing enabled.
    pub(crate) rebalancing: Option<Offer>,
    pub(crate) meta_log: (u64, u64),
    /// Present once frames may be exchanged with it.
    pub(crate) contact: Option<Arc<Contact>>,
}

impl ServerView {
    pub(crate) fn is_unlinked(&self, account: &str) -> bool {
        self.unlinked_accounts.iter().any(|own| own == account)
    }

    /// Whether a stepdown request allows this server as the next leader.
    pub(crate) fn is_wanted(&self, wanted: Option<&Placement>) -> bool {
        match wanted {
            Some(wanted) if !wanted.preferred.is_empty() => self.name == wanted.preferred,
            _ => {
                wanted.is_none_or(|wanted| wanted.cluster.is_empty() || wanted.cluster == self.cluster)
                    && placement::matches_tags(wanted, &self.tags)
            }
        }
    }
}

/// How the next leader is chosen among equally able voters.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Succession<'a> {
    /// The one with the fewest leaderships.
    Balanced,
    /// A stepdown request, with its placement. The servers take turns, so that repeating it reaches each of them.
    Requested(Option<&'a Placement>),
}

impl<'a> Succession<'a> {
    pub(crate) fn wanted(self) -> Option<&'a Placement> {
        if let Self::Requested(wanted) = self { wanted } else { None }
    }
}

/// A stream that gets no leader until an administrator acts.
#[derive(Debug, Clone)]
pub(crate) struct WaitingStream {
    /// The servers of its replicas.
    pub(crate) nodes: Vec<NodeId>,
    /// The cause and the remedy.
    pub(crate) problem: String,
}

/// A snapshot of the cluster's state.
#[derive(Debug, Clone, Default)]
pub struct ClusterView {
    /// The cluster id. Zero until this server has founded or joined a cluster.
    pub id: u64,
    /// The cluster's name.
    pub name: String,
    /// This server's key in `servers`.
    pub node: NodeId,
    /// All known servers, including this one.
    pub servers: BTreeMap<NodeId, ServerView>,
    /// The server ids of the reachable processes whose store has been replaced.
    pub replaced: Vec<Arc<str>>,
    /// The group numbers of streams that rescues and forks may have dropped from the catalogue.
    pub(crate) skipped_groups: Vec<Range<GroupId>>,
    pub(crate) backup: crate::catalogue::BackupClaim,
    /// Number of servers that are not removed.
    pub size: usize,
    /// The cluster version, and what its finalization waits for.
    pub upgrade: UpgradeInfo,
    /// Number of votes that the meta group needs.
    pub quorum: usize,
    /// The meta leader's key in `servers`.
    pub meta_leader: Option<NodeId>,
    /// This server's replica of the meta group.
    pub meta: GroupStatus,
    /// Whether that replica is a voter. Learners and retired replicas are not.
    pub is_meta_voter: bool,
    /// Conflicts that an administrator has to resolve, each with its remedy.
    pub problems: Vec<String>,
    /// Faults that the server works around, each with its remedy.
    pub warnings: Vec<String>,
    /// How far the system clock is ahead of the cluster's time. Negative if it is behind.
    pub clock_skew_seconds: f64,
    /// Another cluster or a later epoch of this one takes precedence, or may do so. This server serves no streams.
    pub is_fenced: bool,
    /// The progress of rebalancing in this server's cluster, if this server has it enabled.
    pub rebalance: Option<RebalanceInfo>,
    /// On the meta leader: some of the streams that wait for an administrator.
    pub(crate) waiting_streams: Vec<WaitingStream>,
    /// The servers whose votes count in the meta group.
    pub(crate) meta_voters: Vec<NodeId>,
    /// This server led the meta group until it lost its quorum a moment ago, and no leader is known.
    pub(crate) awaits_meta_quorum: bool,
    /// This server's disk is stalled, so it takes no part in Raft.
    pub(crate) is_stalled: bool,
    /// Whether this run is recorded on disk, so that peers may witness it.
    pub(crate) is_recorded: bool,
    /// Whether the catalogue knows about this run.
    pub(crate) is_registered: bool,
}

/// The state of a local replica, for monitoring.
#[derive(Debug, Clone, Default)]
pub struct GroupStatus {
    /// The stream's account. Empty for the meta group.
    pub account: Arc<str>,
    /// The stream's name. Empty for the meta group.
    pub stream: String,
    /// Raft's state. `None` while the replica takes no part in its group.
    pub raft: Option<Status>,
    /// Bytes that were logged since the last checkpoint or snapshot.
    pub log_bytes: u64,
    /// Group name, leader and the other replicas. Only a leader knows their progress.
    pub cluster: ClusterInfo,
    /// Why the replica is not a current member, in nats-server's words.
    pub problem: Option<&'static str>,
}

/// One replica's knowledge of its group.
pub(crate) struct GroupView<'a> {
    pub(crate) status: Option<Status>,
    pub(crate) membership: Option<&'a Membership>,
    /// Empty on a follower.
    pub(crate) progress: Vec<Progress>,
    /// A recent commit index. A replica that has reached it counts as current, even under load.
    pub(crate) recent_commit: u64,
}

impl<'a> GroupView<'a> {
    pub(crate) fn new(raft: &'a multiraft::Node, group: GroupId, recent_commit: u64) -> Self {
        let id = group;
        Self {
            status: raft.status(id),
            membership: raft.membership(id),
            progress: raft.progress(id),
            recent_commit,
        }
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        Some(self.status?.leader?.node())
    }

    pub(crate) fn is_voter(&self, id: ReplicaId) -> bool {
        self.membership.is_some_and(|membership| membership.voters.contains(&id.peer()))
    }

    /// Only a leader knows this, and only about its followers.
    pub(crate) fn is_current_voter(&self, id: ReplicaId) -> bool {
        self.is_voter(id) && self.progress.iter().any(|own| own.peer == id.peer() && self.is_current(own))
    }

    fn is_current(&self, progress: &Progress) -> bool {
        !progress.needs_snapshot && progress.matched >= self.recent_commit.max(1)
    }
}

impl ClusterView {
    pub(crate) fn is_online(&self, node: NodeId) -> bool {
        self.servers.get(&node).is_some_and(|server| server.is_online)
    }

    /// Whether too few of the meta group's voters are online.
    pub(crate) fn lacks_meta_quorum(&self) -> bool {
        let is_online_voter = |node: &&NodeId| self.meta_voters.contains(node) && self.is_online(**node);
        self.servers.keys().filter(is_online_voter).count() < self.quorum
    }

    /// The other servers that are online.
    pub(crate) fn online_peers(&self) -> impl Iterator<Item = NodeId> {
        self.servers.keys().copied().filter(|node| *node != self.node && self.is_online(*node))
    }

    /// Whether another online server would lead much better than this one, whose disk is `own`.
    pub(crate) fn has_much_better_disk(&self, node: NodeId, own: DiskState) -> bool {
        let server = self.servers.get(&node).filter(|server| server.is_online && node != self.node);
        server.is_some_and(|server| own.is_much_worse_than(server.disk))
    }

    pub(crate) fn server_name(&self, node: NodeId) -> &str {
        self.servers.get(&node).map_or("", |server| &server.name)
    }

    pub(crate) fn cluster_of(&self, node: NodeId) -> &str {
        self.servers.get(&node).map_or(&self.name, |server| &server.cluster)
    }

    /// The cluster that a stream is in, or is moving to.
    pub(crate) fn cluster_of_stream(&self, assignment: &Assignment) -> &str {
        assignment.target.first().map_or(&self.name, |id| self.cluster_of(id.node()))
    }

    /// Whether some of a stream's voters are online, but no majority. During a move or scale, the servers from before
    /// it count: new replicas may be empty.
    pub(crate) fn has_only_minority(&self, assignment: &Assignment) -> bool {
        let voters =
            assignment.origin.as_ref().map_or_else(|| assignment.target_nodes(), |own| own.nodes.clone());
        let online =
            voters.iter().filter(|node| assignment.replica_on(**node).is_some() && self.is_online(**node));
        (1..=voters.len() / 2).contains(&online.count())
    }

    /// Whether a stream with a replica in this cluster has no majority online, before or after a running move.
    pub(crate) fn lacks_majority_here(&self, assignment: &Assignment) -> bool {
        let lacks =
            |nodes: &[NodeId]| 2 * nodes.iter().filter(|node| self.is_online(**node)).count() <= nodes.len();
        assignment.replicas.iter().any(|id| self.cluster_of(id.node()) == self.name)
            && (lacks(&assignment.target_nodes())
                || assignment.origin.as_ref().is_some_and(|own| lacks(&own.nodes)))
    }

    /// Whether the stream is being scaled down, and lacks the quorum for that.
    pub(crate) fn is_stuck_shrinking(&self, asset: &Asset) -> bool {
        let origin = asset.assignment.origin.as_ref();
        origin.is_some_and(|origin| origin.num_replicas > asset.config.num_replicas)
            && self.has_only_minority(&asset.assignment)
    }

    /// Whether the server should not lead the account's streams.
    pub(crate) fn is_unlinked(&self, node: NodeId, account: &str) -> bool {
        self.servers.get(&node).is_some_and(|server| server.is_unlinked(account))
    }

    /// Describes a group. `replicas` are its assigned members, and `voters` those that should vote.
    pub(crate) fn describe(
        &self,
        raft_group: String,
        group: &GroupView<'_>,
        replicas: &[ReplicaId],
        voters: &[ReplicaId],
    ) -> ClusterInfo {
        let spans_clusters = replicas.iter().any(|id| self.cluster_of(id.node()) != self.name);
        let describe = |id: &ReplicaId| {
            let node = id.node();
            let progress = group.progress.iter().find(|progress| progress.peer == id.peer());
            let pending = voters.contains(id) && !group.is_voter(*id);
            let is_current =
                progress.map_or_else(|| group.leader() == Some(node), |own| group.is_current(own));
            let silent_for = self.servers.get(&node).map_or(Duration::ZERO, |server| server.silent_for);
            PeerInfo {
                name: self.server_name(node).to_owned(),
                current: is_current && self.is_online(node) && !pending,
                offline: !self.is_online(node),
                active: silent_for.into(),
                lag: progress
                    .zip(group.status)
                    .map_or(0, |(own, all)| all.commit.saturating_sub(own.matched)),
                peer: peer_id(self.server_name(node)),
                cluster: if spans_clusters { self.cluster_of(node).to_owned() } else { String::new() },
                non_voter: false,
                pending,
            }
        };
        let mut replicas: Vec<_> =
            replicas.iter().filter(|id| id.node() != self.node).map(describe).collect();
        replicas.sort_by(|a, b| a.name.cmp(&b.name));
        let leader = group.leader().map_or("", |node| self.server_name(node)).to_owned();
        ClusterInfo { name: self.name.clone(), raft_group, leader, replicas, ..ClusterInfo::default() }
    }

    /// The servers that a consumer's info names: its stream's leader, and then the other replicas by name.
    pub(crate) fn consumer_servers(
        &self,
        asset: &Asset,
        leader: NodeId,
        config: &ConsumerConfig,
    ) -> Vec<&str> {
        let mut servers =
            Vec::from_iter(asset.assignment.replicas.iter().map(|id| self.server_name(id.node())));
        servers.sort_by_key(|server| (*server != self.server_name(leader), *server));
        servers.truncate(consumer_replicas(config, &asset.config));
        servers
    }

    /// Adds this server to the other replicas of a group. Advisories list all members.
    pub fn with_self(&self, mut replicas: Vec<PeerInfo>) -> Vec<PeerInfo> {
        let name = self.server_name(self.node);
        replicas.push(PeerInfo {
            name: name.to_owned(),
            current: true,
            peer: peer_id(name),
            ..PeerInfo::default()
        });
        replicas.sort_by(|a, b| a.name.cmp(&b.name));
        replicas
    }

    /// Chooses the next leader of a group that this server leads, among the current voters. Servers with a full or
    /// slow disk come later, and those whose leafnode remote for `account` is down come last.
    pub(crate) fn successor(
        &self,
        group: &GroupView<'_>,
        account: &str,
        succession: Succession<'_>,
    ) -> Result<ReplicaId, ApiError> {
        let wanted = succession.wanted();
        let refuse = |text: String| ErrorCode::CLUSTER_NO_PEERS.because(text);
        let preferred = wanted.map(|wanted| wanted.preferred.as_str()).filter(|name| !name.is_empty());
        if let Some(name) = preferred {
            if name == self.server_name(self.node) {
                return Err(refuse(format!("preferred server {name:?} is already leader")));
            }
            if !group.progress.iter().any(|progress| self.server_name(progress.peer.node()) == name) {
                return Err(refuse(format!("preferred server {name:?} not known")));
            }
        }
        let is_wanted =
            |own: &Candidate| self.servers.get(&own.id.node()).is_some_and(|server| server.is_wanted(wanted));
        let best = self.candidates(group, account).into_iter().filter(is_wanted).min_by_key(|own| {
            own.rank(match succession {
                Succession::Balanced => own.leaders,
                Succession::Requested(_) => own.id.node().0.wrapping_sub(self.node.0).into(),
            })
        });
        best.map(|own| own.id).ok_or_else(|| refuse("no replacement peer connected".to_owned()))
    }

    /// The voters that could take over a group that this server leads.
    pub(crate) fn candidates(&self, group: &GroupView<'_>, account: &str) -> Vec<Candidate> {
        let candidates = group.progress.iter().filter_map(|progress| {
            let id = ReplicaId(progress.peer.0);
            let server = self.servers.get(&id.node()).filter(|_| id.node() != self.node)?;
            let is_able =
                server.is_online && !server.is_leaving && group.is_voter(id) && !progress.needs_snapshot;
            is_able.then(|| Candidate {
                id,
                is_unlinked: server.is_unlinked(account),
                is_current: group.is_current(progress),
                disk: server.disk,
                leaders: server.leaders,
            })
        });
        candidates.collect()
    }
}
