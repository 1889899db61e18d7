//! The reads that wait for a reader thread. Streams take turns, however many reads each of them has.
//!
//! Deliveries, gets, counts, digests and the scrub read from the page cache only, and wait here after a miss or after a
//! step of their work. A shard still reads by itself for removals, expiry, the start of a consumer or batch, and a get
//! whose answer a command is about to change. Removals pause after a few such reads.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Weak;

use multiraft::GroupId;
use store::stream::ColdRead;

#[derive(Default)]
pub(crate) struct ColdReads {
    /// No queue is empty.
    queues: BTreeMap<GroupId, VecDeque<Weak<ColdRead>>>,
    turns: VecDeque<GroupId>,
}

impl ColdReads {
    pub(crate) fn push(&mut self, group: GroupId, read: Weak<ColdRead>) {
        let queue = self.queues.entry(group).or_default();
        self.turns.extend(queue.is_empty().then_some(group));
        queue.push_back(read);
    }

    pub(crate) fn pop(&mut self) -> Option<(GroupId, Weak<ColdRead>)> {
        let group = self.turns.pop_front()?;
        let mut queue = self.queues.remove(&group)?;
        let read = queue.pop_front()?;
        if !queue.is_empty() {
            self.turns.push_back(group);
            self.queues.insert(group, queue);
        }
        Some((group, read))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_take_turns() {
        let mut reads = ColdReads::default();
        [1, 1, 1, 2, 2, 3].into_iter().for_each(|group| reads.push(GroupId(group), Weak::new()));
        assert!(std::iter::from_fn(|| reads.pop()).map(|(group, _)| group.0).eq([1, 2, 3, 1, 2, 1]));
    }
}
