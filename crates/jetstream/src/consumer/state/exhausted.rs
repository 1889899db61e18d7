//! The messages of a consumer that have reached `max_deliver`. The counters always match the map.

use std::collections::BTreeMap;
use std::ops::Deref;

/// The delivery count of an exhausted message that is in fact acknowledged. Logs from before cluster version 4
/// have it for an ack that leaves the message in a work queue.
pub(crate) const ACKED_AND_KEPT: u32 = u32::MAX;

/// The delivery counts by sequence. `None` without any, which keeps most consumers small.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Exhausted(Option<Box<Messages>>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Messages {
    counts: BTreeMap<u64, u32>,
    /// The number of messages that were not redelivered.
    delivered_once: usize,
    /// The number of those that are [`ACKED_AND_KEPT`].
    acked: usize,
}

impl Exhausted {
    pub(crate) fn insert(&mut self, sequence: u64, count: u32) {
        self.remove(sequence);
        let own = self.0.get_or_insert_default();
        own.counts.insert(sequence, count);
        own.delivered_once += usize::from(count <= 1);
        own.acked += usize::from(count == ACKED_AND_KEPT);
    }

    /// Returns whether it had the message.
    pub(crate) fn remove(&mut self, sequence: u64) -> bool {
        let Some(own) = &mut self.0 else { return false };
        let Some(count) = own.counts.remove(&sequence) else { return false };
        own.delivered_once -= usize::from(count <= 1);
        own.acked -= usize::from(count == ACKED_AND_KEPT);
        if own.counts.is_empty() {
            self.0 = None;
        }
        true
    }

    /// Returns whether it had any of the messages.
    pub(crate) fn remove_up_to(&mut self, last: u64) -> bool {
        let before = self.len();
        while let Some(&first) = self.keys().next().filter(|first| **first <= last) {
            self.remove(first);
        }
        self.len() < before
    }

    /// The number of messages that no client has acknowledged.
    pub(crate) fn unacked(&self) -> usize {
        self.0.as_ref().map_or(0, |own| own.counts.len() - own.acked)
    }

    /// The number of those that were delivered more than once.
    pub(crate) fn redelivered(&self) -> usize {
        self.unacked() - self.0.as_ref().map_or(0, |own| own.delivered_once)
    }
}

impl Deref for Exhausted {
    type Target = BTreeMap<u64, u32>;

    fn deref(&self) -> &Self::Target {
        static EMPTY: BTreeMap<u64, u32> = BTreeMap::new();
        self.0.as_ref().map_or(&EMPTY, |own| &own.counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(messages: &[(u64, u32)]) -> Exhausted {
        let mut all = Exhausted::default();
        messages.iter().for_each(|(sequence, count)| all.insert(*sequence, *count));
        all
    }

    #[test]
    fn the_counters_follow_every_change() {
        let mut all = of(&[(1, 1), (2, 3), (3, ACKED_AND_KEPT), (4, 1), (5, 2)]);
        assert_eq!((all.unacked(), all.redelivered()), (4, 2));
        all.insert(4, ACKED_AND_KEPT);
        assert!(all.remove(2) && !all.remove(2));
        assert_eq!((all.unacked(), all.redelivered()), (2, 1));
        assert!(all.remove_up_to(3) && !all.remove_up_to(3));
        assert_eq!(all, of(&[(4, ACKED_AND_KEPT), (5, 2)]));
        assert!(all.remove_up_to(9) && all == Exhausted::default());
    }
}
