//! Reads the replicated streams in the background, to find damaged messages while peers still have them.

use jetstream::stream::transfer::ScrubCursor;
use multiraft::GroupId;

use super::replicas::Replicas;

/// What a shard reads per maintenance round.
const ROUND_BYTES: usize = 2 << 20;
const ROUND_STREAMS: usize = 16;
/// Maintenance rounds between two passes.
const PAUSE_ROUNDS: u32 = 3600;

#[derive(Default)]
pub(super) struct Scrub {
    /// The groups left in this pass. The last one is being read.
    remaining: Vec<GroupId>,
    /// Groups that could not be read in their turn. They are read as soon as they can be.
    skipped: Vec<GroupId>,
    cursor: ScrubCursor,
    bytes_left: usize,
    streams_left: usize,
    pause_rounds: u32,
}

impl Scrub {
    pub(super) fn begin_round(&mut self, replicas: &Replicas) {
        self.pause_rounds = self.pause_rounds.saturating_sub(1);
        if self.remaining.is_empty() && self.pause_rounds == 0 {
            self.remaining = replicas.select(|replica| replica.local.is_replicated());
            self.skipped.clear();
        }
        if self.remaining.is_empty() {
            let is_due =
                |group: &mut GroupId| replicas.get(*group).is_none_or(|replica| replica.local.is_readable());
            self.remaining.extend(self.skipped.extract_if(.., is_due));
        }
        (self.bytes_left, self.streams_left) = (ROUND_BYTES, ROUND_STREAMS);
        // A replica that fails drops its reads.
        self.cursor.stop_waiting();
    }

    /// Verifies the rest of this round's share, as far as it is in the page cache.
    pub(super) fn advance(&mut self, replicas: &mut Replicas) {
        while self.bytes_left > 0
            && self.streams_left > 0
            && !self.cursor.is_waiting()
            && let Some(&group) = self.remaining.last()
        {
            self.pause_rounds = PAUSE_ROUNDS;
            let is_done = replicas.with(group, |replica, cx| {
                if !replica.local.is_readable() {
                    self.skipped.push(group);
                    return true;
                }
                let mut is_done = false;
                replica.local.drive(cx, |stream, _, effects| {
                    is_done = stream.scrub(effects, &mut self.cursor, &mut self.bytes_left)
                });
                if is_done {
                    replica.integrity.restart_comparison(&replica.local, cx);
                }
                is_done
            });
            if is_done != Some(false) {
                self.remaining.pop();
                (self.cursor, self.streams_left) = (ScrubCursor::default(), self.streams_left - 1);
            }
        }
    }
}
