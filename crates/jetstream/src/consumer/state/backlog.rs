//! Counts the messages that a consumer has yet to deliver. The leader can rebuild the count at any time.

use std::task::Poll;

use store::stream::{Count, Filter, StreamStore};

use super::progress::State;
use crate::consumer::context::Context;
use crate::effect::{Effect, Effects};
use crate::reader::Reader;

/// The exact number of undelivered messages. They are counted on demand, in steps.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    count: Count,
    pub(crate) reader: Reader,
}

impl Backlog {
    /// A backlog that begins at `next`, or after the initial values, and has not been counted.
    pub(crate) fn new(next: u64, state: &State) -> Self {
        let initial = state.initial.as_ref().map_or(0, |initial| initial.up_to);
        Self { count: Count::after(next.saturating_sub(1).max(initial)), reader: Reader::default() }
    }

    /// Counts on, and returns the total. `None` means that the reader waits or has paused, and the call has to be repeated.
    #[inline]
    fn poll(&mut self, store: &dyn StreamStore, effects: &mut Effects, filter: &Filter) -> Option<u64> {
        let last = store.state().last_sequence;
        if last <= self.count.through && !self.reader.is_unfinished() {
            return Some(self.count.messages);
        }
        if self.reader.is_waiting() {
            return None;
        }
        match self.reader.count(store, effects, filter, &mut self.count, last) {
            Poll::Ready(Ok(())) => Some(self.count.messages),
            Poll::Pending => None,
            Poll::Ready(Err(error)) => {
                effects.push(Effect::Damaged(error.damage()));
                Some(0)
            }
        }
    }

    /// The consumer's `num_pending`: the backlog, the initial values and the parked messages. See [`Self::poll`].
    #[inline]
    pub(crate) fn poll_pending(
        &mut self,
        ctx: &mut Context<'_>,
        filter: &Filter,
        state: &State,
    ) -> Option<u64> {
        let State { initial, parked, delivered, .. } = state;
        let initial = initial.as_ref().map(|initial| &initial.sequences);
        let initial = initial.map_or(0, |own| own.len() - own.range(0..=delivered.stream).count());
        Some((initial + parked.len()) as u64 + self.poll(ctx.store, ctx.effects, filter)?)
    }

    /// The same, with all remaining steps at once.
    pub(crate) fn num_pending(&mut self, ctx: &mut Context<'_>, filter: &Filter, state: &State) -> u64 {
        self.reader = Reader::blocking();
        self.poll_pending(ctx, filter, state).unwrap_or(0)
    }

    /// The message with this sequence was delivered or parked.
    pub(crate) fn taken(&mut self, sequence: u64) {
        if sequence <= self.count.through {
            self.removed(sequence);
        } else {
            // All earlier messages were taken or do not match.
            self.count = Count::after(sequence);
        }
    }

    /// A matching message was removed before its delivery.
    pub(crate) fn removed(&mut self, sequence: u64) {
        if sequence <= self.count.through {
            self.count.messages = self.count.messages.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use store::Timestamp;

    use super::*;

    #[test]
    fn the_backlog_is_counted_on_demand() {
        use store::stream::{Append, Expiry, MemoryStore};
        let mut store = MemoryStore::default();
        let append = |store: &mut MemoryStore, sequence, subject: &[u8]| {
            let (timestamp, expiry) = (Timestamp(1), Expiry::default());
            store
                .append(Append { sequence, timestamp, subject, headers: b"", payload: b"", expiry })
                .unwrap();
        };
        let filter = Filter::one(b"a");
        for (sequence, subject) in [(1, b"a"), (2, b"b"), (3, b"a")] {
            append(&mut store, sequence, subject);
        }
        let mut backlog = Backlog::default();
        assert_eq!(backlog.poll(&store, &mut Effects::default(), &filter).unwrap(), 2);
        backlog.taken(1);
        append(&mut store, 4, b"a");
        // Not counted yet, so its removal needs no correction.
        store.remove(4, false).unwrap();
        backlog.removed(4);
        assert_eq!(backlog.poll(&store, &mut Effects::default(), &filter).unwrap(), 1);
        store.remove(3, false).unwrap();
        backlog.removed(3);
        append(&mut store, 5, b"a");
        backlog.taken(5);
        assert_eq!(backlog.poll(&store, &mut Effects::default(), &filter).unwrap(), 0);
    }
}
