//! Holds a message while its stream changes its leader as planned.
//!
//! The read task waits in front of the message. So the message needs no memory of its own, reaches only one leader, and
//! keeps its place among the connection's others.

use protocol::client::Publish;

use super::Session;
use crate::base::clock;
use crate::bus::{HOLD_MAX, HOLD_POLL, Hold};

/// The parts of a waiting message that differ from those in the read buffer.
#[derive(Debug)]
pub(super) struct Held {
    hold: Hold,
    /// After mappings.
    subject: Box<[u8]>,
    /// The payload and the length of its headers, if the server has changed them.
    pub(super) payload: Option<(Vec<u8>, usize)>,
}

impl Held {
    #[cold]
    pub(super) fn new(hold: Hold, subject: &[u8]) -> Box<Self> {
        Box::new(Self { hold, subject: subject.into(), payload: None })
    }
}

impl Session {
    #[inline]
    pub(in crate::client) fn is_holding(&self) -> bool {
        self.held.is_some()
    }

    /// Delivers the held message once its stream has a leader again, or after [`HOLD_MAX`], and ends its trace.
    pub(in crate::client) async fn await_leader(&mut self, publish: Publish<'_>) {
        self.publisher.flush();
        let deadline = clock::now() + HOLD_MAX;
        let changed = self.held.as_mut().and_then(|held| held.payload.take());
        let (payload, header_len) = changed
            .as_ref()
            .map_or((publish.payload, publish.header_len), |(own, len)| (own.as_slice(), *len));
        while let Some(held) = self.held.take() {
            tokio::time::sleep(HOLD_POLL).await;
            if clock::now() >= deadline {
                held.hold.lift();
            }
            self.deliver(&Publish { subject: &held.subject, header_len, payload, ..publish });
        }
        self.publisher.end_trace();
    }
}
