//! The frames that wait for one link, and the order in which their bytes leave.
//!
//! Flows take turns of one quantum each. A flow that has just become active with a short frame goes ahead of the
//! others, for at most half of the link, so that a quiet stream does not wait for a whole round of busy ones.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::peer::frame::{Flow, Fragment};

/// The smallest quantum, and the largest frame that counts as short.
pub(super) const QUANTUM_BYTES_MIN: usize = 8 << 10;
/// Frames of one flow, for senders that do not ask for room. Twice the appends that Raft keeps in flight.
const FLOW_FRAMES_MAX: usize = 128;

#[derive(Debug)]
struct Frame {
    number: u64,
    parts: [Bytes; 2],
    /// Bytes that have been sent.
    offset: usize,
}

impl Frame {
    fn len(&self) -> usize {
        self.parts[0].len() + self.parts[1].len()
    }
}

/// The next bytes to send.
pub(super) struct Piece<'a> {
    pub(super) place: Fragment,
    pub(super) parts: [&'a [u8]; 2],
}

impl Piece<'_> {
    pub(super) fn len(&self) -> usize {
        self.parts[0].len() + self.parts[1].len()
    }
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// No entry is empty. Each is listed in either `new_flows` or `old_flows`.
    frames: BTreeMap<Flow, VecDeque<Frame>>,
    new_flows: VecDeque<Flow>,
    old_flows: VecDeque<Flow>,
    /// Bytes that new flows have sent since the last piece of an old one.
    new_bytes: usize,
    /// Bytes that the first old flow has sent in its turn.
    turn_bytes: usize,
    next_number: u64,
}

impl Queue {
    /// Frames are numbered from `first_number`.
    pub(super) fn new(first_number: u64) -> Self {
        Self { next_number: first_number, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    pub(super) fn contains(&self, flow: Flow) -> bool {
        self.frames.contains_key(&flow)
    }

    /// Queues the concatenated parts. Returns the size of all frames of the flow, or `None` if it has too many.
    pub(super) fn push(&mut self, flow: Flow, parts: [Bytes; 2]) -> Option<usize> {
        let frame = Frame { number: self.next_number, parts, offset: 0 };
        self.next_number += 1;
        let frames = self.frames.entry(flow).or_default();
        if frames.len() == FLOW_FRAMES_MAX {
            return None;
        }
        if frames.is_empty() {
            let is_short = frame.len() <= QUANTUM_BYTES_MIN;
            if is_short { &mut self.new_flows } else { &mut self.old_flows }.push_back(flow);
        }
        frames.push_back(frame);
        Some(frames.iter().map(Frame::len).sum())
    }

    /// Drops the frames of a flow.
    pub(super) fn discard(&mut self, flow: Flow) {
        if self.old_flows.front() == Some(&flow) {
            self.turn_bytes = 0;
        }
        self.new_flows.retain(|own| *own != flow);
        self.old_flows.retain(|own| *own != flow);
        self.frames.remove(&flow);
    }

    fn is_turn_of_new_flow(&self, quantum: usize) -> bool {
        !self.new_flows.is_empty() && (self.new_bytes < quantum || self.old_flows.is_empty())
    }

    /// The next piece, if it fits into `room`. Only a flow that is alone sends more than `quantum` at once.
    pub(super) fn peek(&self, quantum: usize, room: usize) -> Option<Piece<'_>> {
        let flow =
            *if self.is_turn_of_new_flow(quantum) { &self.new_flows } else { &self.old_flows }.front()?;
        let frame = self.frames.get(&flow)?.front()?;
        let (start, total) = (frame.offset, frame.len());
        let is_whole = self.frames.len() == 1 && start == 0 && total <= room;
        let end = if is_whole { total } else { total.min(start + quantum) };
        let ([head, data], split) = (&frame.parts, frame.parts[0].len());
        let parts = [
            &head[start.min(split)..end.min(split)],
            &data[start.saturating_sub(split)..end.saturating_sub(split)],
        ];
        let place = Fragment { flow, frame: frame.number, offset: start, total };
        (end - start <= room).then_some(Piece { place, parts })
    }

    /// Removes the piece of `bytes` that [`Self::peek`] returned. Returns whether its flow has nothing left.
    pub(super) fn advance(&mut self, quantum: usize, flow: Flow, bytes: usize) -> bool {
        let is_new = self.is_turn_of_new_flow(quantum);
        let Some(frames) = self.frames.get_mut(&flow) else { return true };
        frames.pop_front_if(|frame| {
            frame.offset += bytes;
            frame.offset == frame.len()
        });
        let is_finished = frames.is_empty();
        if is_finished {
            self.frames.remove(&flow);
        }
        if is_new {
            self.new_bytes += bytes;
            self.new_flows.pop_front();
        } else {
            (self.new_bytes, self.turn_bytes) = (0, self.turn_bytes + bytes);
            if !is_finished && self.turn_bytes < quantum {
                return false;
            }
            self.turn_bytes = 0;
            self.old_flows.pop_front();
        }
        if !is_finished {
            self.old_flows.push_back(flow);
        }
        is_finished
    }
}
