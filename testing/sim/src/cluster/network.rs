//! Carries messages and frames between servers: first through the link's queues, then with a random delay.
//!
//! Messages keep their order on a route and may be lost; frames may also be repeated and reordered.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::link::{Connection, Link, LinkSpeed};
use super::world::{Conditions, Event, World};
use crate::message::Message;
use crate::time::NEVER;

/// The broker's default `max_pending`.
const PENDING_MAX: u64 = 64 << 20;
/// The protocol line of a message or frame, without its subjects.
const OVERHEAD_BYTES: usize = 20;

/// The way in which one direction of a route is broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outage {
    /// Traffic is lost, but the route stays connected.
    Silent,
    /// Both ends know that the route is down.
    Closed,
}

#[derive(Clone)]
pub(super) enum Packet {
    Frame {
        from: Arc<str>,
        bytes: Bytes,
    },
    /// A message for a queue group names its account.
    Message {
        subscription: u64,
        message: Arc<Message>,
        is_local: bool,
        queue_account: Option<String>,
    },
}

impl Packet {
    fn size(&self) -> u64 {
        let content = match self {
            Self::Frame { bytes, .. } => bytes.len(),
            Self::Message { message, .. } => message.size(),
        };
        (content + OVERHEAD_BYTES) as u64
    }
}

/// All maps are by sender and receiver.
#[derive(Default)]
pub(super) struct Network {
    links: BTreeMap<(usize, usize), Link<Packet>>,
    outages: BTreeMap<(usize, usize), Outage>,
    /// When the next packet leaves each link that has queued ones.
    departures: BTreeMap<(usize, usize), u64>,
    /// The latest arrival time on each connection.
    arrivals: BTreeMap<(usize, usize, Connection), u64>,
}

impl Network {
    /// The next time at which a packet leaves a link, with that link.
    pub(super) fn next_departure(&self) -> Option<(u64, (usize, usize))> {
        self.departures.iter().map(|(ends, time)| (*time, *ends)).min()
    }

    pub(super) fn queued(&self, from: usize, to: usize, connection: Connection) -> u64 {
        self.links.get(&(from, to)).map_or(0, |link| link.queued(connection))
    }

    /// Like the broker, a route refuses frames above half of `max_pending`, apart from control frames.
    pub(super) fn accepts_frame(&self, from: usize, to: usize, connection: Connection) -> bool {
        let queued_max = if connection == Connection::Control { PENDING_MAX } else { PENDING_MAX / 2 };
        self.queued(from, to, connection) <= queued_max
    }

    /// Whether consumers that deliver over this route should wait.
    pub(super) fn is_stalled(&self, from: usize, to: usize) -> bool {
        self.queued(from, to, Connection::Account) > PENDING_MAX / 4 * 3
    }

    /// Discards what is queued from and to a process that has ended.
    pub(super) fn disconnect(&mut self, server: usize) {
        self.close(|from, to| from == server || to == server);
    }

    fn close(&mut self, is_closed: impl Fn(usize, usize) -> bool) {
        let closed = self.links.iter_mut().filter(|((from, to), _)| is_closed(*from, *to));
        closed.for_each(|(_, link)| link.clear());
        self.departures.retain(|(from, to), _| !is_closed(*from, *to));
    }

    fn change<R>(&mut self, ends: (usize, usize), change: impl FnOnce(&mut Link<Packet>) -> R) -> R {
        let link = self.links.entry(ends).or_default();
        let result = change(link);
        match link.due() {
            NEVER => self.departures.remove(&ends),
            due => self.departures.insert(ends, due),
        };
        result
    }
}

impl World {
    /// Sets the speed of both directions between two servers.
    pub(crate) fn set_link(&mut self, a: usize, b: usize, speed: LinkSpeed) {
        for ends in [(a, b), (b, a)] {
            self.network.change(ends, |link| link.set_speed(self.clock.now, speed));
        }
    }

    /// Sets the speed between every two servers. Each pair has a link of its own.
    pub(crate) fn set_links(&mut self, speed: LinkSpeed) {
        for a in 0..self.endpoints.len() {
            (0..a).for_each(|b| self.set_link(a, b, speed));
        }
    }

    /// The bytes that the link from one server to another has carried so far.
    pub(crate) fn carried(&self, from: usize, to: usize) -> u64 {
        self.network.links.get(&(from, to)).map_or(0, |link| link.carried)
    }

    pub(crate) fn break_link(&mut self, from: usize, to: usize, outage: Outage) {
        self.network.outages.insert((from, to), outage);
        if outage == Outage::Closed {
            let queued = [(from, to), (to, from)];
            queued.into_iter().for_each(|ends| self.network.change(ends, Link::clear));
        }
        self.announce_routes();
    }

    pub(crate) fn repair_links(&mut self) {
        if !std::mem::take(&mut self.network.outages).is_empty() {
            self.announce_routes();
        }
    }

    pub(super) fn is_connected(&self, a: usize, b: usize) -> bool {
        let is_open = |from: usize, to| {
            self.endpoints[from].id.is_some()
                && self.network.outages.get(&(from, to)) != Some(&Outage::Closed)
        };
        a == b || (is_open(a, b) && is_open(b, a))
    }

    pub(super) fn transmit(&mut self, from: usize, to: usize, connection: Connection, packet: Packet) {
        let now = self.clock.now;
        if from == to {
            return self.schedule(to, now, Event::Arrival(packet));
        }
        // The broker would close the route as a slow consumer, and lose more than this packet.
        if self.network.queued(from, to, connection) > PENDING_MAX {
            return;
        }
        let size = packet.size();
        if let Some(packet) = self.network.change((from, to), |link| link.push(now, connection, size, packet))
        {
            self.propagate(from, to, connection, packet);
        }
    }

    /// Passes on a packet that has left the queues of a link.
    pub(super) fn depart(&mut self, (from, to): (usize, usize)) {
        if let Some((connection, packet)) = self.network.change((from, to), |link| link.pop(self.clock.now)) {
            self.propagate(from, to, connection, packet);
        }
    }

    fn propagate(&mut self, from: usize, to: usize, connection: Connection, packet: Packet) {
        let Conditions { network_delay, loss, reordering, .. } = self.conditions;
        if self.network.outages.contains_key(&(from, to)) || self.random.below(100) < loss {
            return;
        }
        let latency = self.network.links[&(from, to)].speed().latency;
        if connection != Connection::Account && self.random.below(100) < reordering {
            let late = self.soon(20 * network_delay) + latency;
            self.schedule(to, late, Event::Arrival(packet.clone()));
            if self.random.one_in(2) {
                return;
            }
        }
        let earliest = self.soon(network_delay) + latency;
        let arrival = self.network.arrivals.entry((from, to, connection)).or_default();
        *arrival = earliest.max(*arrival);
        let time = *arrival;
        self.schedule(to, time, Event::Arrival(packet));
    }
}
