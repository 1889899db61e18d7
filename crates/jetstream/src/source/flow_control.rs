//! Responses to the flow control requests of the origin's consumer.

use bytes::Bytes;
use codec::header;

use super::cursor::Cursor;
use crate::effect::{Effect, Effects, Send};

/// Heartbeats that name an answered request before the response is suspected to be lost.
const STALLED_HEARTBEATS: u32 = 3;

/// A request that is answered once the messages before it are stored.
#[derive(Debug)]
struct Request {
    reply: Bytes,
    /// Consumer sequence and origin sequence of the last message before the request.
    delivered: u64,
    sequence: u64,
    /// The stream must have stored up to this sequence of its own.
    stored_min: u64,
}

/// A request that was answered, while heartbeats say that it was not.
#[derive(Debug)]
struct Stall {
    reply: Bytes,
    heartbeats: u32,
    evidence: Evidence,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// The heartbeats may be older than the response.
    None,
    /// All heartbeats that are older than the response have arrived.
    Drained,
    /// A newer heartbeat names the request too.
    Confirmed,
}

/// Flow control of one consumer.
#[derive(Debug, Default)]
pub(super) struct FlowControl {
    request: Option<Request>,
    stall: Option<Stall>,
}

impl FlowControl {
    /// Records a request. `last_sequence` is the last sequence that the stream has assigned.
    pub(super) fn handle_request(&mut self, reply: Bytes, cursor: &Cursor, last_sequence: u64) {
        let (delivered, sequence) = (cursor.delivered, cursor.delivered_sequence);
        self.request = Some(Request { reply, delivered, sequence, stored_min: last_sequence });
    }

    /// Messages from before the request have only now been given sequences, up to this one.
    pub(super) fn postpone(&mut self, sequence: u64) {
        if let Some(request) = &mut self.request {
            request.stored_min = request.stored_min.max(sequence);
        }
    }

    /// Responds if the messages before the request are among those up to `sequence`.
    pub(super) fn handle_stored(&mut self, effects: &mut Effects, sequence: u64) {
        let Some(request) = self.request.take_if(|request| request.stored_min <= sequence) else { return };
        let mut built = header::Builder::new(64);
        built.number(b"Nats-Last-Consumer", request.delivered).number(b"Nats-Last-Stream", request.sequence);
        respond(effects, request.reply, built.finish().into());
    }

    /// A heartbeat names an unanswered request. Repeats the response if it was sent, since it may have been lost.
    /// Returns true when a probe should find out.
    pub(super) fn handle_stalled(&mut self, effects: &mut Effects, reply: &[u8]) -> bool {
        if self.request.as_ref().is_some_and(|request| request.reply == reply) {
            return false;
        }
        self.stall.take_if(|stall| stall.reply != reply);
        let stall = self.stall.get_or_insert_with(|| Stall {
            reply: Bytes::copy_from_slice(reply),
            heartbeats: 0,
            evidence: Evidence::None,
        });
        stall.heartbeats = stall.heartbeats.saturating_add(1);
        if stall.evidence == Evidence::Drained {
            stall.evidence = Evidence::Confirmed;
        }
        respond(effects, stall.reply.clone(), Bytes::new());
        stall.heartbeats == STALLED_HEARTBEATS
    }

    /// The probe for a stall has been answered.
    pub(super) fn handle_drained(&mut self) {
        // A stall with fewer heartbeats began after the probe was sent.
        if let Some(stall) = self.stall.as_mut().filter(|stall| stall.heartbeats >= STALLED_HEARTBEATS) {
            stall.evidence = Evidence::Drained;
        }
    }

    /// The consumer has delivered a message, or has none to deliver.
    pub(super) fn handle_progress(&mut self) {
        self.stall = None;
    }

    /// Whether responses do not reach the consumer.
    pub(super) fn is_stalled(&self) -> bool {
        self.stall.as_ref().is_some_and(|stall| stall.evidence == Evidence::Confirmed)
    }
}

fn respond(effects: &mut Effects, subject: Bytes, headers: Bytes) {
    effects.push(Effect::Send(Send { subject, reply: None, headers, payload: Bytes::new() }));
}
