//! Reads the replicated streams in the background, to find damaged messages while peers still have them.
//!
//! Streams take turns, so a large one delays the others' passes but does not hold them up.

use std::collections::{BTreeSet, VecDeque};

use jetstream::stream::transfer::ScrubCursor;
use multiraft::GroupId;

use super::replicas::Replicas;

/// What a shard reads per maintenance round.
const ROUND_BYTES: usize = 2 << 20;
const ROUND_STREAMS: usize = 16;
/// Every so many maintenance rounds, each stream that has finished its pass begins another.
const PERIOD_ROUNDS: u32 = 3600;

#[derive(Default)]
pub(super) struct Scrub {
    /// The unfinished passes. The first one has its turn.
    passes: VecDeque<(GroupId, ScrubCursor)>,
    bytes_left: usize,
    streams_left: usize,
    rounds_left: u32,
}

impl Scrub {
    pub(super) fn begin_round(&mut self, replicas: &Replicas) {
        if let Some((group, mut cursor)) = self.passes.pop_front() {
            // A replica that fails drops its reads.
            cursor.stop_waiting();
            self.passes.push_back((group, cursor));
        }
        self.rounds_left = self.rounds_left.saturating_sub(1);
        if self.rounds_left == 0 {
            let unfinished = BTreeSet::from_iter(self.passes.iter().map(|(group, _)| *group));
            let due =
                replicas.select(|own| own.local.is_replicated() && !unfinished.contains(&own.local.group));
            self.passes.extend(due.into_iter().map(|group| (group, ScrubCursor::default())));
            self.rounds_left = if self.passes.is_empty() { 0 } else { PERIOD_ROUNDS };
        }
        (self.bytes_left, self.streams_left) = (ROUND_BYTES, ROUND_STREAMS.min(self.passes.len()));
    }

    /// Verifies the rest of this round's share, as far as it is in the page cache.
    pub(super) fn advance(&mut self, replicas: &mut Replicas) {
        while self.bytes_left > 0
            && self.streams_left > 0
            && let Some((group, cursor)) = self.passes.front_mut().filter(|(_, cursor)| !cursor.is_waiting())
        {
            if replicas.get(*group).is_some_and(|replica| !replica.local.is_readable()) {
                // A snapshot may replace its files.
                *cursor = ScrubCursor::default();
                self.passes.rotate_left(1);
                self.streams_left -= 1;
                continue;
            }
            let is_done = replicas.with(*group, |replica, cx| {
                let mut is_done = false;
                replica.local.drive(cx, |stream, _, effects| {
                    is_done = stream.scrub(effects, cursor, &mut self.bytes_left)
                });
                if is_done {
                    replica.integrity.restart_comparison(&replica.local, cx);
                }
                is_done
            });
            if is_done != Some(false) {
                self.passes.pop_front();
                self.streams_left -= 1;
            }
        }
    }
}
