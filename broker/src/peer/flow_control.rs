//! Slows the publishers on the other end of a route or gateway, which never stops reading.
//!
//! `FLOW` pauses the subjects of a congested receiver. On a route, `CREDIT` limits the messages in transit by then:
//! the buffers of a TCP connection alone can hold more than a stream's queue.

use protocol::peer::encode;

use crate::bus::{Congestion, Link, PAUSED_MAX};

/// Credit is returned once one part in this many of the window has been received.
const GRANT_PART: usize = 4;

/// The receiving side of one link's flow control.
pub(super) struct FlowControl {
    /// Receivers for which the peer was asked to pause.
    paused: Vec<Congestion>,
    /// The message bytes that may be in transit, if they are limited.
    window: Option<usize>,
    /// The part of the window that is not granted to the peer.
    ungranted: usize,
}

impl FlowControl {
    pub(super) fn new(window: Option<usize>) -> Self {
        Self { paused: Vec::new(), window, ungranted: window.unwrap_or(0) }
    }

    pub(super) fn has_paused(&self) -> bool {
        !self.paused.is_empty()
    }

    /// Counts the headers and payloads of received messages.
    pub(super) fn count(&mut self, bytes: usize) {
        self.ungranted = self.ungranted.saturating_add(bytes);
    }

    /// Resumes the subjects of receivers that have caught up, pauses a congested one, and only then returns credit.
    pub(super) fn update(&mut self, link: &Link, congestion: Option<Box<Congestion>>) {
        let mut lines = Vec::new();
        for over in self.paused.extract_if(.., |congestion| !congestion.persists()) {
            encode::flow(&mut lines, over.account.as_bytes(), &over.subject, false);
        }
        if let Some(new) = congestion
            && link.agreement.speaks_frames
            && self.paused.len() < PAUSED_MAX
            && (new.is_local() || (new.is_route() && link.gateway().is_some()))
            && !self.paused.iter().any(|known| known.account == new.account && known.subject == new.subject)
        {
            encode::flow(&mut lines, new.account.as_bytes(), &new.subject, true);
            self.paused.push(*new);
        }
        if self.window.is_some_and(|window| self.ungranted >= window / GRANT_PART) {
            encode::credit(&mut lines, std::mem::take(&mut self.ungranted));
        }
        if !lines.is_empty() {
            link.out.append(&lines);
            link.out.flush();
        }
    }
}
