//! The meta machine: this server's replica of the catalogue, and its relations with the other servers.
//!
//! It has its own thread and its own Raft node, so that busy streams cannot delay heartbeats. This module only
//! passes input to the parts, in the right order:
//!
//! | Part | Owns |
//! |---|---|
//! | [`Member`] | The identity, the meta replica with its catalogue, the local streams, and a leader's state |
//! | [`Peers`], [`WitnessFile`], [`Liveness`] | The other servers' heartbeats, WAL positions and reported state |
//! | [`HeardEpochs`] | Whether the cluster has continued without this server |
//! | [`ClusterTime`], [`Watchdog`] | The agreed time, and the progress of this server's WAL and shards |
//! | [`ChangeQueue`] | The changes that wait for a decision |
//! | [`QuorumLoss`] | The wait of a former leader for its quorum |

mod admission;
mod clock_agreement;
mod cluster_time;
mod context;
mod decide;
mod epochs;
mod evacuation;
mod formation;
mod healing;
mod heartbeat;
mod later_epoch;
mod leader;
mod liveness;
mod member;
mod own_identity;
mod peers;
mod placing;
mod presence;
mod queue;
mod quorum_loss;
mod raft;
mod reader_cleanup;
mod rebalancer;
mod reconcile;
mod stepdown;
mod store_check;
mod stranded;
mod super_cluster;
mod upgrade;
mod view;
mod voters;
mod watchdog;
mod wiped_majority;
mod witnesses;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use bytes::Bytes;
use multiraft::{Entry, Output, Position, Role};

use crate::base::clock::TICK;
use crate::base::host::{Lane, Machine, Wait, Waker};
use crate::base::wal_batch::Record;
use crate::catalogue::{META_GROUP, Rescue, Servers};
use crate::peer::cluster::Succession;
use crate::peer::frame::{ApiFrame, Body, Hello, MetaFrame};
use crate::runtime::cluster_state::ClusterWriter;
use crate::runtime::frames;
use crate::runtime::input::{Change, MetaInput, PeerEvent, ShardInput, WalEvent};
use crate::runtime::kept_copies::KeptCopies;
use crate::runtime::shared::Shared;
use crate::storage::raft_log::Persist;
use crate::storage::recovery::Recovered;
use cluster_time::ClusterTime;
use context::Context;
use formation::{Formation, Step};
use later_epoch::HeardEpochs;
use leader::Leader;
use liveness::Liveness;
use member::Member;
use peers::Peers;
use queue::{ChangeQueue, Queued};
use quorum_loss::QuorumLoss;
use reconcile::Streams;
use view::ViewBuilder;
use watchdog::Watchdog;
use witnesses::WitnessFile;

/// How often the server checks whether set-aside copies have been removed, and abandoned consumers deleted.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Meta {
    cx: Context,
    member: Member,
    peers: Peers,
    heard_epochs: HeardEpochs,
    witnesses: WitnessFile,
    liveness: Liveness,
    time: ClusterTime,
    watchdog: Watchdog,
    queue: ChangeQueue,
    quorum_loss: QuorumLoss,
    kept_copies: Arc<KeptCopies>,
    /// The number of the last heartbeat.
    heartbeats: u64,
    next_tick: Duration,
    next_refresh: Duration,
    is_finished: bool,
}

impl Meta {
    pub(crate) fn new(
        shared: Arc<Shared>,
        cluster: ClusterWriter,
        kept_copies: Arc<KeptCopies>,
        recovered: Recovered,
    ) -> Self {
        let is_clustered = shared.config.clustered;
        let mut meta = Self {
            member: Member::new(&shared, recovered),
            witnesses: WitnessFile::load(&shared),
            peers: Peers::new(&shared),
            heard_epochs: HeardEpochs::default(),
            liveness: Liveness::default(),
            time: ClusterTime::load(&shared),
            watchdog: Watchdog::new(&shared),
            queue: ChangeQueue::default(),
            quorum_loss: QuorumLoss::default(),
            kept_copies,
            heartbeats: 0,
            next_tick: Duration::ZERO,
            next_refresh: Duration::ZERO,
            is_finished: false,
            cx: Context {
                outgoing: shared.host.publisher(),
                now: shared.now(),
                started: shared.now().monotonic,
                ticks: 0,
                has_news: true,
                shared,
                cluster,
            },
        };
        if !is_clustered || meta.member.identity.cluster != 0 {
            meta.member.group.resume(&mut meta.cx, &meta.member.identity);
        }
        if is_clustered {
            meta.time.compare_clocks(&mut meta.cx, &meta.member, &meta.peers);
        }
        meta.publish_view();
        meta.member.with_streams(&meta.cx, Streams::open);
        meta.turn();
        meta
    }

    fn handle(&mut self, input: MetaInput) {
        match input {
            MetaInput::Change(change, respond) => {
                if let Some((_, respond)) = self.queue.push((change, respond), self.cx.now.monotonic) {
                    respond(&mut *self.cx.outgoing, Err(ErrorCode::INSUFFICIENT_RESOURCES.into()));
                }
            }
            MetaInput::Rescue(respond) => {
                let result = self.rescue(Rescue::IfMajorityLost);
                respond(&mut *self.cx.outgoing, result);
            }
            MetaInput::Hello { server_id, position, hello } => {
                self.receive_hello(server_id, position, *hello)
            }
            MetaInput::Frame(frame, data) => self.receive_frame(frame, &data),
            MetaInput::Raft(from, batch) => {
                if let Err(error) = self.member.group.raft.step(from, batch) {
                    tracing::debug!("JetStream ignored a Raft batch from node {from}: {error}");
                }
            }
            MetaInput::Wal(event) => self.handle_wal_event(event),
            MetaInput::RoutesChanged => self.refresh_routes(),
            MetaInput::WitnessesSaved => self.witnesses.finish_save(),
            MetaInput::SetAside(group) => self.member.streams.finish_set_aside(group),
            MetaInput::HandOver | MetaInput::SettingsChanged => self.cx.has_news = true,
            MetaInput::Stop => self.is_finished = true,
        }
    }

    fn receive_frame(&mut self, frame: MetaFrame, data: &Bytes) {
        match frame {
            // The request was repeated while the snapshot was on its way.
            MetaFrame::Fetch(replica)
                if self.cx.shared.transport.is_sending_transfer(replica.node(), META_GROUP) => {}
            MetaFrame::Fetch(replica) => {
                self.drain_raft();
                self.member.group.send_snapshot(&mut self.cx, replica);
            }
            MetaFrame::Snapshot => {
                self.drain_raft();
                if self.member.install_snapshot(&mut self.cx, data) {
                    self.heard_epochs.reset(&self.member, &self.peers);
                    self.publish_view();
                    self.member.with_streams(&self.cx, Streams::reconcile_all);
                }
            }
            MetaFrame::Reports(reports) => {
                let Member { leader: Some(leader), group, .. } = &mut self.member else { return };
                reports
                    .into_iter()
                    .for_each(|report| healing::handle_report(leader, &mut self.cx, group, report));
            }
            MetaFrame::Durables(sender, change) => {
                let Member { leader: Some(leader), group, .. } = &mut self.member else { return };
                healing::record_durables(leader, group, sender, change);
            }
            MetaFrame::Usage(usage) => self.member.streams.receive_usage(usage),
            MetaFrame::Survey(survey) => {
                self.cx.shared.mailboxes.post_to_shards(|| ShardInput::Survey(survey))
            }
            MetaFrame::Samples { round, leader: sender, samples } => {
                let Some(leader) = &mut self.member.leader else { return };
                leader.rebalancer.receive(&self.cx.shared.cluster.load(), round, sender, samples);
            }
        }
    }

    fn receive_hello(&mut self, server_id: Arc<str>, position: u64, mut hello: Hello) {
        let Self { cx, member, peers, heard_epochs, witnesses, .. } = self;
        hello.echo.take_if(|echo| echo.store != member.identity.store);
        let Some(mut peer) = peers.take_sender(&server_id, &hello, cx.ticks) else { return };
        let before = peer.summary();
        if let Some(echo) = &hello.echo {
            peer.is_self_verified =
                peer.is_self_verified || store_check::verify_store(cx, member, witnesses, &peer, &hello);
            peer.is_peer_verified |= echo.is_verified;
        }
        // A store takes another's place only in the turn of its own heartbeat.
        let is_returning = member.group.catalogue.servers.is_replaced(hello.node) && !hello.leads_meta;
        cx.has_news |= member.leader.is_some() && (hello.cluster == 0 || is_returning);
        peer.greet(cx, hello, position);
        heard_epochs.hear(member, &peer);
        let is_outdated = peer.hello.cluster == member.identity.cluster
            && peer.hello.is_before(member.group.catalogue.epoch());
        let echo = peer.hello.echo.as_ref().filter(|_| peer.is_verified());
        if let Some(admission) = echo.and_then(|echo| echo.admission.as_ref()) {
            // A deposed leader may still send a refusal, which no later heartbeat would withdraw.
            let refusal = admission
                .as_ref()
                .map_or_else(|text| Some(text.clone()), |own| member.obstacle(&peer.hello, own));
            peers.refusal = refusal.filter(|_| member.leader.is_none() && !is_outdated);
            admission.iter().for_each(|admission| member.join(cx, &peer.hello, *admission));
        }
        cx.has_news |= before != peer.summary();
        peers.all.insert(server_id, peer);
    }

    fn handle_wal_event(&mut self, event: WalEvent) {
        match event {
            WalEvent::Persisted(receipt) => self.member.group.persisted(receipt),
            WalEvent::Entries { first, entries, .. } => self.member.group.supply_entries(first, entries),
            WalEvent::Reclaim { .. } => {
                self.drain_raft();
                if !self.member.group.save_catalogue(&self.cx.shared) {
                    self.member.group.push_record(Record::Relocate);
                }
            }
            WalEvent::Failed(_) => self.member.stop_raft(&mut self.cx),
        }
    }

    fn refresh_routes(&mut self) {
        self.witnesses.collect(&self.peers);
        self.peers.refresh_routes(&mut self.cx);
    }

    fn tick(&mut self) {
        // Missed ticks are not made up for: a paused server must not take its peers for silent.
        self.next_tick = self.cx.now.monotonic + TICK;
        self.cx.ticks += 1;
        self.member.group.tick();
        self.peers.tick(&mut self.cx);
        self.watchdog.tick(&self.cx.shared);
        if self.cx.ticks.is_multiple_of(heartbeat::HEARTBEAT_TICKS) {
            self.refresh_routes();
        }
        self.member.streams.sum_remote_usage(&self.cx.shared);
        self.report_api_counts();
        if let Member { leader: Some(leader), group, identity, .. } = &mut self.member {
            stepdown::advance_promotion(leader, &self.cx, group, identity.meta_replica);
            leader.rebalance(&mut self.cx, group);
        }
        if self.cx.ticks.is_multiple_of(10) {
            self.member.group.mark_commit();
            self.witnesses.save(&self.cx.shared, &self.peers, &self.member.group);
            self.check_leader();
            upgrade::request_minimum(&mut self.cx, &self.member.group.catalogue);
            self.rescue_wiped_majority();
            if let Member { leader: Some(leader), group, identity, .. } = &mut self.member {
                voters::replace_dead_voters(leader, group, identity.node);
                healing::heal(leader, &mut self.cx, group);
                stepdown::leave_bad_disk(leader, &self.cx, group);
            }
        }
    }

    fn report_api_counts(&mut self) {
        let Context { shared, outgoing, .. } = &mut self.cx;
        if let Some((leader, counts)) =
            shared.counters.api_totals.take_report(&shared.cluster.load(), &shared.directory)
        {
            let frame = Body::Api(Box::new(ApiFrame::Counts(counts)));
            frames::send(shared, &mut **outgoing, leader, Lane::Control, frame, b"");
        }
    }

    /// Wakes a hibernating replica whose leader no longer claims to lead. A leader that loses its quorum asks only
    /// the voters for their votes, so a learner would follow it for ever.
    fn check_leader(&mut self) {
        let Member { identity, group, .. } = &mut self.member;
        let leader = group.status().and_then(|status| status.leader).map(|peer| peer.node());
        let Some(node) = leader.filter(|node| *node != identity.node) else { return };
        let members = self.peers.members(identity, group);
        if !members.get(&node).is_some_and(|peer| peer.is_online() && peer.hello.leads_meta) {
            PeerEvent::StoppedLeader.apply(&mut group.raft, node);
        }
    }

    fn rescue(&mut self, streams: Rescue) -> Result<(), ApiError> {
        self.drain_raft();
        let own = self.hello();
        self.member.rescue(&mut self.cx, &own, streams)?;
        self.heard_epochs.reset(&self.member, &self.peers);
        Ok(())
    }

    fn rescue_wiped_majority(&mut self) {
        if self.heard_epochs.is_superseded(&self.member) {
            return;
        }
        if wiped_majority::gives_way(&self.cx, &self.member, &self.peers) {
            if self.member.set_aside_streams(&self.cx) && self.abandon() {
                tracing::warn!(
                    "JetStream: the servers that replaced this cluster's majority have created another cluster, which \
                     this server joins; its file streams are set aside, and its memory streams are gone"
                );
            }
            return;
        }
        let Some(reason) = wiped_majority::rescue_reason(&self.cx, &self.member, &self.peers) else { return };
        match self.rescue(Rescue::No) {
            Ok(()) => tracing::warn!("JetStream: {reason}"),
            Err(error) => tracing::error!("JetStream cannot rescue the meta group: {error}"),
        }
    }

    fn hello(&self) -> Hello {
        heartbeat::own_hello(&self.cx, &self.member, &self.peers, &self.watchdog)
    }

    /// Acts on a change of the peers or of this server, and tells the peers.
    fn handle_news(&mut self) {
        if !self.cx.shared.config.clustered {
            self.publish_view();
            return self.member.finalize_upgrade(&self.cx, &self.peers);
        }
        self.time.compare_clocks(&mut self.cx, &self.member, &self.peers);
        self.form_cluster();
        self.publish_view();
        self.member.finalize_upgrade(&self.cx, &self.peers);
        if let Some(own) = self.member.leader.is_some().then(|| self.hello())
            && let Member { leader: Some(leader), group, identity, .. } = &mut self.member
        {
            admission::admit_servers(leader, &self.cx, group, identity, &self.peers, &own);
            stepdown::hand_over(leader, &self.cx, group);
        }
        self.witnesses.collect(&self.peers);
        self.heartbeats += 1;
        let own = Hello { sequence: self.heartbeats, ..self.hello() };
        heartbeat::send(&mut self.cx, &self.member, &self.peers, &self.witnesses, &self.time, own);
        self.member.with_streams(&self.cx, Streams::sweep_orphans);
    }

    /// When an upgrade becomes due, if that is ahead. A standalone server has no ticks to notice it.
    fn next_finalization(&self) -> Option<Duration> {
        let is_upgrading = self.cx.shared.cluster_version() < self.cx.shared.config.supported_version;
        upgrade::due_at(&self.cx).filter(|time| is_upgrading && *time > self.cx.now.monotonic)
    }

    fn form_cluster(&mut self) {
        match Formation::new(&self.cx, &self.member, &self.peers).next_step() {
            Some(Step::Found) => self.member.found(&mut self.cx),
            Some(Step::Abandon) => _ = self.abandon(),
            Some(Step::NotePeers) => {
                self.member.identity.change(&self.cx.shared, |identity| identity.has_peers = true);
            }
            None => {}
        }
    }

    /// Returns false if the store cannot be written.
    fn abandon(&mut self) -> bool {
        let has_left = self.member.abandon(&mut self.cx);
        if has_left {
            self.peers.all.clear();
            self.heard_epochs.reset(&self.member, &self.peers);
        }
        has_left
    }

    fn publish_view(&mut self) {
        let (own, is_stalled) = (self.hello(), self.watchdog.is_wal_stalled());
        let Self { cx, member, peers, heard_epochs, time, .. } = self;
        heard_epochs.listen(cx, member, peers);
        let (mut view, states) =
            ViewBuilder { cx, member, peers, heard_epochs, time, own, is_stalled }.build();
        view.awaits_meta_quorum = self.quorum_loss.advance(cx, &view, &mut member.group);
        if let Some(leader) = &mut member.leader {
            leader.presence.observe(&view, cx.now.monotonic);
        }
        let before = view::publish(cx, &Arc::new(view));
        for (node, state) in states {
            peers.last_heard.extend(state.map(|_| (node, cx.ticks)));
            self.liveness.report(&cx.shared, &mut member.group, node, state);
        }
        view::update_serving(cx, member, peers, &before);
    }

    /// Takes the next change, unless it has to wait for room or for an earlier change to the same stream.
    fn next_change(&mut self) -> Option<Queued> {
        let leader = self.member.leader.as_ref();
        // A standalone server is about to elect itself.
        let is_electing = || !self.cx.shared.config.clustered && self.member.group.status().is_some();
        if leader.map_or_else(is_electing, Leader::is_full) {
            return None;
        }
        self.queue.pop(self.cx.now.monotonic, |change| leader.is_some_and(|leader| leader.blocks(change)))
    }

    fn decide_queued(&mut self) {
        while let Some((change, respond)) = self.next_change() {
            let (cx, Member { leader, group, streams, .. }) = (&mut self.cx, &mut self.member);
            let catalogue = leader.as_ref().map_or(&group.catalogue, Leader::overlay);
            if let Some(error) = quorum_loss::refuse_placement(cx, catalogue, &change) {
                respond(&mut *cx.outgoing, Err(error));
                continue;
            }
            match (leader, *change) {
                (None, _) if cx.shared.config.clustered => {
                    respond(&mut *cx.outgoing, Err(ErrorCode::CLUSTER_NOT_LEADER.into()));
                }
                (None, _) => respond(&mut *cx.outgoing, Err(ErrorCode::INSUFFICIENT_RESOURCES.into())),
                (Some(leader), Change::StepDown(wanted)) => {
                    let result =
                        stepdown::step_down(leader, cx, group, Succession::Requested(wanted.as_ref()));
                    respond(&mut *cx.outgoing, result.map(|()| None));
                }
                (Some(leader), change) => {
                    streams.sum_remote_usage(&cx.shared);
                    let stream = queue::stream_of(&change);
                    let decision = match change {
                        Change::RescueServer(request) => epochs::give_up_stores(leader, cx, &request),
                        change => leader.planner(cx).decide(change),
                    };
                    if let Some(draft) = leader.execute(cx, group, decision, stream, respond) {
                        streams.add_draft(draft);
                    }
                }
            }
        }
    }

    /// Handles all of Raft's output. Returns false if there was none.
    fn drain_raft(&mut self) -> bool {
        let mut has_worked = false;
        while let Some(output) = self.member.group.raft.poll() {
            has_worked = true;
            let (cx, member) = (&mut self.cx, &mut self.member);
            match output {
                Output::Persist { ticket, entries, hard_state, reset, membership, .. } => {
                    member.group.persist(Persist { hard_state, reset, entries, membership }, ticket);
                }
                Output::Send { node, bytes } => {
                    cx.shared.transport.send_raft(&mut *cx.outgoing, node, &bytes)
                }
                Output::Committed { entries, through, term, .. } => {
                    self.apply(&entries, Position { index: through, term })
                }
                Output::Role { role, .. } => self.change_role(role),
                Output::Membership { .. } => cx.has_news = true,
                Output::ReadReady { token, .. } => {
                    member.leader.iter_mut().for_each(|leader| leader.barrier_passed(cx, token))
                }
                Output::NeedEntries { first, last, bytes_max, .. } => {
                    member.group.push_record(Record::Read(first..last + 1, bytes_max as usize));
                }
                Output::NeedSnapshot { from, .. } => member.group.fetch_snapshot(cx, from.node()),
                Output::Forgot { peer, .. } if peer == member.group.replica().peer() => member.retire(cx),
                Output::Forgot { .. } => {}
            }
        }
        self.member.group.save_catalogue_if_due(&self.cx.shared);
        has_worked
    }

    fn change_role(&mut self, role: Role) {
        self.member.demote(&mut self.cx);
        self.member.group.role_changed();
        self.cx.has_news = true;
        if role != Role::Leader {
            return;
        }
        // Only a leader withdraws a refusal, and the one that refused this server is gone.
        self.peers.refusal = None;
        self.member.leader = Some(Leader::new(&self.member.group));
        if self.cx.shared.config.clustered {
            tracing::info!("JetStream: this server is now the meta leader");
            self.publish_view();
            leader::announce(&mut self.cx);
        }
        self.member.finalize_upgrade(&self.cx, &self.peers);
    }

    fn apply(&mut self, entries: &[Entry], through: Position) {
        let Member { group, leader, .. } = &mut self.member;
        let Servers { version, finalized, .. } = group.catalogue.servers;
        let backup = group.catalogue.backup;
        let changed = match group.apply(&mut self.cx, entries, through, || leader.as_mut()?.take_committed())
        {
            Ok(changed) => changed,
            Err(error) => return self.member.fail(&mut self.cx, &error),
        };
        let activated = group.catalogue.servers.finalized.filter(|new| Some(*new) != finalized);
        if let Some(version) = activated {
            tracing::info!("JetStream cluster version {version} is finalized");
        }
        let have_servers_changed = version != group.catalogue.servers.version;
        if have_servers_changed {
            group.servers_changed(&mut self.cx);
        }
        if have_servers_changed || activated.is_some() || backup != group.catalogue.backup {
            self.publish_view();
        }
        self.member.with_streams(&self.cx, |streams, desired| streams.reconcile(desired, changed));
        if activated.is_some() {
            self.member.with_streams(&self.cx, Streams::sweep_orphans);
        }
        self.member.leader.iter_mut().for_each(|leader| leader.answer_ready(&mut self.cx));
    }
}

impl Machine for Meta {
    fn turn(&mut self) {
        let mut inputs = VecDeque::new();
        self.cx.shared.mailboxes.meta.take(&mut inputs, false);
        let finalization = self.next_finalization();
        let before = std::mem::replace(&mut self.cx.now, self.cx.shared.now());
        // In other clusters only a rescue replaces a majority, and its administrator stops the lost servers.
        if self.cx.now.monotonic > before.monotonic + later_epoch::PAUSE_MIN
            && self.member.identity.has_peers
            && wiped_majority::is_replaceable(&self.cx, &self.member, &self.peers)
        {
            self.heard_epochs.listen_again(&mut self.cx);
        }
        self.cx.has_news |= finalization.is_some_and(|time| time <= self.cx.now.monotonic);
        for input in inputs {
            self.handle(input);
        }
        let is_clustered = self.cx.shared.config.clustered;
        if is_clustered && self.next_tick <= self.cx.now.monotonic {
            self.tick();
        }
        if self.next_refresh <= self.cx.now.monotonic {
            self.next_refresh = self.cx.now.monotonic + REFRESH_INTERVAL;
            self.kept_copies.refresh();
            if let Member { leader: Some(leader), group, .. } = &mut self.member {
                leader.clean_up_readers(&mut self.cx, group);
            }
        }
        loop {
            if std::mem::take(&mut self.cx.has_news) {
                self.handle_news();
            }
            self.decide_queued();
            if self.drain_raft() {
                continue;
            }
            self.cx.outgoing.flush();
            if !self.member.group.write_wal(&self.cx.shared) {
                break;
            }
        }
        if self.is_finished {
            self.member.group.save_catalogue(&self.cx.shared);
            self.witnesses.save(&self.cx.shared, &self.peers, &self.member.group);
            self.member.group.write_wal(&self.cx.shared);
        }
    }

    fn wait(&mut self) -> Wait {
        if self.is_finished {
            return Wait::Finished;
        }
        let shared = &self.cx.shared;
        let has_checks = || !self.kept_copies.is_empty() || !self.member.group.catalogue.abandoned.is_empty();
        let refresh = || has_checks().then_some(self.next_refresh);
        let tick = shared.config.clustered.then_some(self.next_tick).or_else(refresh);
        shared.mailboxes.meta.wait(tick.or_else(|| self.next_finalization()), false)
    }

    fn set_waker(&self, waker: Waker) {
        self.cx.shared.mailboxes.meta.set_waker(waker);
    }
}
