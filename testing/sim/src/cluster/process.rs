//! One run of a server's engine. Machines take turns only when their waker or deadline says so, as in the broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use engine::{Config, Engine, Machine, Opened, Settings, StartError, Wait, WalWriter};
use parking_lot::Mutex;

use super::host::SimHost;
use super::network::Packet;
use super::turn_reads;
use super::world::{Event, World};
use crate::message::Message;
use crate::time::{NEVER, SECOND};

/// How long a stopping server tries to hand over its leaderships.
const HAND_OVER_TIME: u64 = SECOND;

#[derive(Debug, Clone, Copy)]
pub(super) enum Task {
    Event,
    WalCommit,
    WalTimeout,
    Machine(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Recovering,
    Serving,
    HandingOver { deadline: u64 },
    Stopping,
}

struct Thread {
    machine: Box<dyn Machine>,
    is_shard: bool,
    is_backup: bool,
    is_woken: Arc<AtomicBool>,
    due: u64,
    /// When its latest turn ends.
    busy_until: u64,
}

pub(crate) struct Process {
    pub(crate) engine: Engine,
    pub(crate) paused_until: u64,
    /// Until then the shards take no turns, while the rest of the process runs.
    pub(crate) shards_blocked_until: u64,
    /// The bytes of a turn that has exceeded [`turn_reads::limit`].
    pub(super) long_turn: Option<usize>,
    host: SimHost,
    wal: Arc<Mutex<Option<WalWriter>>>,
    wal_due: u64,
    threads: Vec<Thread>,
    phase: Phase,
}

impl Process {
    pub(super) fn start(mut host: SimHost, config: Config, settings: Settings) -> Result<Self, StartError> {
        let wal = Arc::default();
        host.wal = Arc::downgrade(&wal);
        let Opened { engine, wal: writer, machines } =
            Engine::open(Arc::new(host.clone()), config, settings, Arc::default())?;
        *wal.lock() = Some(writer);
        let mut threads = Vec::new();
        // Without work, the backup machine would only use up random numbers.
        let has_backups = engine.settings().backup.is_some();
        for (name, build) in machines.into_iter().filter(|(name, _)| has_backups || name != "backup") {
            let (machine, is_woken) = (build(), Arc::new(AtomicBool::new(true)));
            let flag = Arc::clone(&is_woken);
            machine.set_waker(Box::new(move || flag.store(true, Relaxed)));
            threads.push(Thread {
                machine,
                is_shard: name.starts_with("shard"),
                is_backup: name == "backup",
                is_woken,
                due: NEVER,
                busy_until: 0,
            });
        }
        Ok(Self {
            engine,
            paused_until: 0,
            shards_blocked_until: 0,
            long_turn: None,
            host,
            wal,
            wal_due: NEVER,
            threads,
            phase: Phase::Recovering,
        })
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.phase == Phase::Serving
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.phase == Phase::Stopping
    }

    pub(super) fn is_backup_turn(&self, task: Task) -> bool {
        matches!(task, Task::Machine(number) if self.threads[number].is_backup)
    }

    /// Begins an orderly shutdown.
    pub(crate) fn shut_down(&mut self) {
        if self.is_serving() {
            self.engine.hand_over();
            self.phase = Phase::HandingOver { deadline: self.host.world.lock().clock.now + HAND_OVER_TIME };
        }
    }

    /// When its threads and background jobs end the work that they have begun.
    pub(super) fn busy_until(&self, world: &World) -> u64 {
        let endpoint = &world.endpoints[self.host.server];
        let jobs = endpoint.events.iter().filter(|(_, event)| matches!(event, Event::Job(..)));
        let threads = self.threads.iter().map(|thread| thread.busy_until);
        let disk = world.hardware[self.host.server].synced_at(endpoint.wal.occupied_until());
        jobs.map(|((time, _), _)| *time).chain(threads).fold(disk, u64::max)
    }

    pub(super) fn shards_busy_until(&self) -> u64 {
        self.threads
            .iter()
            .filter(|thread| thread.is_shard)
            .map(|thread| thread.busy_until)
            .max()
            .unwrap_or(0)
    }

    pub(super) fn next_due(&mut self, world: &mut World) -> (u64, Task) {
        let endpoint = &world.endpoints[self.host.server];
        let mut next = (endpoint.events.first_key_value().map_or(NEVER, |((time, _), _)| *time), Task::Event);
        // A commit that has begun keeps the writer until its sync ends.
        let timeout_due = self.wal_due.max(endpoint.wal.busy_until);
        let wal = if timeout_due < endpoint.wal.begins_at() {
            (timeout_due, Task::WalTimeout)
        } else {
            (world.commit_due(self.host.server), Task::WalCommit)
        };
        if wal.0 < next.0 {
            next = wal;
        }
        for (number, thread) in self.threads.iter_mut().enumerate() {
            if thread.is_woken.load(Relaxed) {
                thread.is_woken.store(false, Relaxed);
                thread.due = thread.due.min(world.soon(world.conditions.thread_delay));
            }
            let due = if thread.is_shard { thread.due.max(self.shards_blocked_until) } else { thread.due };
            let due = due.max(thread.busy_until);
            if due < next.0 {
                next = (due, Task::Machine(number));
            }
        }
        (next.0.max(self.paused_until), next.1)
    }

    /// Returns false once the process has exited.
    pub(super) fn run(&mut self, task: Task) -> bool {
        match task {
            Task::Event => self.handle_event(),
            Task::WalCommit => self.commit(),
            Task::WalTimeout => {
                let now = self.host.world.lock().clock.now;
                self.use_wal(now, WalWriter::handle_timeout);
            }
            Task::Machine(number) => self.turn(number),
        }
        let now = self.host.world.lock().clock.now;
        self.wal_due =
            self.wal.lock().as_ref().and_then(WalWriter::deadline).map_or(NEVER, |due| due.as_nanos() as u64);
        match self.phase {
            Phase::Recovering if self.engine.may_serve() => {
                self.engine.serve();
                self.phase = Phase::Serving;
                let mut world = self.host.world.lock();
                world.endpoints[self.host.server].id = Some(self.engine.config().server_id.as_str().into());
                world.announce_routes();
            }
            Phase::HandingOver { deadline } if now >= deadline || self.engine.is_handed_over() => {
                self.engine.take_leave(|| ());
                self.engine.stop();
                self.phase = Phase::Stopping;
            }
            Phase::Stopping if self.threads.is_empty() => {
                let batches = self.host.world.lock().endpoints[self.host.server].wal.take(NEVER);
                self.use_wal(now, |writer| {
                    writer.write(batches);
                    writer.close();
                });
                return false;
            }
            _ => {}
        }
        true
    }

    fn turn(&mut self, number: usize) {
        let thread = &mut self.threads[number];
        let now = self.host.world.lock().clock.now;
        if thread.is_shard && self.phase != Phase::Recovering {
            self.host.world.lock().shard_syncs.begin_turn(self.engine.wal_stats().are_syncs_brief());
        }
        let (ended, read) = turn_reads::measure(|| self.host.time_task(now, || thread.machine.turn()));
        self.long_turn =
            (thread.is_shard && read > turn_reads::limit(self.engine.config().block_bytes)).then_some(read);
        self.host.world.lock().shard_syncs.end_turn();
        thread.busy_until = ended + self.host.world.lock().hardware[self.host.server].cpu.turn;
        thread.due = NEVER;
        match thread.machine.wait() {
            Wait::Until(due) if due.as_nanos() > now.into() => {
                thread.due = due.as_nanos().try_into().unwrap_or(NEVER)
            }
            Wait::Ready | Wait::Until(_) => thread.is_woken.store(true, Relaxed),
            Wait::Input => {}
            Wait::Finished => drop(self.threads.remove(number)),
        }
    }

    fn commit(&self) {
        let mut world = self.host.world.lock();
        let wal = &mut world.endpoints[self.host.server].wal;
        let began = wal.begins_at();
        let batches = wal.take(began);
        drop(world);
        self.use_wal(began, |writer| writer.write(batches));
    }

    fn use_wal(&self, began: u64, work: impl FnOnce(&mut WalWriter)) {
        let ended = self.host.time_task(began, || self.wal.lock().as_mut().map_or((), work));
        self.host.world.lock().endpoints[self.host.server].wal.busy_until = ended;
    }

    fn handle_event(&self) {
        let Some((_, event)) = self.host.world.lock().endpoints[self.host.server].events.pop_first() else {
            return;
        };
        match event {
            Event::Arrival(Packet::Frame { from, bytes }) => self.engine.receive_frame(&from, bytes),
            Event::Arrival(Packet::Message { subscription, message, is_local, queue_account }) => {
                if !self.deliver(subscription, &message, is_local)
                    && let Some(account) = queue_account
                {
                    // Like the broker, it finds another member for one that has left.
                    self.host.world.lock().publish(self.host.server, &account, Message::clone(&message));
                }
            }
            Event::Interest { account, subject } => {
                let observers = self.host.world.lock().endpoints[self.host.server].observers.clone();
                observers
                    .iter()
                    .filter(|(own, _)| *own == account)
                    .for_each(|(_, observer)| observer(&subject));
            }
            Event::BucketAnswer(sender) => drop(sender),
            Event::RoutesChanged => self.engine.routes_changed(),
            Event::Output(output) => self.host.world.lock().emit(self.host.server, output),
            Event::Job(began, job) => drop(self.host.time_task(began, job)),
        }
    }

    /// Returns false if the subscription has ended.
    fn deliver(&self, subscription: u64, message: &Message, is_local: bool) -> bool {
        let world = self.host.world.lock();
        let endpoint = &world.endpoints[self.host.server];
        let Some(subscriber) =
            endpoint.subscribers.get(subscription).or_else(|| endpoint.withdrawn.get(&subscription))
        else {
            return false;
        };
        let handler = Arc::clone(&subscriber.handler);
        drop(world);
        let borrowed = engine::Message {
            to: message.to.as_bytes(),
            subject: message.subject.as_bytes(),
            reply: message.reply.as_deref().map(str::as_bytes),
            header_len: message.headers.len(),
            payload: &[message.headers.as_bytes(), &message.body].concat(),
        };
        handler.deliver(&borrowed, is_local.then_some(1));
        true
    }
}
