//! One direction of the link between two servers: a bandwidth, and a FIFO byte queue for each connection.
//!
//! The connections that have data share the bandwidth equally, as TCP connections do. A packet leaves when its last
//! byte has been sent, so it delays everything behind it on its own connection.

use std::collections::{BTreeMap, VecDeque};

use crate::time::{NEVER, SECOND};

/// The speed of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LinkSpeed {
    pub(crate) bytes_per_second: u64,
    /// One way, in addition to the random delay of every packet.
    pub(crate) latency: u64,
}

impl LinkSpeed {
    pub(crate) const UNLIMITED: Self = Self { bytes_per_second: u64::MAX, latency: 0 };

    pub(crate) const fn megabits(per_second: u64) -> Self {
        Self { bytes_per_second: per_second * 1_000_000 / 8, latency: 0 }
    }
}

/// The connections between two servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Connection {
    /// Messages, and the frames that are ordered with them.
    Account,
    Control,
    /// Appends, snapshots and repairs.
    Replication,
}

struct Queue<T> {
    /// Never empty. Each packet has its size.
    packets: VecDeque<(u64, T)>,
    bytes: u64,
    /// The sent part of the first packet, in billionths of a byte.
    sent: u128,
}

impl<T> Queue<T> {
    /// The unsent part of the first packet, in billionths of a byte.
    fn remaining(&self) -> u128 {
        (u128::from(self.packets[0].0) * u128::from(SECOND)).saturating_sub(self.sent)
    }
}

pub(super) struct Link<T> {
    speed: LinkSpeed,
    queues: BTreeMap<Connection, Queue<T>>,
    /// The time up to which the queues' progress is counted.
    updated: u64,
    /// The bytes of all packets that have left.
    pub(super) carried: u64,
}

impl<T> Default for Link<T> {
    fn default() -> Self {
        Self { speed: LinkSpeed::UNLIMITED, queues: BTreeMap::new(), updated: 0, carried: 0 }
    }
}

impl<T> Link<T> {
    pub(super) fn speed(&self) -> LinkSpeed {
        self.speed
    }

    pub(super) fn set_speed(&mut self, now: u64, speed: LinkSpeed) {
        self.advance(now);
        self.speed = speed;
    }

    pub(super) fn queued(&self, connection: Connection) -> u64 {
        self.queues.get(&connection).map_or(0, |queue| queue.bytes)
    }

    /// Queues a packet. Returns it if it leaves at once.
    pub(super) fn push(&mut self, now: u64, connection: Connection, bytes: u64, packet: T) -> Option<T> {
        if self.speed.bytes_per_second == u64::MAX && self.queues.is_empty() {
            self.carried += bytes;
            return Some(packet);
        }
        self.advance(now);
        let empty = || Queue { packets: VecDeque::new(), bytes: 0, sent: 0 };
        let queue = self.queues.entry(connection).or_insert_with(empty);
        queue.bytes += bytes;
        queue.packets.push_back((bytes, packet));
        None
    }

    /// When the next packet leaves.
    pub(super) fn due(&self) -> u64 {
        self.queues.values().map(Queue::remaining).min().map_or(NEVER, |remaining| {
            let shared = remaining * self.queues.len() as u128;
            self.updated + shared.div_ceil(self.speed.bytes_per_second.into()) as u64
        })
    }

    /// Takes a packet whose last byte has been sent.
    pub(super) fn pop(&mut self, now: u64) -> Option<(Connection, T)> {
        self.advance(now);
        let (&connection, queue) = self.queues.iter_mut().find(|(_, queue)| queue.remaining() == 0)?;
        let (bytes, packet) = queue.packets.pop_front()?;
        (queue.bytes, queue.sent) = (queue.bytes - bytes, 0);
        if queue.packets.is_empty() {
            self.queues.remove(&connection);
        }
        self.carried += bytes;
        Some((connection, packet))
    }

    /// Discards the queues, as closing the connections does.
    pub(super) fn clear(&mut self) {
        self.queues.clear();
    }

    fn advance(&mut self, now: u64) {
        let elapsed = u128::from(now - std::mem::replace(&mut self.updated, now));
        let share = elapsed * u128::from(self.speed.bytes_per_second) / self.queues.len().max(1) as u128;
        self.queues.values_mut().for_each(|queue| queue.sent += share);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::MILLISECOND;

    #[test]
    fn connections_share_the_bandwidth_and_each_keeps_its_order() {
        let mut link = Link::default();
        link.set_speed(0, LinkSpeed { bytes_per_second: 1000, latency: 0 });
        link.push(0, Connection::Replication, 1000, "entry");
        link.push(0, Connection::Replication, 10, "behind the entry");
        link.push(0, Connection::Control, 10, "beside the entry");
        let departures = std::iter::from_fn(|| {
            let due = Some(link.due()).filter(|due| *due != NEVER)?;
            Some((due / MILLISECOND, link.pop(due)?.1))
        });
        assert_eq!(
            Vec::from_iter(departures),
            [(20, "beside the entry"), (1010, "entry"), (1020, "behind the entry")]
        );
        assert_eq!(link.carried, 1020);
    }
}
