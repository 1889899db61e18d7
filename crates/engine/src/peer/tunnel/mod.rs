//! Carries frames to servers of other clusters, as messages of the system account.
//!
//! Gateways and leafnodes route those messages like any others, so no server on the way needs to know about
//! frames. The tunnel adds what a route provides: a list of reachable servers, frames of any size, and a limit on
//! the bytes that wait in buffers. As on a route, `peer::link` adapts the rate to the path. The tunnel repeats
//! nothing: a frame with a lost fragment is lost, as frames may be.
//!
//! Frames travel on `$NRG.MY.<domain hash>.to.<server id>`, and announcements on `$NRG.MY.<domain hash>.all`.

#[cfg(test)]
mod tests;
mod wire;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::peer::FRAME_BYTES_MAX;

use crate::base::host::{Lane, RoutedPeer};
use crate::peer::frame::Fragment;
use crate::peer::reassembly::Reassembly;
pub use wire::Announcement;
use wire::{OVERHEAD_BYTES, Packet};

/// How often [`Tunnel::poll`] is due while the tunnel is in use.
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);
/// A server that stays silent this long is unreachable.
const EXPIRY: Duration = Duration::from_secs(5);
const PEERS_MAX: usize = 1024;
const ANNOUNCEMENT_BYTES_MAX: usize = 4096;
/// Far below the default `max_payload`, since that of the servers on the way is unknown.
const PACKET_BYTES_MAX: usize = 32 << 10;
const PACKET_BYTES_MIN: usize = 2 * OVERHEAD_BYTES;
/// Limit of the unacknowledged bytes per peer.
const WINDOW_BYTES_MAX: usize = 4 << 20;
/// The receiver acknowledges at once after this many bytes.
const ACK_BYTES: usize = 128 << 10;

/// Publishes a payload to a subject in the system account.
pub type Publish<'a> = &'a mut dyn FnMut(&str, &[u8]);

/// What a received message means to the driver.
#[derive(Debug, PartialEq, Eq)]
pub enum Received {
    /// Nothing.
    Nothing,
    /// A complete frame from this server.
    Frame(Arc<str>, Bytes),
    /// [`Tunnel::peers`] has changed.
    PeersChanged,
}

#[derive(Debug, Default)]
struct Peer {
    announcement: Announcement,
    subject: String,
    heard_at: Duration,
    /// Number and size of each frame that may still be on its way to the peer.
    in_flight: VecDeque<(u64, usize)>,
    in_flight_bytes: usize,
    /// The peer's last frame that has arrived or is lost.
    received: u64,
    /// Bytes that have arrived since the last status.
    unreported_bytes: usize,
    /// The peer waits for a status.
    is_status_owed: bool,
    status_at: Duration,
    /// A frame that can never be sent has been logged.
    has_refused_size: bool,
    /// Frames arrive one after the other, as a single flow.
    reassembly: Reassembly<()>,
}

impl Peer {
    fn append(&mut self, number: u64, (offset, total): (usize, usize), data: &[u8]) -> Option<Bytes> {
        let end = offset + data.len();
        self.unreported_bytes += data.len();
        self.is_status_owed = true;
        self.received = self.received.max(if end >= total { number } else { number.saturating_sub(1) });
        self.reassembly.add(Fragment { flow: (), frame: number, offset, total }, data)
    }

    fn acknowledge(&mut self, received: u64) {
        while let Some((_, size)) = self.in_flight.pop_front_if(|(number, _)| *number <= received) {
            self.in_flight_bytes -= size;
        }
    }
}

/// One server's end of the tunnels to all others of its domain.
#[derive(Debug)]
pub struct Tunnel {
    server_id: String,
    prefix: String,
    own: Announcement,
    /// `max_pending`. A connection with more waiting is closed.
    pending_max: usize,
    peers: BTreeMap<Arc<str>, Peer>,
    /// Counts the frames to all peers, so that a peer that expired and returned sees no number twice.
    last_frame: u64,
    announce_at: Duration,
    needs_poll: bool,
    packet: Vec<u8>,
}

impl Tunnel {
    /// A tunnel without peers. Call [`Self::configure`] before anything else.
    pub fn new(server_id: &str, domain: Option<&str>) -> Self {
        Self {
            server_id: server_id.to_owned(),
            prefix: format!("$NRG.MY.{}", jetstream::source::short_hash(domain.unwrap_or_default())),
            own: Announcement::default(),
            pending_max: 0,
            peers: BTreeMap::new(),
            last_frame: 0,
            announce_at: Duration::ZERO,
            needs_poll: false,
            packet: Vec::new(),
        }
    }

    /// Sets what this server announces, and its `max_pending`.
    pub fn configure(&mut self, own: Announcement, pending_max: usize) {
        (self.own, self.pending_max) = (own, pending_max);
    }

    /// The subjects whose messages go to [`Self::receive`].
    pub fn subjects(&self) -> [String; 2] {
        [self.broadcast_subject(), format!("{}.to.{}", self.prefix, self.server_id)]
    }

    fn broadcast_subject(&self) -> String {
        format!("{}.all", self.prefix)
    }

    /// The reachable servers of other clusters.
    pub fn peers(&self) -> impl ExactSizeIterator<Item = RoutedPeer> {
        self.peers.iter().map(|(id, peer)| RoutedPeer {
            server_id: Arc::clone(id),
            name: peer.announcement.name.clone(),
            speaks_frames: true,
            remote_cluster: Some(peer.announcement.cluster.clone()),
        })
    }

    /// Sends the concatenated parts. Returns false if the server is unreachable, or too much is on its way.
    pub fn send(&mut self, server_id: &str, lane: Lane<'_>, parts: &[&[u8]], publish: Publish<'_>) -> bool {
        let total: usize = parts.iter().map(|part| part.len()).sum();
        let all_in_flight: usize = self.peers.values().map(|peer| peer.in_flight_bytes).sum();
        let Some(peer) = self.peers.get_mut(server_id) else { return false };
        let bytes_max = self.pending_max / 4 * 3;
        if total > bytes_max && !std::mem::replace(&mut peer.has_refused_size, true) {
            tracing::error!(
                "JetStream cannot replicate {total} bytes at once to server {:?}; raise max_pending to twice that",
                peer.announcement.name
            );
        }
        // Peers share connections. Heartbeats and requests keep some room, and so does a peer while others stall.
        let window_max = WINDOW_BYTES_MAX.min(self.pending_max / 8);
        let (window, share) = match lane {
            Lane::Control | Lane::Account(_) => (2 * window_max, self.pending_max / 2),
            Lane::Append | Lane::Bulk => (window_max, self.pending_max / 4),
        };
        let has_room = peer.in_flight_bytes < window
            && (all_in_flight < share || peer.in_flight_bytes < ACK_BYTES.min(window / 8))
            && all_in_flight + total <= bytes_max;
        if !has_room || !(1..=FRAME_BYTES_MAX).contains(&total) {
            return false;
        }
        self.last_frame += 1;
        let payload_max = self.own.payload_max.min(peer.announcement.payload_max);
        let room = payload_max.clamp(PACKET_BYTES_MIN, PACKET_BYTES_MAX) - OVERHEAD_BYTES;
        let (mut offset, mut rest) = (0, parts.iter().copied());
        let mut part: &[u8] = &[];
        while offset < total {
            let (number, end) = (self.last_frame, total.min(offset + room));
            let header = Packet::Fragment { number, offset: offset as u32, total: total as u32, data: &[] };
            header.encode(&self.server_id, &mut self.packet);
            while offset < end {
                let (taken, left) = part.split_at(part.len().min(end - offset));
                self.packet.extend_from_slice(taken);
                offset += taken.len();
                part = if left.is_empty() { rest.next().unwrap_or_default() } else { left };
            }
            publish(&peer.subject, &self.packet);
        }
        let size = total + total.div_ceil(room) * (OVERHEAD_BYTES + peer.subject.len());
        peer.in_flight.push_back((self.last_frame, size));
        peer.in_flight_bytes += size;
        true
    }

    /// Takes a message from another server. `is_routed` tells whether a server id has a route to this one.
    pub fn receive(
        &mut self,
        now: Duration,
        payload: &[u8],
        is_routed: impl FnOnce(&str) -> bool,
    ) -> Received {
        let Some((sender, packet)) = Packet::decode(payload) else { return Received::Nothing };
        let Some((id, peer)) = self.peers.range_mut::<str, _>(only(sender)).next() else {
            return match packet {
                Packet::Announcement(own)
                    if payload.len() <= ANNOUNCEMENT_BYTES_MAX && !is_routed(sender) =>
                {
                    self.add(now, sender, own)
                }
                _ => Received::Nothing,
            };
        };
        peer.heard_at = now;
        match packet {
            Packet::Announcement(own) if payload.len() <= ANNOUNCEMENT_BYTES_MAX => peer.announcement = own,
            Packet::Announcement(_) => {}
            Packet::Fragment { number, offset, total, data } => {
                let frame = peer.append(number, (offset as usize, total as usize), data);
                self.needs_poll |= peer.unreported_bytes >= ACK_BYTES;
                return frame.map_or(Received::Nothing, |frame| Received::Frame(Arc::clone(id), frame));
            }
            Packet::Status { sent, received } => {
                // Messages keep their order, so the frames up to `sent` that have not arrived never will.
                peer.received = peer.received.max(sent);
                peer.is_status_owed |= sent > 0;
                peer.acknowledge(received);
            }
            Packet::Goodbye => {
                self.peers.remove(sender);
                return Received::PeersChanged;
            }
        }
        Received::Nothing
    }

    fn add(&mut self, now: Duration, id: &str, announcement: Announcement) -> Received {
        if id == self.server_id || announcement.cluster == self.own.cluster || self.peers.len() >= PEERS_MAX {
            return Received::Nothing;
        }
        let subject = format!("{}.to.{id}", self.prefix);
        self.peers.insert(id.into(), Peer { announcement, subject, heard_at: now, ..Peer::default() });
        (self.announce_at, self.needs_poll) = (now, true);
        Received::PeersChanged
    }

    /// Whether [`Self::poll`] should run before its next interval.
    pub fn needs_poll(&self) -> bool {
        self.needs_poll
    }

    /// Announces this server, acknowledges frames and forgets silent peers. Returns whether any was forgotten.
    pub fn poll(&mut self, now: Duration, publish: Publish<'_>) -> bool {
        self.needs_poll = false;
        if self.announce_at <= now {
            self.announce_at = now + ANNOUNCE_INTERVAL;
            Packet::Announcement(self.own.clone()).encode(&self.server_id, &mut self.packet);
            publish(&self.broadcast_subject(), &self.packet);
        }
        let before = self.peers.len();
        self.peers.retain(|_, peer| now < peer.heard_at + EXPIRY);
        for peer in self.peers.values_mut() {
            let sent = peer.in_flight.back().map_or(0, |(number, _)| *number);
            let is_due = (sent > 0 || peer.is_status_owed) && peer.status_at <= now;
            if is_due || peer.unreported_bytes >= ACK_BYTES {
                (peer.unreported_bytes, peer.is_status_owed) = (0, false);
                peer.status_at = now + POLL_INTERVAL / 2;
                Packet::Status { sent, received: peer.received }.encode(&self.server_id, &mut self.packet);
                publish(&peer.subject, &self.packet);
            }
        }
        self.peers.len() != before
    }

    /// Tells the peers that this server has stopped, so that they need not wait for it to expire.
    pub fn close(&mut self, publish: Publish<'_>) {
        if !std::mem::take(&mut self.peers).is_empty() {
            Packet::Goodbye.encode(&self.server_id, &mut self.packet);
            publish(&self.broadcast_subject(), &self.packet);
        }
    }
}

/// The range of one key. Unlike `get_mut`, a range also gives the stored key.
fn only(key: &str) -> (std::ops::Bound<&str>, std::ops::Bound<&str>) {
    (std::ops::Bound::Included(key), std::ops::Bound::Included(key))
}
