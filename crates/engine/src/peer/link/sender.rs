//! The sending half of a link: moves frames from the queue to the connection as the window allows.
//!
//! The window learns only after a round trip that the path has slowed down. The connection shows it at once, by not taking
//! more. Frames then stay in the queue, where other streams can pass them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use multiraft::GroupId;

use super::admission::Admission;
use super::queue::{QUANTUM_BYTES_MIN, Queue};
use super::window::{QUEUE_TIME, Window};
use crate::base::host::{Lane, Now};
use crate::peer::frame::{Flow, LinkFrame, LinkStatus};

/// The largest frame or fragment that goes to the connection in one piece.
const PIECE_BYTES_MAX: usize = 128 << 10;
/// No piece follows while the connection has this much that the network has not taken.
const UNSENT_BYTES_MAX: usize = 64 << 10;
/// Transfers that a status lists.
const TRANSFERS_MAX: usize = 4096;

/// The connections to one server. The methods that send return false if nothing was sent.
pub(crate) trait Wire {
    fn now(&self) -> Duration;
    /// Sends the concatenated parts, which are a complete frame.
    fn send(&mut self, lane: Lane<'_>, parts: &[&[u8]]) -> bool;
    /// Sends a frame of flow control with this data.
    fn send_link_frame(&mut self, lane: Lane<'_>, frame: LinkFrame, data: [&[u8]; 2]) -> bool;
    /// Writes what the network takes, and returns the bytes that are left. If there are any, the sender is flushed once
    /// they are written.
    fn unsent(&mut self) -> usize;
}

#[derive(Debug)]
pub(crate) struct Sender {
    window: Window,
    queue: Queue,
    admission: Admission,
    /// For each group whose transfer has bytes in flight, the window position at which they end.
    transfer_ends: BTreeMap<GroupId, u64>,
    /// The connection refused the last piece or mark, so no acknowledgement may be on its way.
    is_refused: bool,
    /// The last result of [`Wire::unsent`], plus the bytes sent since.
    unsent: usize,
}

impl Sender {
    /// The time numbers marks and frames, so that they differ from those of an earlier link to the same server.
    pub(super) fn new(now: Duration) -> Self {
        let first = now.as_micros() as u64;
        Self {
            window: Window::new(first),
            queue: Queue::new(first),
            admission: Admission::default(),
            transfer_ends: BTreeMap::new(),
            is_refused: false,
            unsent: 0,
        }
    }

    /// Whether any flow has frames queued, or waits to queue one.
    pub(super) fn is_contended(&self) -> bool {
        !self.admission.is_empty()
    }

    /// A frame is of no use until its last fragment has arrived, and all flows send fragments in turn. On a
    /// contended link, frames of a quarter of the window keep that delay near a few round trips.
    pub(super) fn frame_bytes_max(&self) -> Option<usize> {
        self.is_contended().then(|| self.window.bytes() / 4)
    }

    pub(crate) fn has_backlog(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether a message that followed the bulk data would be late.
    pub(crate) fn is_delayed(&self, now: Duration) -> bool {
        self.has_backlog() || self.window.waiting_time(now) > QUEUE_TIME
    }

    pub(crate) fn needs_retry(&self) -> bool {
        self.is_refused
    }

    /// Whether the flow may build a frame of this size. If not, [`Self::take_invited`] names it later.
    pub(crate) fn ask(&mut self, flow: Flow, bytes: usize) -> bool {
        self.admission.ask(flow, bytes)
    }

    pub(crate) fn take_invited(&mut self) -> Vec<Flow> {
        self.admission.take_invited()
    }

    /// Sends a frame without queueing or copying it, if no flow waits and the window has room.
    pub(crate) fn send_at_once(&mut self, wire: &mut dyn Wire, parts: &[&[u8]]) -> bool {
        let bytes = parts.iter().map(|part| part.len()).sum();
        let is_sent = !self.is_contended() && bytes <= self.room(wire) && wire.send(Lane::Append, parts);
        if is_sent {
            self.unsent += bytes;
            self.window.add(bytes);
            self.mark_if(self.window.needs_mark(), wire, Lane::Append);
        }
        is_sent
    }

    /// Queues a frame for [`Self::flush`]. Returns false if its flow has too many.
    pub(crate) fn push(&mut self, flow: Flow, parts: [Bytes; 2]) -> bool {
        self.queue.push(flow, parts).inspect(|bytes| self.admission.queued(flow, *bytes)).is_some()
    }

    /// Drops the queued frames of a flow, and its claim to room.
    pub(crate) fn discard(&mut self, flow: Flow) {
        self.queue.discard(flow);
        self.admission.cancel(flow);
    }

    /// Sends queued frames until the window or the connection is full.
    pub(crate) fn flush(&mut self, wire: &mut dyn Wire) {
        self.is_refused = false;
        let quantum = (self.window.bytes() / 8).clamp(QUANTUM_BYTES_MIN, PIECE_BYTES_MAX);
        while self.has_backlog() {
            let room = self.room(wire);
            let Some(piece) = self.queue.peek(quantum, room) else { break };
            let (flow, bytes) = (piece.place.flow, piece.len());
            let lane = if matches!(flow, Flow::Log(_)) { Lane::Append } else { Lane::Bulk };
            let is_sent = if bytes == piece.place.total {
                wire.send(lane, &piece.parts)
            } else {
                wire.send_link_frame(lane, LinkFrame::Fragment(piece.place), piece.parts)
            };
            if !is_sent {
                self.is_refused = true;
                return;
            }
            self.unsent += bytes;
            let end = self.window.add(bytes);
            if let Flow::Transfer(group) = flow {
                self.transfer_ends.insert(group, end);
            }
            let is_finished = self.queue.advance(quantum, flow, bytes);
            if is_finished {
                self.admission.release(flow);
            }
            // A request for the next repair is refused until this one is known to have arrived.
            self.mark_if(self.window.needs_mark() || (is_finished && lane == Lane::Bulk), wire, lane);
        }
        // The window may have shrunk below the bytes that no mark follows yet.
        self.mark_if(self.window.needs_mark(), wire, Lane::Append);
    }

    /// The largest piece that can be sent now.
    fn room(&mut self, wire: &mut dyn Wire) -> usize {
        if self.unsent >= UNSENT_BYTES_MAX {
            self.unsent = wire.unsent();
        }
        if self.unsent < UNSENT_BYTES_MAX { self.window.room().min(PIECE_BYTES_MAX) } else { 0 }
    }

    fn mark_if(&mut self, is_due: bool, wire: &mut dyn Wire, lane: Lane<'_>) {
        if !is_due {
            return;
        }
        if wire.send_link_frame(lane, LinkFrame::Mark(self.window.next_mark()), [&[], &[]]) {
            self.window.mark_sent(wire.now());
        } else {
            self.is_refused = true;
        }
    }

    pub(crate) fn acknowledge(&mut self, mark: u64, now: Now) {
        self.window.acknowledge(mark, now, self.has_backlog());
        self.transfer_ends.retain(|_, end| !self.window.has_delivered(*end));
    }

    /// Whether a snapshot or repair of the group waits for the link or is in flight.
    pub(crate) fn is_transferring(&self, group: GroupId) -> bool {
        self.admission.contains(Flow::Transfer(group)) || self.transfer_ends.contains_key(&group)
    }

    /// The periodic work. The status also measures an idle link, and makes up for lost marks.
    pub(crate) fn send_status(&mut self, wire: &mut dyn Wire, is_busy: bool) {
        self.window.decay();
        self.admission.expire(|flow| self.queue.contains(flow));
        let transfers = self.admission.flows().filter_map(|flow| match flow {
            Flow::Transfer(group) => Some(group),
            Flow::Log(_) => None,
        });
        let transfers = transfers.take(TRANSFERS_MAX).collect();
        let status = LinkStatus { has_backlog: self.has_backlog(), is_busy, transfers };
        if wire.send_link_frame(Lane::Append, LinkFrame::Status(self.window.next_mark(), status), [&[], &[]])
        {
            self.window.mark_sent(wire.now());
        }
    }

    pub(super) fn window(&self) -> &Window {
        &self.window
    }
}
