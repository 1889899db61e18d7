//! The true state of the jobs and pods, as a discrete-event simulation.

use std::collections::{BTreeMap, VecDeque};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::scenario::{Client, DEADLINE, Fault, Scenario, Work, exponential};

pub(super) const SERVERS: usize = 3;
/// The seconds for which a new pod of a rollout runs before it replaces an old one.
const MIN_READY: f64 = 20.0;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Job {
    pub(super) arrived: f64,
    pub(super) started: Option<f64>,
    pub(super) work: Option<Work>,
    pub(super) deliveries: u32,
    /// The consumer sequence of its latest delivery.
    pub(super) sequence: u64,
    pub(super) delivered_at: f64,
    /// The worker of its latest delivery has crashed.
    pub(super) is_abandoned: bool,
}

impl Job {
    pub(super) fn is_good(&self) -> bool {
        self.work.is_none_or(|work| !work.fails)
    }
}

#[derive(Default)]
pub(super) struct Pod {
    pub(super) ordinal: usize,
    pub(super) cost: i32,
    pub(super) is_terminating: bool,
    /// The number of rollouts before its creation.
    pub(super) revision: usize,
    /// `None` while it is Pending.
    pub(super) scheduled_at: Option<f64>,
    /// `None` while it starts.
    pub(super) connection: Option<usize>,
    pub(super) running: Vec<Job>,
    pub(super) buffer: VecDeque<Job>,
    /// Messages on the present connection.
    pub(super) received: i64,
    pub(super) handled: i64,
    pub(super) busy_seconds: f64,
}

impl Pod {
    pub(super) fn held(&self) -> usize {
        self.running.len() + self.buffer.len()
    }
}

#[derive(Clone, Copy)]
enum Event {
    Arrive(Option<Work>),
    Connect(usize),
    End { pod: usize, sequence: u64 },
    Redeliver(u64),
    Kill(usize),
    Fault(Fault),
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    /// Good jobs, by when they started.
    pub(super) in_time: f64,
    pub(super) late: f64,
    /// The seconds of all attempts, and of all pods.
    pub(super) work: f64,
    pub(super) paid: f64,
    /// The jobs that pods held at the end of their grace period.
    pub(super) killed: usize,
}

/// The servers' state.
#[derive(Default)]
pub(super) struct Broker {
    pub(super) waiting: VecDeque<Job>,
    /// Jobs that wait for a NAK's delay or their ack wait, by sequence.
    pub(super) delayed: BTreeMap<u64, Job>,
    /// Jobs that wait for a worker again.
    pub(super) due: VecDeque<Job>,
    pub(super) in_flight: usize,
    pub(super) delivered: u64,
    /// The deliveries of earlier leaders.
    pub(super) delivered_before_term: u64,
    pub(super) active_at: f64,
    pub(super) finished: u64,
    pub(super) exhausted: u64,
    pub(super) published: [i64; SERVERS],
    /// The connections of slow consumers, and when they were closed.
    pub(super) slow: Vec<(usize, f64)>,
    pub(super) connections: usize,
    /// The pods that take a job, in turn.
    asking: VecDeque<usize>,
}

pub(super) struct World<'a> {
    pub(super) scenario: &'a Scenario,
    pub(super) now: f64,
    pub(super) broker: Broker,
    /// By a number that is never reused.
    pub(super) pods: BTreeMap<usize, Pod>,
    pub(super) operator_restarts: usize,
    /// The target's `spec.replicas`.
    replicas: i32,
    revision: usize,
    running: usize,
    totals: Totals,
    /// By time, whose bits sort like its value, and serial number.
    events: BTreeMap<(u64, usize), Event>,
    serial: usize,
    random: StdRng,
}

impl<'a> World<'a> {
    pub(super) fn new(scenario: &'a Scenario, seed: u64) -> Self {
        let mut world = Self {
            scenario,
            now: 0.0,
            broker: Broker::default(),
            pods: BTreeMap::new(),
            operator_restarts: 0,
            replicas: 0,
            revision: 0,
            running: 0,
            totals: Totals::default(),
            events: BTreeMap::new(),
            serial: 0,
            random: StdRng::seed_from_u64(seed),
        };
        for (at, count, work) in &scenario.batches {
            (0..*count).for_each(|_| world.after(*at, Event::Arrive(Some(*work))));
        }
        for (during, fault) in &scenario.faults {
            world.after(during.start, Event::Fault(*fault));
        }
        world
    }

    pub(super) const fn replicas(&self) -> i32 {
        self.replicas
    }

    /// The number of pods that are not terminating, and have a property.
    pub(super) fn count(&self, property: impl Fn(&Pod) -> bool) -> i32 {
        self.pods.values().filter(|pod| !pod.is_terminating && property(pod)).count() as i32
    }

    pub(super) fn is_rolling(&self) -> bool {
        self.count(|pod| pod.revision != self.revision) > 0
    }

    pub(super) fn lacks_source(&self) -> bool {
        self.scenario.needs_worker && self.count(|pod| pod.connection.is_some()) == 0
    }

    pub(super) fn has(&self, fault: Fault) -> bool {
        self.scenario.faults.iter().any(|(during, own)| *own == fault && during.contains(&self.now))
    }

    pub(super) fn servers_up(&self) -> usize {
        SERVERS - usize::from(self.has(Fault::ServerDown))
    }

    /// The further jobs that a pod takes.
    pub(super) fn room(&self, pod: &Pod) -> usize {
        let workers = &self.scenario.workers;
        match workers.client {
            _ if pod.is_terminating || pod.connection.is_none() => 0,
            Client::Fetch => workers.slots - pod.held(),
            Client::Prefetch(buffer) => workers.slots + buffer - pod.held(),
            Client::Buffering | Client::Blocking(_) => usize::MAX,
        }
    }

    pub(super) fn describe(&self) -> String {
        let (now, running, Broker { waiting, in_flight, finished, .. }) =
            (self.now, self.running, &self.broker);
        format!(
            "at {now} s: {} waiting, {in_flight} in flight, {running} running, {finished} finished",
            waiting.len()
        )
    }

    pub(super) fn finish(mut self) -> Totals {
        let unstarted = self.broker.waiting.iter().chain(self.pods.values().flat_map(|pod| &pod.buffer));
        self.totals.late +=
            unstarted.filter(|job| job.is_good() && self.now - job.arrived > DEADLINE).count() as f64;
        self.totals
    }

    /// Adds or removes pods as the target's controller does. Returns the jobs that a scale-down has interrupted.
    pub(super) fn scale(&mut self, replicas: i32) -> Vec<Job> {
        let obeys_costs = matches!(self.scenario.kind(), "Deployment" | "ReplicaSet") && !self.is_rolling();
        let mut jobs = Vec::new();
        let removed = if replicas == 0 { self.count(|_| true) } else { self.replicas - replicas };
        for _ in 0..removed {
            let newest_first = self.pods.iter().rev().filter(|(_, pod)| !pod.is_terminating);
            let rank = |pod: &Pod| obeys_costs.then_some((pod.connection.is_some(), pod.cost));
            let (&id, pod) = newest_first.min_by_key(|(_, pod)| rank(pod)).unwrap();
            jobs.extend(&pod.running);
            self.terminate(id);
        }
        self.replicas = replicas;
        self.roll();
        self.schedule();
        jobs
    }

    /// Replaces the old pods that new ones have made unnecessary, and creates the missing ones.
    fn roll(&mut self) {
        let (revision, ready_before) = (self.revision, self.now - self.scenario.workers.start - MIN_READY);
        let is_available =
            |pod: &Pod| pod.revision != revision || pod.scheduled_at.is_some_and(|at| at <= ready_before);
        while self.count(is_available) > self.replicas {
            let mut old = self.pods.iter().filter(|(_, pod)| !pod.is_terminating && pod.revision != revision);
            self.terminate(*old.next().unwrap().0);
        }
        let surge = self.count(|pod| pod.revision != revision).min((self.replicas + 3) / 4);
        for ordinal in self.count(|_| true)..self.replicas + surge {
            self.serial += 1;
            self.pods.insert(self.serial, Pod { ordinal: ordinal as usize, revision, ..Pod::default() });
        }
    }

    /// Starts the Pending pods that can start.
    fn schedule(&mut self) {
        let room = self.scenario.faults.iter().find_map(|(during, fault)| match fault {
            Fault::NodesFull(pods) if during.contains(&self.now) => Some(*pods as i32),
            Fault::BadImage if during.contains(&self.now) => Some(0),
            _ => None,
        });
        let pending = self.pods.iter().filter(|(_, pod)| pod.scheduled_at.is_none());
        for id in Vec::from_iter(pending.map(|(id, _)| *id)) {
            if room.is_none_or(|room| self.count(|pod| pod.scheduled_at.is_some()) < room) {
                self.pods.get_mut(&id).unwrap().scheduled_at = Some(self.now);
                self.after(self.scenario.workers.start, Event::Connect(id));
            }
        }
    }

    fn terminate(&mut self, id: usize) {
        self.pods.get_mut(&id).unwrap().is_terminating = true;
        self.broker.asking.retain(|other| *other != id);
        self.after(self.scenario.workers.grace, Event::Kill(id));
        self.start_next(id);
    }

    pub(super) fn advance(&mut self, seconds: f64) {
        let (end, mean) = (self.now + seconds, (self.scenario.rate)(self.now).recip());
        let mut arrival = exponential(mean, &mut self.random);
        while arrival < seconds {
            self.after(arrival, Event::Arrive(None));
            arrival += exponential(mean, &mut self.random);
        }
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end.to_bits()) {
            let ((at, _), event) = next.remove_entry();
            self.set_time(f64::from_bits(at));
            self.handle(event);
            self.deliver();
        }
        self.set_time(end);
    }

    fn set_time(&mut self, now: f64) {
        self.totals.paid += (now - self.now) * self.pods.len() as f64;
        self.totals.work += (now - self.now) * self.running as f64;
        self.now = now;
    }

    fn after(&mut self, seconds: f64, event: Event) {
        self.serial += 1;
        self.events.insert(((self.now + seconds).to_bits(), self.serial), event);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Arrive(work) => {
                self.broker.published[self.serial % self.servers_up()] += 1;
                if !self.scenario.is_core() || !self.broker.asking.is_empty() {
                    self.broker.waiting.push_back(Job { arrived: self.now, work, ..Job::default() });
                }
            }
            Event::Connect(id) if self.pods.contains_key(&id) => {
                self.connect(id);
                self.broker.asking.push_back(id);
            }
            Event::End { pod, sequence } => self.end(pod, sequence),
            Event::Redeliver(sequence) => self.broker.due.extend(self.broker.delayed.remove(&sequence)),
            Event::Kill(id) if self.pods.contains_key(&id) => {
                self.totals.killed += self.pods[&id].held();
                self.crash(id);
            }
            Event::Connect(_) | Event::Kill(_) => {}
            Event::Fault(fault) => self.inject(fault),
        }
    }

    fn inject(&mut self, fault: Fault) {
        let connected: Vec<_> =
            self.pods.iter().filter_map(|(id, pod)| pod.connection.map(|_| *id)).collect();
        match fault {
            Fault::ServerDown => connected.into_iter().step_by(SERVERS).for_each(|id| self.connect(id)),
            Fault::LeaderChange => {
                (self.broker.finished, self.broker.delivered_before_term) = (0, self.broker.delivered)
            }
            Fault::OperatorRestart => self.operator_restarts += 1,
            Fault::Rollout | Fault::BadImage => {
                self.revision += 1;
                self.roll();
            }
            Fault::NodesFull(_) | Fault::Pause => {}
            Fault::WorkerCrash if connected.is_empty() => {}
            Fault::WorkerCrash => {
                let id = connected[self.random.random_range(0..connected.len())];
                self.crash(id);
            }
        }
    }

    fn connect(&mut self, id: usize) {
        self.broker.connections += 1;
        let pod = self.pods.get_mut(&id).unwrap();
        (pod.connection, pod.received) = (Some(self.broker.connections), 0);
    }

    fn crash(&mut self, id: usize) {
        let pod = self.pods.remove(&id).unwrap();
        self.broker.asking.retain(|other| *other != id);
        self.running -= pod.running.len();
        pod.running
            .iter()
            .chain(&pod.buffer)
            .for_each(|job| self.retry(Job { is_abandoned: true, ..*job }, self.scenario.ack_wait));
        if !pod.is_terminating {
            let Pod { ordinal, cost, revision, scheduled_at, .. } = pod;
            self.pods.insert(id, Pod { ordinal, cost, revision, scheduled_at, ..Pod::default() });
            self.after(self.scenario.workers.start, Event::Connect(id));
        }
    }

    fn retry(&mut self, job: Job, delay: f64) {
        if self.scenario.is_core() || self.scenario.max_deliver == Some(job.deliveries) {
            self.broker.in_flight -= 1;
            self.broker.exhausted += 1;
        } else {
            self.broker.delayed.insert(job.sequence, job);
            self.after(delay, Event::Redeliver(job.sequence));
        }
    }

    fn deliver(&mut self) {
        while let Some(&id) = self.broker.asking.front() {
            let broker = &mut self.broker;
            let is_at_limit = self.scenario.max_ack_pending == Some(broker.in_flight);
            let next =
                if is_at_limit || !broker.due.is_empty() { &mut broker.due } else { &mut broker.waiting };
            let Some(job) = next.pop_front() else { return };
            broker.asking.pop_front();
            broker.in_flight += usize::from(job.deliveries == 0);
            (broker.delivered, broker.active_at) = (broker.delivered + 1, self.now);
            let pod = self.pods.get_mut(&id).unwrap();
            pod.received += 1;
            let (deliveries, sequence) = (job.deliveries + 1, broker.delivered);
            pod.buffer.push_back(Job {
                deliveries,
                sequence,
                delivered_at: self.now,
                is_abandoned: false,
                ..job
            });
            if self.scenario.workers.client == Client::Blocking(pod.buffer.len() - 1) {
                broker.in_flight -= std::mem::take(&mut pod.buffer).len();
                broker.slow.push((pod.connection.unwrap(), self.now));
                self.connect(id);
            }
            self.start_next(id);
            if self.room(&self.pods[&id]) > 0 {
                self.broker.asking.push_back(id);
            }
        }
    }

    /// Starts a pod's next job if it has a free slot, or ends a terminating pod that has no jobs.
    fn start_next(&mut self, id: usize) {
        let pod = self.pods.get_mut(&id).unwrap();
        if pod.is_terminating && pod.held() == 0 {
            self.pods.remove(&id);
        } else if pod.running.len() < self.scenario.workers.slots
            && let Some(mut job) = pod.buffer.pop_front()
        {
            self.running += 1;
            let work = *job
                .work
                .get_or_insert_with(|| (self.scenario.work)(self.now, self.running as f64, &mut self.random));
            if job.started.replace(self.now).is_none() && !work.fails {
                let is_late = self.now - job.arrived > DEADLINE;
                self.totals.late += f64::from(is_late);
                self.totals.in_time += f64::from(!is_late);
            }
            pod.running.push(job);
            self.after(work.seconds, Event::End { pod: id, sequence: job.sequence });
        }
    }

    fn end(&mut self, id: usize, sequence: u64) {
        let Some(pod) = self.pods.get_mut(&id) else { return };
        let Some(index) = pod.running.iter().position(|job| job.sequence == sequence) else { return };
        let job = pod.running.swap_remove(index);
        self.running -= 1;
        pod.handled += 1;
        pod.busy_seconds += job.work.unwrap().seconds;
        if job.is_good() {
            self.broker.in_flight -= 1;
            self.broker.finished += 1;
        } else {
            self.broker.active_at = self.now;
            self.retry(job, self.scenario.workers.nak_delay);
        }
        if self.room(&self.pods[&id]) == 1 {
            self.broker.asking.push_back(id);
        }
        self.start_next(id);
    }
}
