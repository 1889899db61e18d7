//! Counts the messages that a consumer has yet to deliver. The leader can rebuild the count at any time.

use store::stream::{Error, Filter, StreamStore};

use super::progress::State;
use crate::consumer::context::Context;
use crate::effect::Effect;

/// The exact number of undelivered messages. Those up to `through` are counted, and later ones on demand.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    count: u64,
    through: u64,
}

impl Backlog {
    /// A backlog that begins at `next`, or after the initial values, and has not been counted.
    pub(crate) fn new(next: u64, state: &State) -> Self {
        let initial = state.initial.as_ref().map_or(0, |initial| initial.up_to);
        Self { count: 0, through: next.saturating_sub(1).max(initial) }
    }

    /// Counts the messages that were stored since the last call, and returns the total.
    fn get(&mut self, store: &dyn StreamStore, filter: &Filter) -> Result<u64, Error> {
        let last = store.state().last_sequence;
        if last > self.through {
            self.count += store.count(filter, self.through + 1..=last)?;
            self.through = last;
        }
        Ok(self.count)
    }

    /// The consumer's `num_pending`: the backlog, the initial values and the parked messages.
    pub(crate) fn num_pending(&mut self, ctx: &mut Context<'_>, filter: &Filter, state: &State) -> u64 {
        let State { initial, parked, delivered, .. } = state;
        let initial = initial.as_ref().map_or(0, |initial| initial.sequences.count_after(delivered.stream));
        let count = self.get(ctx.store, filter).unwrap_or_else(|error| {
            ctx.effects.push(Effect::Damaged(error.damage()));
            0
        });
        (initial + parked.len()) as u64 + count
    }

    /// The message with this sequence was delivered or parked.
    pub(crate) fn taken(&mut self, sequence: u64) {
        if sequence <= self.through {
            self.count = self.count.saturating_sub(1);
        } else {
            // All earlier messages were taken or do not match.
            self.through = sequence;
            self.count = 0;
        }
    }

    /// A matching message was removed before its delivery.
    pub(crate) fn removed(&mut self, sequence: u64) {
        if sequence <= self.through {
            self.count = self.count.saturating_sub(1);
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
        assert_eq!(backlog.get(&store, &filter).unwrap(), 2);
        backlog.taken(1);
        append(&mut store, 4, b"a");
        // Not counted yet, so its removal needs no correction.
        store.remove(4, false).unwrap();
        backlog.removed(4);
        assert_eq!(backlog.get(&store, &filter).unwrap(), 1);
        store.remove(3, false).unwrap();
        backlog.removed(3);
        append(&mut store, 5, b"a");
        backlog.taken(5);
        assert_eq!(backlog.get(&store, &filter).unwrap(), 0);
    }
}
