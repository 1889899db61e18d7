//! The messages of a gateway or leafnode connection that wait while their stream changes its leader as planned.
//!
//! Unlike a client's connection, a link keeps reading, because it carries other accounts and the peer's interest. The
//! later messages of the same account wait too, which keeps their order.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use budget::Lease;
use protocol::peer::{Message, PeerLimits, PeerOp, Step, parse};

use crate::base::clock;
use crate::bus::{Account, Bus, HELD_BYTES_MAX, HOLD_MAX, holder};

/// By the account's name on the wire, which is empty for a leafnode.
#[derive(Default)]
pub(super) struct HeldMessages(BTreeMap<Box<[u8]>, Queue>);

struct Queue {
    account: Arc<Account>,
    messages: VecDeque<Held>,
    bytes: usize,
    /// It has run out of memory, so its messages wait no longer.
    is_full: bool,
}

struct Held {
    /// The operation as it arrived.
    wire: Box<[u8]>,
    deadline: Instant,
    _lease: Option<Lease>,
}

/// Whether a message may wait for a hold.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    MayWait,
    /// It has waited for [`HOLD_MAX`], so its hold is lifted.
    Overdue,
    Now,
}

impl HeldMessages {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The message's account, if earlier messages of it wait.
    #[inline]
    pub(super) fn waiting_account(&self, message: &Message<'_>) -> Option<Arc<Account>> {
        self.0.get(message.account.unwrap_or_default()).map(|queue| Arc::clone(&queue.account))
    }

    /// Keeps a message that was parsed from `wire`. [`Self::release`] has to follow before the next read.
    #[cold]
    pub(super) fn push(&mut self, bus: &Bus, account: Arc<Account>, message: &Message<'_>, wire: &[u8]) {
        let bytes = memory(wire);
        let lease = bus.buffers.inbound.as_ref().map(|budget| budget.try_acquire(holder(&account), bytes));
        let new = Queue { account, messages: VecDeque::new(), bytes: 0, is_full: false };
        let queue = self.0.entry(message.account.unwrap_or_default().into()).or_insert(new);
        queue.bytes += bytes;
        queue.is_full |= queue.bytes > HELD_BYTES_MAX || matches!(lease, Some(None));
        let deadline = clock::now() + HOLD_MAX;
        queue.messages.push_back(Held { wire: wire.into(), deadline, _lease: lease.flatten() });
    }

    /// Offers each account's messages to `deliver` in order, until it returns false.
    #[cold]
    pub(super) fn release(
        &mut self,
        limits: PeerLimits,
        mut deliver: impl FnMut(&Message<'_>, Urgency) -> bool,
    ) {
        // The messages were within the limit when they arrived.
        let (limits, now) = (PeerLimits { payload_max: None, ..limits }, clock::now());
        self.0.retain(|_, queue| {
            while let Some(held) = queue.messages.front() {
                let by_age = if now >= held.deadline { Urgency::Overdue } else { Urgency::MayWait };
                let urgency = if queue.is_full { Urgency::Now } else { by_age };
                if let Ok(Step::Op { op: PeerOp::Message(message), .. }) = parse(&held.wire, &limits)
                    && !deliver(&message, urgency)
                {
                    return true;
                }
                queue.bytes -= memory(&held.wire);
                queue.messages.pop_front();
            }
            false
        });
    }
}

fn memory(wire: &[u8]) -> usize {
    size_of::<Held>() + wire.len()
}
