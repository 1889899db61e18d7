//! Expires the messages whose `Nats-TTL` was stored before the stream allowed TTLs.
//!
//! Only mirrors and sources store such messages. The store does not index them, so each leader reads them in steps
//! and remembers the earliest deadlines.

use std::collections::BTreeSet;
use std::time::Duration;

use store::Timestamp;
use store::stream::{Error as StoreError, Expiry, Filter};

use super::expiry;
use super::proposer::Proposer;
use crate::headers::Known;
use crate::stream::context::Context;
use crate::stream::state::ReplicatedState;
use crate::stream::ttl::Ttl;

/// Most messages that one step reads or expires.
const STEP_MESSAGES_MAX: usize = 1_000;
/// Most bytes that one step reads.
const STEP_BYTES_MAX: usize = 1 << 20;
/// Most deadlines that are remembered. The messages are read again for the later ones.
const DEADLINES_MAX: usize = 1 << 18;
/// Delay for a message that awaits its repair or its dead letter.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct LateTtls {
    /// The messages up to this sequence have been read.
    read_up_to: u64,
    read_at: Timestamp,
    deadlines: BTreeSet<(Timestamp, u64)>,
    /// Some deadlines did not fit.
    is_incomplete: bool,
}

impl LateTtls {
    #[inline]
    pub(super) fn poll_timeout(&self, state: &ReplicatedState) -> Option<Timestamp> {
        let read = (self.read_up_to < state.unindexed_ttls).then_some(self.read_at);
        read.into_iter().chain(self.deadlines.first().map(|(due, _)| *due)).min()
    }

    /// Reads more messages, and proposes the removal of those that are due.
    pub(super) fn handle_timeout(&mut self, ctx: &mut Context<'_>, proposer: &mut Proposer) {
        let (state, now) = (&*ctx.state, ctx.now());
        if self.poll_timeout(state).is_none_or(|due| due > now) {
            return;
        }
        if let Err(error) = self.read(state) {
            // Messages that a sole copy has lost do not return.
            match error
                .damage()
                .sequences
                .filter(|lost| !state.facts.replicated && *lost.end() > self.read_up_to)
            {
                Some(lost) => self.read_up_to = *lost.end(),
                None => self.read_at = now.saturating_add(RETRY_DELAY),
            }
        }
        let due = self.deadlines.extract_if(..=(now, u64::MAX), |_| true).take(STEP_MESSAGES_MAX);
        let (held, mut due): (Vec<u64>, Vec<u64>) =
            due.map(|(_, sequence)| sequence).partition(|sequence| state.dead_letters.contains(*sequence));
        self.deadlines.extend(held.into_iter().map(|sequence| (now.saturating_add(RETRY_DELAY), sequence)));
        if self.is_incomplete && self.deadlines.is_empty() && self.read_up_to >= state.unindexed_ttls {
            *self = Self::default();
        }
        if !due.is_empty() {
            due.sort_unstable();
            expiry::propose_expiry(ctx, proposer, &due);
        }
    }

    fn read(&mut self, state: &ReplicatedState) -> Result<(), StoreError> {
        let (last, mut messages, mut bytes) = (state.unindexed_ttls, 0, 0);
        while self.read_up_to < last && messages < STEP_MESSAGES_MAX && bytes < STEP_BYTES_MAX {
            let next = state.store.next(&Filter::All, self.read_up_to + 1)?;
            let Some(message) = next.filter(|message| message.sequence <= last) else {
                self.read_up_to = last;
                break;
            };
            let ttl = Ttl::of_stored(&Known::parse(&message.headers), state.config());
            if let Some(Expiry::At(due)) = ttl.map(|ttl| ttl.expiry(message.timestamp)) {
                self.deadlines.insert((due, message.sequence));
            }
            if self.deadlines.len() > DEADLINES_MAX {
                self.deadlines.pop_last();
                self.is_incomplete = true;
            }
            self.read_up_to = message.sequence;
            (messages, bytes) = (messages + 1, bytes + message.headers.len() + message.payload.len());
        }
        Ok(())
    }
}
