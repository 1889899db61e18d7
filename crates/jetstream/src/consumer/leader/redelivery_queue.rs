//! The FIFO queue of messages that wait for their redelivery.

use std::collections::{BTreeMap, VecDeque};

/// Stale entries are dropped when there are this many entries for each queued message.
const STALE_FACTOR: usize = 2;
/// A shorter queue is never compacted.
const STALE_MIN: usize = 64;

/// A queue with lookup and removal by sequence. An empty one holds no memory.
#[derive(Debug, Default)]
pub(super) struct RedeliveryQueue(Option<Box<Order>>);

#[derive(Debug, Default)]
struct Order {
    /// Each sequence with its ticket. An entry is stale unless `numbers` has the same ticket.
    places: VecDeque<(u64, u64)>,
    numbers: BTreeMap<u64, u64>,
    next: u64,
}

impl RedeliveryQueue {
    pub(super) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |order| order.numbers.len())
    }

    /// The sequences in the order of their redelivery.
    pub(super) fn iter(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|order| {
            let places =
                order.places.iter().filter(|(sequence, number)| order.numbers.get(sequence) == Some(number));
            places.map(|(sequence, _)| *sequence)
        })
    }

    /// Appends a message, unless it is queued already.
    pub(super) fn push(&mut self, sequence: u64) {
        self.0.get_or_insert_default().push(sequence);
    }

    pub(super) fn first(&mut self) -> Option<u64> {
        self.0.as_mut()?.first()
    }

    /// Returns false if the message was not queued.
    pub(super) fn remove(&mut self, sequence: u64) -> bool {
        let Some(order) = &mut self.0 else { return false };
        let removed = order.numbers.remove(&sequence).is_some();
        if order.numbers.is_empty() {
            self.clear();
        }
        removed
    }

    pub(super) fn remove_up_to(&mut self, sequence: u64) {
        let Some(order) = &mut self.0 else { return };
        order.numbers.extract_if(..=sequence, |_, _| true).for_each(drop);
        if order.numbers.is_empty() {
            self.clear();
        }
    }

    pub(super) fn clear(&mut self) {
        self.0 = None;
    }
}

impl Order {
    fn push(&mut self, sequence: u64) {
        if self.numbers.contains_key(&sequence) {
            return;
        }
        if self.places.len() >= STALE_MIN.max(self.numbers.len() * STALE_FACTOR) {
            self.places.retain(|(sequence, number)| self.numbers.get(sequence) == Some(number));
        }
        self.numbers.insert(sequence, self.next);
        self.places.push_back((sequence, self.next));
        self.next += 1;
    }

    fn first(&mut self) -> Option<u64> {
        while let Some((sequence, number)) = self.places.front() {
            if self.numbers.get(sequence) == Some(number) {
                return Some(*sequence);
            }
            self.places.pop_front();
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(queue: &mut RedeliveryQueue) -> Vec<u64> {
        let mut all = Vec::new();
        while let Some(first) = queue.first() {
            assert!(queue.remove(first));
            all.push(first);
        }
        all
    }

    #[test]
    fn the_order_is_first_in_first_out() {
        let mut queue = RedeliveryQueue::default();
        for sequence in [5, 2, 9, 2, 7] {
            queue.push(sequence);
        }
        assert!(queue.iter().any(|own| own == 2) && queue.iter().all(|own| own != 1) && queue.len() == 4);
        assert!(queue.remove(5) && !queue.remove(5));
        queue.push(5);
        assert_eq!(all(&mut queue), [2, 9, 7, 5]);
        assert!(queue.0.is_none() && queue.len() == 0);
    }

    #[test]
    fn a_purge_removes_the_lower_sequences() {
        let mut queue = RedeliveryQueue::default();
        for sequence in [5, 2, 9, 7] {
            queue.push(sequence);
        }
        queue.remove_up_to(5);
        assert_eq!(all(&mut queue), [9, 7]);
    }

    #[test]
    fn stale_entries_are_bounded() {
        let mut queue = RedeliveryQueue::default();
        queue.push(1);
        for _ in 0..10_000 {
            queue.push(2);
            queue.remove(2);
        }
        let places = queue.0.as_ref().map(|order| order.places.len());
        assert!(places.is_some_and(|places| places <= STALE_MIN), "{places:?}");
        assert_eq!(all(&mut queue), [1]);
    }
}
