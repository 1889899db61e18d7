//! The state that all simulated servers share: time, randomness, routes, subscriptions and pending events.
//!
//! Interest spreads instantly. Clients see a message as soon as it is sent, which is the strictest case for the
//! checks.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use engine::{InterestObserver, Job};

use super::hardware::{Hardware, TaskClock};
use super::link::Connection;
use super::network::{Network, Packet};
use super::shard_syncs::ShardSyncs;
use super::subscribers::{Subscriber, Subscribers};
use super::wal_thread::WalThread;
use crate::message::{Message, is_for_clients, text};
use crate::plant::Planted;
use crate::random::Random;
use crate::time::{Clock, MICROSECOND};

pub(crate) fn server_name(index: usize) -> String {
    format!("n{index}")
}

/// The longest delays, and fault rates in percent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Conditions {
    pub(crate) network_delay: u64,
    pub(crate) wal_delay: u64,
    pub(crate) job_delay: u64,
    pub(crate) thread_delay: u64,
    pub(crate) loss: u64,
    pub(crate) reordering: u64,
}

impl Conditions {
    pub(crate) const CALM: Self = Self {
        network_delay: 200 * MICROSECOND,
        wal_delay: 500 * MICROSECOND,
        job_delay: 2000 * MICROSECOND,
        thread_delay: 100 * MICROSECOND,
        loss: 0,
        reordering: 0,
    };
}

/// A message or frame that a process sends.
pub(super) enum Output {
    Message { account: String, message: Box<Message> },
    Frame { to: Arc<str>, connection: Connection, bytes: Bytes },
}

pub(super) enum Event {
    Arrival(Packet),
    /// The output of a thread whose clock was ahead.
    Output(Output),
    Interest {
        account: String,
        subject: Vec<u8>,
    },
    RoutesChanged,
    /// Dropping the sender completes a request.
    BucketAnswer(futures::channel::oneshot::Sender<()>),
    /// With the time at which it began.
    Job(u64, Job),
}

/// The part of a process that other servers and its own host can reach. Empty while the server is stopped.
#[derive(Default)]
pub(super) struct Endpoint {
    /// The server id, once the routes are open.
    pub(super) id: Option<Arc<str>>,
    /// By due time and order of creation.
    pub(super) events: BTreeMap<(u64, u64), Event>,
    pub(super) subscribers: Subscribers,
    /// These only receive the messages that are already on their way.
    pub(super) withdrawn: BTreeMap<u64, Subscriber>,
    pub(super) observers: Vec<(String, Arc<InterestObserver>)>,
    pub(super) wal: WalThread,
}

pub(crate) struct World {
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    pub(crate) conditions: Conditions,
    pub(crate) client_inbox: VecDeque<Message>,
    pub(crate) planted: Planted,
    /// Each start of a server draws its number of shards, up to this.
    pub(crate) shards_max: usize,
    /// Covers the time and content of every message and frame so far.
    pub(crate) traffic: crc32fast::Hasher,
    /// Ended processes whose routes look open until this time, as after a power loss.
    pub(super) lingering: Vec<(usize, Arc<str>, u64)>,
    pub(super) endpoints: Vec<Endpoint>,
    pub(crate) hardware: Vec<Hardware>,
    /// The server, file and bytes of the latest reads from disk.
    pub(super) page_cache: VecDeque<(usize, PathBuf, Range<u64>)>,
    /// By all servers. Writes include uploads to the bucket.
    pub(crate) bytes_read: u64,
    pub(crate) bytes_written: u64,
    pub(super) network: Network,
    pub(super) task: Option<TaskClock>,
    pub(super) shard_syncs: ShardSyncs,
    last_id: u64,
}

impl World {
    pub(super) fn new(random: Random, planted: Planted) -> Self {
        Self {
            clock: Clock::default(),
            random,
            conditions: Conditions::CALM,
            client_inbox: VecDeque::new(),
            planted,
            shards_max: 3,
            traffic: crc32fast::Hasher::new(),
            lingering: Vec::new(),
            endpoints: Vec::new(),
            hardware: Vec::new(),
            page_cache: VecDeque::new(),
            bytes_read: 0,
            bytes_written: 0,
            network: Network::default(),
            task: None,
            shard_syncs: ShardSyncs::default(),
            last_id: 0,
        }
    }

    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// A time within `delay_max` from now.
    pub(super) fn soon(&mut self, delay_max: u64) -> u64 {
        self.clock.now + 1 + self.random.below(delay_max)
    }

    pub(super) fn schedule(&mut self, server: usize, time: u64, event: Event) {
        let id = self.next_id();
        self.endpoints[server].events.insert((time, id), event);
    }

    pub(super) fn record_traffic(&mut self, parts: &[&[u8]]) {
        self.traffic.update(&self.clock.now.to_le_bytes());
        parts.iter().for_each(|part| self.traffic.update(part));
    }

    /// Keeps the running process of `server` among its peers' routes for `duration`, even if it ends.
    pub(crate) fn linger(&mut self, server: usize, duration: u64) {
        let now = self.clock.now;
        self.lingering.retain(|(own, _, until)| *own != server && *until > now);
        self.lingering.extend(self.endpoints[server].id.clone().map(|id| (server, id, now + duration)));
    }

    pub(super) fn announce_routes(&mut self) {
        for server in 0..self.endpoints.len() {
            if self.endpoints[server].id.is_some() {
                let time = self.soon(self.conditions.network_delay);
                self.schedule(server, time, Event::RoutesChanged);
            }
        }
    }

    pub(super) fn announce_interest(&mut self, account: &str, subject: &[u8]) {
        // Consumers watch only the subjects that they deliver to.
        if subject.starts_with(b"$JS.A") {
            return;
        }
        for server in 0..self.endpoints.len() {
            if !self.endpoints[server].observers.is_empty() {
                self.schedule(
                    server,
                    self.clock.now,
                    Event::Interest { account: account.to_owned(), subject: subject.to_vec() },
                );
            }
        }
    }

    /// The server that runs the process `id`, if `from` has a route to it.
    pub(super) fn reach(&self, from: usize, id: &str) -> Option<usize> {
        let to = self.endpoints.iter().position(|endpoint| endpoint.id.as_deref() == Some(id));
        to.filter(|to| self.is_connected(from, *to))
    }

    /// The subscriptions that server `from` knows for a subject, each with its server and id.
    pub(super) fn matching<'a>(
        &'a self,
        from: usize,
        account: &'a str,
        subject: &'a [u8],
    ) -> impl Iterator<Item = (usize, u64, &'a Subscriber)> {
        let reachable =
            self.endpoints.iter().enumerate().filter(move |(server, _)| self.is_connected(from, *server));
        reachable.flat_map(move |(server, endpoint)| {
            endpoint
                .subscribers
                .matching(account, subject)
                .into_iter()
                .map(move |(id, own)| (server, id, own))
        })
    }

    /// Whether the broker would make a client of server `from` wait with a message.
    pub(crate) fn is_held(&self, from: usize, account: &str, subject: &str) -> bool {
        self.matching(from, account, format!("{}{subject}", engine::HOLD_PREFIX).as_bytes()).next().is_some()
    }

    /// Publishes a message on server `from`. Returns whether it has a receiver.
    pub(crate) fn publish(&mut self, from: usize, account: &str, mut message: Message) -> bool {
        self.planted.alter_message(&mut message);
        self.record_traffic(&[message.to.as_bytes(), message.headers.as_bytes(), &message.body]);
        tracing::trace!(
            "n{from} > {} {:?} {:?} {:.900}",
            message.to,
            message.reply,
            message.headers,
            text(&message.body).trim_end_matches('x')
        );
        if is_for_clients(message.to.as_bytes()) {
            self.client_inbox.push_back(message);
            return true;
        }
        let (mut receivers, mut queues) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for (server, id, subscriber) in self.matching(from, account, message.to.as_bytes()) {
            match &subscriber.queue {
                Some(queue) => queues.entry(queue.clone()).or_default().push((server, id)),
                None => receivers.push((server, id)),
            }
        }
        let plain = receivers.len();
        for members in queues.into_values() {
            let local = members.iter().copied().find(|(server, _)| *server == from);
            receivers.extend(local.or_else(|| self.random.pick(members)));
        }
        let message = Arc::new(message);
        for (number, &(to, subscription)) in receivers.iter().enumerate() {
            let queue_account = (number >= plain).then(|| account.to_owned());
            let packet = Packet::Message {
                subscription,
                message: Arc::clone(&message),
                is_local: from == to,
                queue_account,
            };
            self.transmit(from, to, Connection::Account, packet);
        }
        !receivers.is_empty()
    }

    /// Sends output of the running thread, once the true time has caught up with that thread.
    pub(super) fn emit(&mut self, from: usize, output: Output) {
        let time = self.thread_time();
        if time > self.clock.now {
            return self.schedule(from, time, Event::Output(output));
        }
        match output {
            Output::Message { account, message } => drop(self.publish(from, &account, *message)),
            Output::Frame { to, connection, bytes } => {
                if let Some((to, id)) = self.reach(from, &to).zip(self.endpoints[from].id.clone()) {
                    self.record_traffic(&[&bytes]);
                    self.transmit(from, to, connection, Packet::Frame { from: id, bytes });
                }
            }
        }
    }
}
