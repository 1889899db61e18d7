//! Holds a message while its stream changes its leader as planned.
//!
//! The read task waits in front of the message. So the message needs no memory of its own, reaches only one leader, and
//! keeps its place among the connection's others.

use protocol::client::Publish;

use super::Session;
use crate::base::clock;
use crate::bus::{HOLD_MAX, HOLD_POLL};

impl Session {
    #[inline]
    pub(in crate::client) fn is_holding(&self) -> bool {
        self.held_subject.is_some()
    }

    /// Delivers the held message once its stream has a leader again, or after [`HOLD_MAX`].
    pub(in crate::client) async fn await_leader(&mut self, publish: Publish<'_>) {
        self.publisher.flush();
        let deadline = clock::now() + HOLD_MAX;
        while let Some(subject) = self.held_subject.take() {
            tokio::time::sleep(HOLD_POLL).await;
            let is_overdue = clock::now() >= deadline;
            if let Some(binding) = self.binding.as_ref().filter(|_| is_overdue) {
                binding.account.interest.lift_holds();
            }
            self.deliver(&Publish { subject: &subject, ..publish }, !is_overdue);
        }
    }

    /// Delivers the held message at once, if there is one.
    pub(super) fn skip_hold(&mut self, publish: &Publish<'_>) {
        if let Some(subject) = self.held_subject.take() {
            self.deliver(&Publish { subject: &subject, ..*publish }, false);
        }
    }
}
