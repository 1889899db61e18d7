//! A shard owns a share of the server's stream replicas, with their consumers and Raft groups.
//!
//! A turn handles queued input, proposes the resulting commands, applies committed ones, and then pays once
//! for what can be shared: one WAL batch, and one flush per receiver.

mod applying;
mod catch_up;
mod checkpoint;
mod direct_get;
mod effects;
mod failure;
mod input;
mod interest;
mod leadership;
mod lifecycle;
mod maintenance;
mod offline_purge;
mod raft;
mod reopen;
mod repair;
mod replica;
mod snapshot_source;
mod status;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::ApiError;
use hashbrown::HashMap;
use jetstream::effect::Effects;
use jetstream::{Outside, Stream};
use multiraft::NodeConfig;
use store::Timestamp;
use store::disk::Failure;

use crate::clock::TICK;
use crate::host::{Machine, Now, Outgoing, Wait, Waker};
use crate::input::{Assign, ShardInput, Task};
use crate::mailbox::Mailbox;
use crate::shared::Shared;
use crate::wal_batch::{Batch, Owner};
use replica::Replica;

/// In a turn with at most this many inputs, the shard may write the WAL itself.
const SMALL_TURN_INPUTS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Running,
    /// Waiting for the last proposals to be synced.
    Flushing,
    /// Waiting for the last checkpoints.
    Checkpointing,
    Finished,
}

pub(crate) struct Shard {
    number: usize,
    shared: Arc<Shared>,
    mailbox: Arc<Mailbox<ShardInput>>,
    inputs: VecDeque<ShardInput>,
    outgoing: Box<Outgoing>,
    raft: multiraft::Node,
    replicas: HashMap<u64, Box<Replica>>,
    /// Streams that could not be opened, with the error for their requests.
    unopened: HashMap<u64, ApiError>,
    /// Destroyed replicas whose checkpoint job is still running, with a successor that waits for it.
    dying: BTreeMap<u64, Option<Box<Assign>>>,
    /// Replicas that may have commands or effects.
    touched: Vec<u64>,
    /// Replicas with more to deliver than one turn's budget.
    unfinished: BTreeSet<u64>,
    /// Replicas with a partly applied entry.
    applying: BTreeSet<u64>,
    deadlines: BTreeSet<(Timestamp, u64)>,
    /// Each with its group and its next call.
    tasks: Vec<(u64, Duration, Box<dyn Task>)>,
    /// Replicas that are handing over their leadership.
    transferring: BTreeSet<u64>,
    wal: raft::WalQueue,
    wal_failure: Option<Failure>,
    /// Bytes proposed to replicated groups and not yet committed.
    uncommitted_bytes: u64,
    /// The sum of `Replica::retained_bytes`.
    retained_bytes: usize,
    /// Bytes of the Raft batches in this turn.
    received_bytes: usize,
    /// Leaders without a quorum that can append. They refuse messages, and do not count as uncommitted.
    blocked: BTreeSet<u64>,
    /// Running checkpoint jobs.
    jobs: usize,
    catch_ups: catch_up::CatchUps,
    exports: snapshot_source::Exports,
    scrub: repair::Scrub,
    reopens: reopen::Reopens,
    maintenance: maintenance::Maintenance,
    is_small_turn: bool,
    now: Now,
    next_tick: Duration,
    phase: Phase,
}

impl Shard {
    pub(crate) fn new(number: usize, shared: Arc<Shared>) -> Self {
        let mut config = NodeConfig::new(shared.host.random());
        // The shard holds clients back instead: a refused proposal would lose assigned sequences.
        config.limits.inflight_bytes_max = u64::MAX;
        config.handover_ticks = leadership::HANDOVER_TICKS;
        config.limits.cache_bytes_max = shared.config.inflight_bytes_max / 2;
        Self {
            number,
            mailbox: Arc::clone(&shared.shards[number]),
            inputs: VecDeque::new(),
            outgoing: shared.host.publisher(),
            raft: multiraft::Node::new(config),
            replicas: HashMap::new(),
            unopened: HashMap::new(),
            dying: BTreeMap::new(),
            touched: Vec::new(),
            unfinished: BTreeSet::new(),
            applying: BTreeSet::new(),
            deadlines: BTreeSet::new(),
            tasks: Vec::new(),
            transferring: BTreeSet::new(),
            wal: raft::WalQueue::new(Batch { owner: Owner::Shard(number), ..Batch::default() }),
            wal_failure: None,
            uncommitted_bytes: 0,
            retained_bytes: 0,
            received_bytes: 0,
            blocked: BTreeSet::new(),
            jobs: 0,
            catch_ups: catch_up::CatchUps::default(),
            exports: snapshot_source::Exports::default(),
            scrub: repair::Scrub::default(),
            reopens: reopen::Reopens::default(),
            maintenance: maintenance::Maintenance::default(),
            is_small_turn: false,
            now: shared.now(),
            next_tick: Duration::ZERO,
            phase: Phase::Running,
            shared,
        }
    }

    /// The groups whose replica satisfies `filter`, in a deterministic order.
    fn groups_where(&self, filter: impl Fn(&Replica) -> bool) -> Vec<u64> {
        let selected = self.replicas.iter().filter(|(_, replica)| filter(replica));
        let mut groups: Vec<u64> = selected.map(|(group, _)| *group).collect();
        groups.sort_unstable();
        groups
    }

    /// Calls a stream's state machine. Its commands and effects are handled before the turn ends.
    fn drive(&mut self, group: u64, work: impl FnOnce(&mut Stream, &mut dyn Outside, &mut Effects)) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        replica.with(&mut *self.outgoing, self.now, work);
        self.touch(group);
    }

    fn touch(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        if !std::mem::replace(&mut replica.is_touched, true) {
            self.touched.push(group);
        }
        if replica.effects.is_entry_full() {
            self.propose(group);
        }
    }

    /// Works until no group has output left, then pays for the sockets and the WAL.
    fn settle(&mut self) {
        loop {
            while let Some(group) = self.touched.pop() {
                self.finish_group(group);
            }
            if self.drain_raft() || !self.touched.is_empty() {
                continue;
            }
            self.send_reports();
            self.outgoing.flush();
            if !self.write_wal() {
                break;
            }
        }
    }

    fn run_timers(&mut self) {
        while let Some((at, group)) = self.deadlines.first().copied()
            && at <= self.now.wall
        {
            self.deadlines.pop_first();
            let Some(replica) = self.replicas.get_mut(&group) else { continue };
            replica.deadline = None;
            self.drive(group, |stream, outside, effects| stream.handle_timeout(outside, effects));
        }
        if self.next_tick <= self.now.monotonic {
            // Missed ticks are not made up for: a paused server must not take its peers for silent.
            self.next_tick = self.now.monotonic + TICK;
            self.raft.tick();
            self.update_blocked();
            self.tick_catch_ups();
            self.tick_exports();
            self.send_usage();
        }
        self.advance_transfers();
        self.maintain();
        self.advance_reopens();
        self.tasks.retain_mut(|(group, due, task)| {
            if *due > self.now.monotonic
                || self.replicas.get(group).is_some_and(|own| own.stream.is_applying())
            {
                return true;
            }
            let replica = self.replicas.get_mut(group).filter(|replica| replica.is_readable());
            let stream = replica.map(|replica| &mut replica.stream);
            task.poll(stream, &mut *self.outgoing, self.now).map(|next| *due = next).is_some()
        });
    }

    /// Takes the last checkpoints, so that the next start replays nothing.
    fn advance_shutdown(&mut self) {
        let is_flushed = self.wal.unconfirmed == 0 || self.wal_failure.is_some();
        if self.phase == Phase::Flushing && is_flushed && self.applying.is_empty() {
            self.phase = Phase::Checkpointing;
            for group in self.groups_where(|_| true) {
                self.final_checkpoint(group);
            }
        }
        if self.phase == Phase::Checkpointing && self.jobs == 0 {
            self.write_wal();
            self.phase = Phase::Finished;
        }
    }

    fn holds_clients_back(&self) -> bool {
        let limit = self.shared.config.inflight_bytes_max;
        self.phase != Phase::Running
            || self.jobs > 0 && self.shared.wal.is_overfull.load(Relaxed)
            || self.wal.unsynced_bytes > limit
            || self.has_commit_backlog()
    }

    fn deadline(&self) -> Option<Duration> {
        let Now { monotonic, wall } = self.now;
        let stream = self.deadlines.first().map(|(at, _)| *at);
        let by_wall = stream.into_iter().chain(self.shared.memory.deadline(&self.shared.storage.cache));
        let needs_tick = !self.raft.is_idle() || !self.exports.is_empty() || self.maintenance.has_usage();
        let others = [
            self.wal.due,
            self.reopens.due,
            needs_tick.then_some(self.next_tick),
            (!self.transferring.is_empty()).then(|| monotonic + leadership::TRANSFER_POLL),
            self.shared.config.clustered.then_some(self.maintenance.due),
        ];
        let tasks = self.tasks.iter().map(|(_, due, _)| *due);
        by_wall
            .map(|at| monotonic + at.saturating_since(wall))
            .chain(others.into_iter().flatten())
            .chain(tasks)
            .min()
    }
}

impl Machine for Shard {
    fn turn(&mut self) {
        let mut inputs = std::mem::take(&mut self.inputs);
        self.mailbox.take(&mut inputs, self.holds_clients_back());
        self.now = self.shared.now();
        self.is_small_turn = inputs.len() <= SMALL_TURN_INPUTS;
        let was_running = self.phase == Phase::Running;
        for input in inputs.drain(..).filter(|input| was_running || input::is_needed_to_stop(input)) {
            self.handle(input);
        }
        self.inputs = inputs;
        self.continue_applying();
        if self.phase == Phase::Running {
            self.run_timers();
            for group in std::mem::take(&mut self.unfinished) {
                self.touch(group);
            }
        }
        self.settle();
        let received = std::mem::take(&mut self.received_bytes);
        self.shared.shard_loads[self.number].finish_turn(received, self.wal.unsynced_bytes);
        self.advance_shutdown();
        self.shared.memory.balance(&self.shared.storage.cache, &self.shared.usage.waiting, self.now.wall);
    }

    fn wait(&mut self) -> Wait {
        match self.phase {
            Phase::Finished => Wait::Finished,
            _ if !self.applying.is_empty() => Wait::Ready,
            Phase::Flushing | Phase::Checkpointing => self.mailbox.wait(None, true),
            Phase::Running if !self.unfinished.is_empty() => Wait::Ready,
            Phase::Running => self.mailbox.wait(self.deadline(), self.holds_clients_back()),
        }
    }

    fn set_waker(&self, waker: Waker) {
        self.mailbox.set_waker(waker);
    }

    fn expects_input(&self) -> bool {
        // With one shard there is no other core to bring the next request.
        self.is_small_turn && self.wal.unsynced_bytes == 0 && self.shared.shards.len() > 1
    }
}
