//! The meta machine: this server's replica of the catalogue, and its relations with the other servers.
//!
//! It has its own thread and its own Raft node, so that busy streams cannot delay heartbeats.

mod admission;
mod clock_agreement;
mod cluster_time;
mod decide;
mod epochs;
mod formation;
mod healing;
mod leader;
mod peers;
mod placing;
mod presence;
mod queue;
mod raft;
mod reconcile;
mod stepdown;
mod store_check;
mod super_cluster;
mod view;
mod voters;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use multiraft::{GroupId, NodeConfig, NodeId, Position};

use crate::catalogue::{Catalogue, META_GROUP};
use crate::clock::TICK;
use crate::frame::MetaFrame;
use crate::host::{Machine, Now, Outgoing, Wait, Waker};
use crate::identity::Identity;
use crate::input::MetaInput;
use crate::raft_log::{Descriptor, GroupLog};
use crate::raft_network::RaftNetwork;
use crate::recovery::{MetaLog, Recovered};
use crate::shared::Shared;
use crate::wal_batch::Batch;

const GROUP: GroupId = GroupId(META_GROUP);

pub(crate) struct Meta {
    shared: Arc<Shared>,
    outgoing: Box<Outgoing>,
    raft: multiraft::Node,
    identity: Identity,
    /// Whether `identity` is on disk with this run in it.
    is_recorded: bool,
    /// The committed state.
    catalogue: Catalogue,
    descriptor: Descriptor,
    /// The recovered log, until the server knows whether it founds a cluster or joins one.
    unstarted: Option<MetaLog>,
    batch: Batch,
    /// What Raft has handed out. Recovery may have applied more.
    applied: Position,
    /// The index of the catalogue file.
    saved: u64,
    /// The commit index at the last two full seconds, older first.
    commit_marks: [u64; 2],
    /// The tick before which no further snapshot is requested.
    next_fetch: u64,
    leader: Option<leader::Leader>,
    queue: queue::ChangeQueue,
    streams: BTreeMap<u64, reconcile::KnownStream>,
    /// Data on disk that no shard has opened.
    orphans: BTreeMap<u64, GroupLog>,
    is_wal_intact: bool,
    /// Damage may have left the catalogue older than the one that this server has acted on.
    is_catalogue_suspect: bool,
    is_usage_stale: bool,
    peers: peers::Peers,
    time: cluster_time::ClusterTime,
    /// Peers and the cluster view need an update before the turn ends.
    has_news: bool,
    now: Now,
    ticks: u64,
    next_tick: Duration,
    is_finished: bool,
}

impl Meta {
    pub(crate) fn new(shared: Arc<Shared>, recovered: Recovered) -> Self {
        let mut config = NodeConfig::new(shared.host.random());
        config.limits.inflight_bytes_max = u64::MAX;
        config.handover_ticks = stepdown::HANDOVER_TICKS;
        let is_catalogue_suspect = recovered.identity.has_peers
            && (recovered.identity.is_meta_retired || recovered.meta.start.is_none());
        let mut meta = Self {
            outgoing: shared.host.publisher(),
            raft: multiraft::Node::new(config).with_network(RaftNetwork(Arc::clone(&shared))),
            identity: recovered.identity,
            is_recorded: recovered.is_recorded,
            catalogue: recovered.catalogue,
            descriptor: Descriptor::default(),
            unstarted: Some(recovered.meta),
            batch: Batch::default(),
            applied: Position::default(),
            saved: 0,
            commit_marks: [0; 2],
            next_fetch: 0,
            leader: None,
            queue: queue::ChangeQueue::default(),
            streams: BTreeMap::new(),
            orphans: recovered.streams,
            is_wal_intact: recovered.is_wal_intact,
            is_catalogue_suspect,
            is_usage_stale: false,
            peers: peers::Peers::new(&shared),
            time: cluster_time::ClusterTime::load(&shared),
            has_news: true,
            now: shared.now(),
            ticks: 0,
            next_tick: Duration::ZERO,
            is_finished: false,
            shared,
        };
        if !meta.shared.config.clustered || meta.identity.cluster != 0 {
            meta.resume();
        }
        if meta.shared.config.clustered {
            meta.compare_clocks();
        }
        meta.publish_view();
        meta.open_streams();
        meta.turn();
        meta
    }

    fn handle(&mut self, input: MetaInput) {
        match input {
            MetaInput::Change(change, respond) => self.enqueue(change, respond),
            MetaInput::Rescue(respond) => {
                let result = self.rescue();
                respond(&mut *self.outgoing, result);
            }
            MetaInput::Hello { server_id, position, hello } => {
                self.receive_hello(server_id, position, *hello)
            }
            MetaInput::Frame(MetaFrame::Fetch(replica), _) => self.send_snapshot(replica),
            MetaInput::Frame(MetaFrame::Snapshot, data) => self.install_snapshot(&data),
            MetaInput::Frame(MetaFrame::Reports(reports), _) => {
                reports.into_iter().for_each(|report| self.handle_report(report));
            }
            MetaInput::Frame(MetaFrame::Usage(usage), _) => self.receive_usage(usage),
            MetaInput::Raft(from, batch) => {
                if let Err(error) = self.raft.step(NodeId(from), batch) {
                    tracing::debug!("JetStream ignored a Raft batch from node {from}: {error}");
                }
            }
            MetaInput::Wal(event) => self.handle_wal_event(event),
            MetaInput::RoutesChanged => self.refresh_routes(),
            MetaInput::WitnessesSaved => self.peers.is_saving = false,
            MetaInput::SetAside(group) => self.finish_set_aside(group),
            MetaInput::HandOver => self.has_news = true,
            MetaInput::Stop => self.is_finished = true,
        }
    }

    fn tick(&mut self) {
        // Missed ticks are not made up for: a paused server must not take its peers for silent.
        self.next_tick = self.now.monotonic + TICK;
        self.ticks += 1;
        self.raft.tick();
        self.tick_peers();
        self.sum_remote_usage();
        self.advance_promotion();
        if self.ticks.is_multiple_of(10) {
            let commit = self.raft.status(GROUP).map_or(0, |status| status.leader_commit.max(status.commit));
            self.commit_marks = [self.commit_marks[1], commit];
            self.save_witnesses();
            self.check_leader();
            self.replace_dead_voters();
            self.heal();
        }
    }

    /// Whether this replica has applied an entry of the current leader, and is not far behind it.
    fn is_current(&self) -> bool {
        self.raft.status(GROUP).is_some_and(|status| {
            status.leader.is_some()
                && self.applied.term == status.term
                && self.applied.index >= self.commit_marks[0]
        })
    }
}

impl Machine for Meta {
    fn turn(&mut self) {
        let mut inputs = VecDeque::new();
        self.shared.meta.take(&mut inputs, false);
        self.now = self.shared.now();
        for input in inputs {
            self.handle(input);
        }
        if self.shared.config.clustered && self.next_tick <= self.now.monotonic {
            self.tick();
        }
        loop {
            if std::mem::take(&mut self.has_news) && self.shared.config.clustered {
                self.compare_clocks();
                self.form_cluster();
                self.publish_view();
                self.admit_servers();
                self.hand_over();
                self.send_hellos();
                self.sweep_orphans();
            }
            self.decide_queued();
            if self.drain_raft() {
                continue;
            }
            self.outgoing.flush();
            if !self.write_wal() {
                break;
            }
        }
        if self.is_finished {
            self.save_catalogue();
            self.save_witnesses();
            self.write_wal();
        }
    }

    fn wait(&mut self) -> Wait {
        if self.is_finished {
            return Wait::Finished;
        }
        self.shared.meta.wait(self.shared.config.clustered.then_some(self.next_tick), false)
    }

    fn set_waker(&self, waker: Waker) {
        self.shared.meta.set_waker(waker);
    }
}
