//! A source's view of its stream and server during one call.

use bytes::Bytes;
use codec::base62;
use store::Timestamp;
use store::stream::{State, StreamStore};

use super::lineage::Lineages;
use crate::effect::{Effect, Effects, Send};
use crate::facts::StreamFacts;
use crate::outside::Outside;

/// Length of a generated name.
const NAME_LENGTH: usize = 8;

/// A source's view of its stream and server.
pub(crate) struct Context<'a> {
    pub(crate) outside: &'a mut dyn Outside,
    pub(crate) effects: &'a mut Effects,
    pub(crate) facts: &'a StreamFacts,
    pub(crate) lineages: &'a Lineages,
    pub(crate) store: &'a dyn StreamStore,
    /// The counters of that store.
    pub(crate) state: State,
    /// The last assigned sequence, which may not be committed yet.
    pub(crate) last_sequence: u64,
}

impl Context<'_> {
    pub(super) fn now(&self) -> Timestamp {
        self.facts.now(self.outside)
    }

    pub(super) fn random_name(&mut self) -> String {
        base62::text((0..NAME_LENGTH).map(|_| self.outside.random()))
    }

    /// A new subject for the response to an API request.
    pub(super) fn reply_subject(&mut self) -> Bytes {
        format!("$JSC.R.{}", self.random_name()).into()
    }

    pub(super) fn send(&mut self, message: Send) {
        self.effects.push(Effect::Send(message));
    }

    pub(super) fn unsubscribe(&mut self, inbox: u64) {
        self.effects.push(Effect::Unsubscribe(inbox));
    }
}

/// Numbers the subscriptions of one source. The upper half of a number is the source's id.
#[derive(Debug)]
pub(super) struct Inboxes {
    source: u32,
    count: u32,
}

impl Inboxes {
    pub(super) fn new(source: u32) -> Self {
        Self { source, count: 0 }
    }

    pub(super) fn source(&self) -> u32 {
        self.source
    }

    pub(super) fn subscribe(&mut self, ctx: &mut Context<'_>, subject: Bytes) -> u64 {
        self.count = self.count.wrapping_add(1);
        let inbox = u64::from(self.source) << 32 | u64::from(self.count);
        ctx.effects.push(Effect::Subscribe { inbox, subject });
        inbox
    }
}
