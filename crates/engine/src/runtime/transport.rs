//! Passes frames through the links to other servers, and tells the shards when a link has room.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use multiraft::{GroupId, NodeId};

use crate::base::host::{Host, Lane, Outgoing};
use crate::base::settings::Settings;
use crate::base::wal_batch::WalStats;
use crate::peer::cluster::ClusterView;
use crate::peer::frame::{Body, Flow, Header, LinkFrame};
use crate::peer::link::{Link, Links, Sender, Wire};
use crate::runtime::cluster_state::ClusterState;
use crate::runtime::input::{LinkInput, PeerEvent, ShardInput};
use crate::runtime::mailboxes::Mailboxes;

/// The links to the other servers.
pub(crate) struct Transport {
    pub(crate) host: Arc<dyn Host>,
    pub(super) settings: Arc<ArcSwap<Settings>>,
    pub(crate) cluster: Arc<ClusterState>,
    pub(super) wal: Arc<WalStats>,
    pub(crate) mailboxes: Arc<Mailboxes>,
    pub(crate) links: Links,
}

/// The connections to one server, through the publisher of the calling machine.
struct PeerWire<'a> {
    transport: &'a Transport,
    outgoing: &'a mut Outgoing,
    server_id: &'a str,
    node: NodeId,
    header: Header,
}

impl Wire for PeerWire<'_> {
    fn now(&self) -> Duration {
        self.transport.host.now().monotonic
    }

    fn send(&mut self, lane: Lane<'_>, parts: &[&[u8]]) -> bool {
        self.outgoing.send_frame(self.server_id, lane, parts)
    }

    fn send_link_frame(&mut self, lane: Lane<'_>, frame: LinkFrame, data: [&[u8]; 2]) -> bool {
        let body = Body::Link(frame).encode();
        self.send(lane, &[&self.header.encode(body.len()), &body, data[0], data[1]])
    }

    fn unsent(&mut self) -> usize {
        let (driver, node) = (Arc::clone(&self.transport.mailboxes.link_driver), self.node);
        self.outgoing.flush_frames(self.server_id, Box::new(move || driver.push(LinkInput::Drained(node))))
    }
}

impl Transport {
    pub(crate) fn header(&self, view: &ClusterView) -> Header {
        let position = if view.is_recorded { self.wal.position.load(Relaxed) } else { 0 };
        Header { cluster: view.id, from: view.node, position }
    }

    /// Sends a Raft batch.
    pub(crate) fn send_raft(&self, outgoing: &mut Outgoing, to: NodeId, batch: &Bytes) {
        let view = self.cluster.load();
        if let Some(link) = self.link(&view, to).filter(|_| !view.is_stalled) {
            self.send_batch(outgoing, &link, &self.header(&view).encode(0), batch);
        }
    }

    /// The link to a server, if frames may be exchanged with it .
    pub(crate) fn link(&self, view: &ClusterView, node: NodeId) -> Option<Arc<Link>> {
        let contact = view.servers.get(&node)?.contact.as_ref()?;
        Some(self.links.open(node, &contact.server_id, || self.host.now().monotonic))
    }

    /// Runs `work` on the sending half of a link, and wakes the senders for which it has made room.
    pub(crate) fn with_link<T>(
        &self,
        outgoing: &mut Outgoing,
        link: &Link,
        work: impl FnOnce(&mut Sender, &mut dyn Wire) -> T,
    ) -> T {
        let header = self.header(&self.cluster.load());
        let mut wire =
            PeerWire { transport: self, outgoing, server_id: &link.server_id, node: link.node, header };
        let (result, is_newly_refused) = self.with_sender(link, |sender| {
            let was_refused = sender.needs_retry();
            (work(sender, &mut wire), sender.needs_retry() && !was_refused)
        });
        if is_newly_refused {
            self.mailboxes.link_driver.push(LinkInput::Refused);
        }
        result
    }

    fn with_sender<T>(&self, link: &Link, work: impl FnOnce(&mut Sender) -> T) -> T {
        let (result, invited) = link.with_sender(|sender| (work(sender), sender.take_invited()));
        for flow in invited {
            self.mailboxes.shard(flow.group()).push(ShardInput::Peer(link.node, PeerEvent::Room(flow)));
        }
        result
    }

    /// Whether a flow of a shard may send a frame of `bytes` in this turn. If not, the shard gets
    /// [`PeerEvent::Room`] later.
    pub(crate) fn admit(&self, to: NodeId, flow: Flow, bytes: usize) -> bool {
        !self.links.is_contended(to) || self.reserve(to, flow, bytes)
    }

    /// Like [`Self::admit`], and keeps the room for a frame that is sent in a later turn.
    pub(crate) fn reserve(&self, to: NodeId, flow: Flow, bytes: usize) -> bool {
        self.links.get(to).is_none_or(|link| self.with_sender(&link, |sender| sender.ask(flow, bytes)))
    }

    /// Whether a snapshot or repair of the group for this server waits for the link or is in flight.
    pub(crate) fn is_sending_transfer(&self, to: NodeId, group: GroupId) -> bool {
        self.links.get(to).is_some_and(|link| link.with_sender(|sender| sender.is_transferring(group)))
    }

    /// Whether this server has reported that it has a snapshot or repair of the group waiting for the link.
    pub(crate) fn expects_transfer(&self, from: NodeId, group: GroupId) -> bool {
        self.links.get(from).is_some_and(|link| link.expects_transfer(group))
    }

    /// Whether this server has reported a shard that is late with its work.
    pub(crate) fn is_peer_busy(&self, node: NodeId) -> bool {
        self.links.get(node).is_some_and(|link| link.is_peer_busy())
    }

    /// Drops the queued frames of a transfer that has ended, and frees its room.
    pub(crate) fn discard_transfer(&self, to: NodeId, group: GroupId) {
        if let Some(link) = self.links.get(to) {
            self.with_sender(&link, |sender| sender.discard(Flow::Transfer(group)));
        }
    }

    /// Sends a frame in its flow's turn. Returns false if the flow has too many frames queued.
    pub(crate) fn send_in_flow(
        &self,
        outgoing: &mut Outgoing,
        link: &Link,
        flow: Flow,
        parts: [Bytes; 2],
    ) -> bool {
        self.with_link(outgoing, link, |sender, wire| {
            let is_queued = sender.push(flow, parts);
            sender.flush(wire);
            is_queued
        })
    }

    /// Sends a Raft batch. It stays one frame unless the link is congested; then only its appends wait.
    fn send_batch(&self, outgoing: &mut Outgoing, link: &Link, header: &[u8], batch: &Bytes) {
        self.with_link(outgoing, link, |sender, wire| {
            let is_delayed = sender.is_delayed(wire.now());
            if !is_delayed && sender.send_at_once(wire, &[header, batch]) {
                return;
            }
            let (others, appends) = multiraft::separate_appends(batch);
            for append in appends {
                // Raft repeats an append that does not fit.
                sender.push(Flow::Log(append.group), [[header, append.prefix].concat().into(), append.frame]);
            }
            if !is_delayed {
                // A commit notice has no effect if it overtakes its entries.
                sender.flush(wire);
            }
            if let Some(others) = others {
                let lane = if sender.is_delayed(wire.now()) { Lane::Control } else { Lane::Append };
                wire.send(lane, &[header, &others]);
            }
            sender.flush(wire);
        });
    }

    /// Handles a frame of flow control. Returns the frame that it completes, if it is a fragment.
    pub(crate) fn receive_link_frame(&self, link: Arc<Link>, frame: LinkFrame, data: &[u8]) -> Option<Bytes> {
        // The receiving thread must not send, so the driver does.
        let input = match frame {
            LinkFrame::Fragment(fragment) => return link.receive_fragment(fragment, data),
            LinkFrame::Mark(number) => LinkInput::Mark(link, number),
            LinkFrame::Status(number, status) => {
                link.receive_status(status);
                LinkInput::Mark(link, number)
            }
            LinkFrame::MarkAck(number) => {
                let has_backlog = link.with_sender(|sender| {
                    sender.acknowledge(number, self.host.now());
                    sender.has_backlog()
                });
                has_backlog.then_some(LinkInput::Room(link))?
            }
        };
        self.mailboxes.link_driver.push(input);
        None
    }
}
