//! Reads the streams in the background, to find damaged messages while peers or backups still have them.
//!
//! Streams take turns, so a large one delays the others' passes but does not hold them up. Its pass continues after a
//! restart.

use std::collections::{BTreeSet, VecDeque};
use std::task::Poll;
use std::time::Duration;

use jetstream::stream::transfer::ScrubCursor;
use multiraft::GroupId;
use store::stream::Pass;

use crate::machines::shard::replica::Replica;
use crate::machines::shard::replicas::Replicas;

/// What a shard reads per maintenance round.
const ROUND_BYTES: usize = 2 << 20;
const ROUND_STREAMS: usize = 16;
/// After this time, each stream that has finished its pass begins another.
const PERIOD: Duration = Duration::from_secs(3600);
/// Streams without replicas wait this long after a start, because finding their damage repairs nothing.
const SOLE_DELAY: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(crate) struct Scrub {
    /// The unfinished passes. The first one has its turn.
    passes: VecDeque<(GroupId, ScrubCursor)>,
    bytes_left: usize,
    streams_left: usize,
    /// The last step has used up its turn, and the next turn continues it.
    pub(super) is_paused: bool,
    /// When the replicated streams begin their next passes, and when the others do.
    replicated_due: Duration,
    sole_due: Option<Duration>,
}

impl Scrub {
    pub(crate) fn begin_round(&mut self, replicas: &Replicas) {
        if let Some((group, mut cursor)) = self.passes.pop_front() {
            // A replica that fails drops its reads.
            cursor.stop_waiting();
            self.passes.push_back((group, cursor));
        }
        let now = replicas.cx.now.monotonic;
        if self.replicated_due <= now && self.begin_passes(replicas, |own| own.local.is_replicated()) {
            self.replicated_due = now + PERIOD;
        }
        // These may have opened late, or have come from another shard.
        self.begin_passes(replicas, |own| own.needs_scrub && own.local.is_replicated());
        if *self.sole_due.get_or_insert(now + SOLE_DELAY) <= now {
            self.begin_passes(replicas, |own| !own.local.is_replicated() && own.local.is_durable());
            self.sole_due = Some(now + PERIOD);
        }
        (self.bytes_left, self.streams_left) = (ROUND_BYTES, ROUND_STREAMS.min(self.passes.len()));
    }

    /// Returns false if no stream is selected.
    fn begin_passes(&mut self, replicas: &Replicas, is_selected: impl Fn(&Replica) -> bool) -> bool {
        let unfinished = BTreeSet::from_iter(self.passes.iter().map(|(group, _)| *group));
        let selected = replicas.select(is_selected);
        for own in selected
            .iter()
            .filter(|group| !unfinished.contains(group))
            .filter_map(|group| replicas.get(*group))
        {
            self.passes.push_back((
                own.local.group,
                ScrubCursor::at(own.local.stream.store().bookmark(Pass::Scrub)),
            ));
        }
        !selected.is_empty()
    }

    /// Until when a standalone server needs no round.
    pub(crate) fn idle_until(&self) -> Duration {
        self.sole_due.filter(|_| self.passes.is_empty()).unwrap_or_default()
    }

    /// Verifies the rest of this round's share, as far as it is in the page cache.
    pub(crate) fn advance(&mut self, replicas: &mut Replicas) {
        self.is_paused = false;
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
                let mut is_done = Poll::Pending;
                replica.local.drive(cx, |stream, outside, effects| {
                    is_done = cursor.advance(stream, outside, effects, &mut self.bytes_left);
                    stream.store().set_bookmark(Pass::Scrub, cursor.sequence());
                });
                replica.needs_scrub = is_done != Poll::Ready(true);
                if !replica.needs_scrub {
                    replica.integrity.restart_comparison(&replica.local, cx);
                }
                is_done
            });
            if is_done == Some(Poll::Pending) {
                self.is_paused = true;
                return;
            } else if is_done != Some(Poll::Ready(false)) {
                self.passes.pop_front();
                self.streams_left -= 1;
            }
        }
    }
}
