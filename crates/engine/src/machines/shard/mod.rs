//! A shard owns a share of the server's stream replicas, with their consumers and Raft groups.
//!
//! A turn handles queued input, proposes the resulting commands, applies committed ones, and then pays once
//! for what can be shared: one WAL batch, and one flush per receiver.
//!
//! Each [`Replica`] is a state machine of its own. The shard looks it up and passes it the [`Context`], which has
//! everything that replicas share.

mod client;
mod context;
mod input;
mod lifecycle;
mod long_work;
mod raft;
mod replica;
mod replicas;
mod snapshots;
mod upkeep;

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use jetstream::Stream;
use jetstream::stream::Input;
use store::disk::Failure;

use crate::base::clock::{TICK, time_without_step};
use crate::base::health::{Fault, Report};
use crate::base::host::{Machine, Now, Wait, Waker};
use crate::base::mailbox::BURST_INPUTS;
use crate::base::wal_batch::Receipt;
use crate::directory::AccountEntry;
use crate::peer::cluster::GroupStatus;
use crate::peer::frame::Flow;
use crate::runtime::advisory;
use crate::runtime::frames;
use crate::runtime::input::{
    ControlInput, Inspect, MetaInput, PeerEvent, ShardInput, ShardView, StreamInput, WalEvent,
};
use crate::runtime::shared::Shared;
use crate::storage::final_logs;
pub(crate) use context::resources::Resources;
use context::{Context, Phase};
use lifecycle::moves::{Move, Moves};
use lifecycle::spreading::Spreader;
use long_work::LongWork;
use replica::{Occasion, Replica, Stage};
use replicas::Replicas;
use snapshots::catch_up;
use snapshots::snapshot_source;
use upkeep::maintenance::Maintenance;
use upkeep::open_blocks;
use upkeep::open_blocks::OpenBlocks;
use upkeep::reports;
use upkeep::space;
use upkeep::tasks::Tasks;

/// In a turn with at most this many inputs, the shard may write the WAL itself.
const SMALL_TURN_INPUTS: usize = 8;
/// How often handovers are checked.
const TRANSFER_POLL: Duration = Duration::from_millis(5);
/// How long a stop waits for work that runs in steps. The clients of all streams are disconnected meanwhile.
const STEPS_AT_STOP_MAX: Duration = Duration::from_secs(1);
/// How long the mailbox keeps the room of a burst, so that a busy shard does not allocate it again and again.
const BURST_KEPT: Duration = Duration::from_secs(1);

pub(crate) struct Shard {
    replicas: Replicas,
    tasks: Tasks,
    maintenance: Maintenance,
    spreader: Spreader,
    moves: Moves,
    long_work: LongWork,
    open_blocks: OpenBlocks,
    /// The time for which this turn has waited for the WAL.
    wal_time: Duration,
    /// Empty between turns, and kept for its allocation.
    inputs: VecDeque<ShardInput>,
    /// When to free the room of the last burst of input.
    shrink_due: Option<Duration>,
    /// Bytes of the Raft batches in this turn.
    received_bytes: usize,
    is_small_turn: bool,
    next_tick: Duration,
    /// When a shard that is stopping gives up the work that runs in steps.
    steps_until: Option<Duration>,
    /// Alive while a job saves the final logs of the memory streams.
    final_logs_job: Weak<()>,
}

impl Shard {
    pub(crate) fn new(number: usize, shared: Arc<Shared>, resources: Arc<Resources>) -> Self {
        Self {
            replicas: Replicas::new(Context::new(number, shared, resources)),
            tasks: Tasks::default(),
            maintenance: Maintenance::default(),
            spreader: Spreader::default(),
            moves: Moves::default(),
            long_work: LongWork::default(),
            open_blocks: OpenBlocks::default(),
            wal_time: Duration::ZERO,
            inputs: VecDeque::new(),
            shrink_due: None,
            received_bytes: 0,
            is_small_turn: false,
            next_tick: Duration::ZERO,
            steps_until: None,
            final_logs_job: Weak::new(),
        }
    }

    fn handle(&mut self, input: ShardInput) {
        let replicas = &mut self.replicas;
        let cx = &mut replicas.cx;
        match input {
            ShardInput::Stream(group, StreamInput::Control(ControlInput::MoveTo(to))) => {
                self.moves.wanted = Some(Move { groups: vec![group], to })
            }
            ShardInput::Arrival(group, arrival) => self.moves.receive(replicas, group, arrival),
            ShardInput::Stream(group, input) => input::handle(replicas, &mut self.tasks, group, input),
            ShardInput::Raft(from, batch) => {
                self.received_bytes += batch.len();
                match cx.raft.step(from, batch.clone()) {
                    Ok(0) => {}
                    // A group may have moved to another shard.
                    Ok(_) => frames::dispatch_raft(&cx.shared, from, batch, Some(cx.number)),
                    Err(error) => tracing::debug!("JetStream ignored a Raft batch from node {from}: {error}"),
                }
            }
            ShardInput::Wal(WalEvent::Persisted(receipt)) => self.wal_confirmed(receipt),
            ShardInput::Wal(WalEvent::Entries { group, first, entries }) => {
                raft::supply(cx, group, first, entries);
            }
            ShardInput::Wal(WalEvent::Reclaim { group }) => _ = cx.agenda.reclaims.insert(group),
            ShardInput::LowOnSpace => space::compact(replicas),
            ShardInput::Wal(WalEvent::Failed(failure)) => self.wal_failed(&failure),
            ShardInput::Peer(node, PeerEvent::Room(Flow::Transfer(group))) => {
                replicas.with(group, |replica, cx| snapshot_source::send_chunks(replica, cx, node));
            }
            ShardInput::Peer(node, event) => {
                event.apply(&mut cx.raft, node);
                if matches!(event, PeerEvent::Up) {
                    self.maintenance.peer_came_online();
                }
            }
            ShardInput::ServingChanged => {
                replicas.for_each(|replica| replica.local.stage() == Stage::Leading, Replica::update_serving);
            }
            ShardInput::Settle(account, respond) => {
                input::settle_account(replicas, account.as_deref(), respond)
            }
            ShardInput::OutOfSpace => advisory::out_of_space(&cx.shared, &mut *cx.outgoing, ""),
            ShardInput::Inspect(inspect) => self.inspect(inspect),
            ShardInput::Survey(survey) => reports::send_samples(replicas, survey),
            ShardInput::Wake => self.tasks.wake(),
            ShardInput::HandOver => replicas.for_each(
                |replica| replica.local.is_replicated(),
                |replica, cx| {
                    replica.review_leadership(cx, Occasion::Change);
                },
            ),
            ShardInput::TakeLeave(done) => {
                let is_leading = |replica: &Replica| replica.local.stream.is_leading();
                replicas.for_each(is_leading, |replica, cx| replica.local.step(cx, Input::TakeLeave));
                self.settle();
                done();
            }
            ShardInput::Stop => self.begin_shutdown(),
        }
    }

    fn inspect(&mut self, inspect: Inspect) {
        // It only reads, so the shard is intact after a panic.
        if catch_unwind(AssertUnwindSafe(|| inspect(self))).is_err() {
            tracing::error!("JetStream could not describe the streams of shard {}", self.replicas.cx.number);
        }
    }

    /// Works until no group has output left, then pays for the sockets and the WAL.
    fn settle(&mut self) {
        loop {
            let replicas = &mut self.replicas;
            while let Some(group) = replicas.cx.agenda.touched.pop() {
                replicas.with(group, Replica::finish_turn);
            }
            let has_worked = raft::drain(replicas);
            catch_up::begin_sessions(replicas);
            if has_worked || !replicas.cx.agenda.touched.is_empty() {
                continue;
            }
            reports::send_conditions(replicas);
            replicas.cx.outgoing.flush();
            if !self.write_wal() {
                break;
            }
        }
    }

    /// Hands the batch to the WAL writer. A shard with nothing else to do writes it itself, which saves two
    /// thread switches; it then returns true, because Raft has new output. It never does so on a slow disk, if blocks need a sync too, or
    /// while it has a memory stream, whose clients should not notice the disk at all.
    fn write_wal(&mut self) -> bool {
        let has_memory_stream = self.replicas.has_memory_stream();
        let cx = &mut self.replicas.cx;
        if cx.phase == Phase::Running && cx.wal.may_wait(cx.now.monotonic) {
            return false;
        }
        let is_awaited = cx.wal.is_awaited;
        let Some(batch) = cx.wal.take() else { return false };
        let is_idle = is_awaited
            && self.is_small_turn
            && !has_memory_stream
            && batch.bytes_written_ahead < cx.shared.config.busy_bytes
            && cx.shared.wal.are_syncs_brief()
            && cx.agenda.unfinished.is_empty()
            && cx.agenda.applying.is_empty()
            && cx.mailbox.is_empty();
        let mut written = None;
        if is_idle {
            let began = cx.shared.host.now().monotonic;
            written = cx.shared.host.write_wal_in_place(&batch);
            self.wal_time += cx.shared.host.now().monotonic.saturating_sub(began);
        }
        match written {
            Some(true) => self.wal_confirmed(batch.receipt),
            Some(false) => {}
            None => cx.shared.host.write_wal(batch),
        }
        written == Some(true)
    }

    fn wal_confirmed(&mut self, receipt: Receipt) {
        let cx = &mut self.replicas.cx;
        cx.wal.confirm(&receipt);
        for (group, ticket) in receipt.tickets {
            if cx.raft.contains(group) {
                cx.raft.persisted(group, ticket);
            } else {
                // The group may have moved to another shard, or be on its way back.
                cx.shared.mailboxes.post(group, ControlInput::Persisted(ticket));
            }
        }
        receipt
            .set_aside
            .into_iter()
            .for_each(|group| cx.shared.mailboxes.meta.push(MetaInput::SetAside(group)));
        for (group, session) in receipt.sessions {
            self.replicas.with(group, |replica, cx| catch_up::fetch(replica, cx, session));
        }
    }

    fn wal_failed(&mut self, failure: &Failure) {
        let cx = &mut self.replicas.cx;
        cx.wal.fail(failure);
        // Every shard gets this input, and one speaks for the server.
        if cx.number == 0 {
            advisory::fault(&cx.shared, &mut *cx.outgoing, Report::of_log(Fault::Failed(failure.clone())));
        }
        let needs_wal = |replica: &Replica| replica.local.is_durable() || replica.local.is_replicated();
        self.replicas.for_each(needs_wal, |replica, cx| replica.fail(cx, failure));
    }

    /// If the clock has stepped, the leaders continue from their own time unless that is now in the past. Their timers
    /// then keep running after a step back, and do not jump when that step is corrected.
    fn read_clock(&mut self) {
        let now = self.replicas.cx.shared.now();
        if let Some(time) = time_without_step(std::mem::replace(&mut self.replicas.cx.now, now), now) {
            self.replicas.for_each(
                |replica| replica.local.stream.is_leading(),
                |replica, cx| {
                    replica.local.step(cx, Input::ClockStep(time, now.wall));
                },
            );
        }
    }

    fn run_timers(&mut self) {
        let replicas = &mut self.replicas;
        let now = replicas.cx.now;
        while let Some(group) = replicas.cx.agenda.pop_due(now.wall) {
            replicas.with(group, Replica::handle_timeout);
        }
        if self.next_tick <= now.monotonic {
            // Missed ticks are not made up for: a paused server must not take its peers for silent.
            self.next_tick = now.monotonic + TICK;
            replicas.cx.raft.tick();
            raft::update_blocked(replicas);
            input::tick_waiting_pulls(replicas);
            catch_up::tick(replicas);
            snapshot_source::tick(replicas);
            reports::send_usage(replicas);
        }
        for group in replicas.cx.agenda.transferring.clone() {
            replicas.with(group, Replica::advance_handover);
        }
        if self.shrink_due.take_if(|due| *due <= now.monotonic).is_some() {
            replicas.cx.mailbox.shrink(&mut self.inputs);
        }
        self.maintenance.run(replicas, replicas.cx.number);
        lifecycle::advance_reopens(replicas);
        self.tasks.poll(replicas);
    }

    /// Counts the turn's time, and passes replicas to another shard if the loads call for that.
    fn spread(&mut self) {
        let Context { shared, now, number, .. } = &self.replicas.cx;
        let busy =
            shared.host.now().monotonic.saturating_sub(now.monotonic + std::mem::take(&mut self.wal_time));
        shared.mailboxes.shards.loads[*number].busy_nanos.fetch_add(busy.as_nanos() as u64, Relaxed);
        if self.spreader.is_due(now.monotonic) {
            self.moves.wanted = self.spreader.end_window(&mut self.replicas, &self.moves.guests);
            self.moves.release_routes(&mut self.replicas);
        }
        self.moves.try_wanted(&mut self.replicas, &self.tasks);
    }

    fn begin_shutdown(&mut self) {
        self.replicas.cx.phase = Phase::Flushing;
        self.steps_until = Some(self.replicas.cx.now.monotonic + STEPS_AT_STOP_MAX);
    }

    /// Takes the last checkpoints, so that the next start replays nothing. A stream that is still applying a long command
    /// gets none: the WAL has the command, and the next start applies it while the other streams serve.
    fn advance_shutdown(&mut self) {
        let cx = &mut self.replicas.cx;
        if self.steps_until.is_some_and(|until| until <= cx.now.monotonic) {
            cx.agenda.applying.clear();
        }
        if cx.phase == Phase::Flushing && cx.wal.is_flushed() && cx.agenda.applying.is_empty() {
            cx.phase = Phase::Checkpointing;
            self.save_final_logs();
            self.replicas.for_each(
                |_| true,
                |replica, cx| {
                    if replica.local.stream.is_applying() {
                        return tracing::info!(
                            "{replica} is in a long operation, and repeats it at the next start"
                        );
                    }
                    replica
                        .checkpoints
                        .begin_final(&mut replica.local, cx)
                        .unwrap_or_else(|failure| replica.fail(cx, &failure));
                },
            );
        }
        let has_jobs = self.replicas.cx.jobs > 0 || self.final_logs_job.strong_count() > 0;
        if self.replicas.cx.phase == Phase::Checkpointing && !has_jobs {
            self.write_wal();
            self.replicas.cx.phase = Phase::Finished;
        }
    }

    /// A shard that is stopping takes no Raft message, so its replicas acknowledge nothing beyond these records.
    fn save_final_logs(&mut self) {
        let cx = &self.replicas.cx;
        let record = |own: &Replica| Some(final_logs::Record::new(&own.local.asset, own.final_log(cx)?));
        let records = Vec::from_iter(self.replicas.iter().filter_map(record));
        if records.is_empty() {
            return;
        }
        let (shared, resources, running) = (Arc::clone(&cx.shared), Arc::clone(&cx.resources), Arc::new(()));
        self.final_logs_job = Arc::downgrade(&running);
        cx.shared.host.spawn(Box::new(move || {
            resources.final_logs.save(&shared.storage, records);
            drop(running);
            shared.mailboxes.post_to_shards(|| ShardInput::Wake);
        }));
    }

    /// Streams hold back their own messages. This is the last resort, for the input that never waits in a backlog.
    fn holds_clients_back(&self) -> bool {
        let cx = &self.replicas.cx;
        cx.phase != Phase::Running
            || cx.wal.unsynced_bytes() > 4 * cx.inflight_bytes_max + cx.shared.config.append_backlog_bytes
            || cx.admission.is_exhausted()
    }

    fn deadline(&self) -> Option<Duration> {
        let Context { shared, agenda, now: Now { monotonic, wall }, .. } = &self.replicas.cx;
        let cx = &self.replicas.cx;
        let by_wall =
            agenda.next_deadline().into_iter().chain(cx.resources.memory.deadline(&shared.storage.cache));
        let needs_tick = !cx.raft.is_idle()
            || !cx.exports.is_empty()
            || !agenda.usage.is_empty()
            || !agenda.waiting_pulls.is_empty();
        let others = [
            cx.wal.due(),
            cx.reopens.due(),
            self.tasks.due(),
            self.shrink_due,
            needs_tick.then_some(self.next_tick),
            (!agenda.transferring.is_empty()).then(|| *monotonic + TRANSFER_POLL),
            Some(self.maintenance.due()),
        ];
        by_wall.map(|at| *monotonic + at.saturating_since(*wall)).chain(others.into_iter().flatten()).min()
    }
}

impl Machine for Shard {
    fn turn(&mut self) {
        let mut inputs = std::mem::take(&mut self.inputs);
        let queued = self.replicas.cx.mailbox.take(&mut inputs, self.holds_clients_back());
        self.replicas.cx.admission.backlog_bytes_max = self.replicas.cx.mailbox.bytes_max();
        self.read_clock();
        if queued > BURST_INPUTS {
            self.shrink_due = Some(self.replicas.cx.now.monotonic + BURST_KEPT);
        }
        self.is_small_turn = inputs.len() <= SMALL_TURN_INPUTS;
        let was_running = self.replicas.cx.phase == Phase::Running;
        for input in inputs.drain(..).filter(|input| was_running || is_needed_to_stop(input)) {
            self.handle(input);
        }
        self.inputs = inputs;
        self.long_work.advance(&mut self.replicas);
        if self.replicas.cx.phase == Phase::Running {
            input::resume_waiting(&mut self.replicas);
            self.run_timers();
            space::reclaim_next(&mut self.replicas);
            self.open_blocks.limit(&mut self.replicas);
            for group in std::mem::take(&mut self.replicas.cx.agenda.unfinished) {
                self.replicas.with(group, |replica, cx| replica.local.touch(cx));
            }
        }
        self.settle();
        self.spread();
        let (received, cx) = (std::mem::take(&mut self.received_bytes), &self.replicas.cx);
        cx.shared.mailboxes.shards.loads[cx.number].finish_turn(received, cx.wal.unsynced_bytes());
        self.advance_shutdown();
        let Context { shared, resources, now, .. } = &self.replicas.cx;
        resources.memory.balance(&shared.settings.load(), &shared.storage.cache, &shared.usage, now.wall);
        if let Some(job) = shared.storage.write_back.take_job() {
            shared.host.spawn(Box::new(job));
        }
    }

    fn wait(&mut self) -> Wait {
        let cx = &self.replicas.cx;
        match cx.phase {
            Phase::Finished => Wait::Finished,
            _ if !cx.agenda.applying.is_empty() => Wait::Ready,
            Phase::Flushing | Phase::Checkpointing => cx.mailbox.wait(None, true),
            Phase::Running
                if !cx.agenda.unfinished.is_empty()
                    || !cx.agenda.reclaims.is_empty()
                    || open_blocks::has_excess(cx)
                    || input::can_resume(&self.replicas) =>
            {
                Wait::Ready
            }
            Phase::Running => cx.mailbox.wait(self.deadline(), self.holds_clients_back()),
        }
    }

    fn set_waker(&self, waker: Waker) {
        self.replicas.cx.mailbox.set_waker(waker);
    }

    fn expects_input(&self) -> bool {
        let cx = &self.replicas.cx;
        // With one shard there is no other core to bring the next request.
        self.is_small_turn && cx.wal.unsynced_bytes() == 0 && cx.shared.mailboxes.shards.len() > 1
    }
}

impl ShardView for Shard {
    fn streams(&self) -> Vec<(&AccountEntry, &Stream)> {
        let in_order =
            self.replicas.select(|_| true).into_iter().filter_map(|group| self.replicas.get(group));
        in_order.map(|replica| (&*replica.local.account, &replica.local.stream)).collect()
    }

    fn groups(&self) -> Vec<GroupStatus> {
        let groups = self.replicas.select(|replica| replica.local.entry.is_local());
        groups
            .into_iter()
            .filter_map(|group| Some(self.replicas.get(group)?.reporter().status(&self.replicas.cx)))
            .collect()
    }
}

fn is_needed_to_stop(input: &ShardInput) -> bool {
    matches!(
        input,
        ShardInput::Wal(WalEvent::Persisted(_) | WalEvent::Failed(_))
            | ShardInput::Stream(
                _,
                StreamInput::Control(ControlInput::JobDone(_) | ControlInput::Persisted(_))
            )
    )
}
