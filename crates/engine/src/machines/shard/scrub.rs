//! Reads the replicated streams in the background, to find damaged messages while peers still have them.

use multiraft::GroupId;

use super::replicas::Replicas;

/// What a shard reads per maintenance round.
const ROUND_BYTES: u64 = 2 << 20;
const ROUND_STREAMS: usize = 16;
/// Maintenance rounds between two passes.
const PAUSE_ROUNDS: u32 = 3600;

#[derive(Default)]
pub(super) struct Scrub {
    /// The groups left in this pass. The last one is being read.
    remaining: Vec<GroupId>,
    /// Groups that could not be read in their turn. They are read as soon as they can be.
    skipped: Vec<GroupId>,
    cursor: u64,
    pause_rounds: u32,
}

impl Scrub {
    /// Verifies the next part of the replicated streams.
    pub(super) fn advance(&mut self, replicas: &mut Replicas) {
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
        let mut budget = ROUND_BYTES;
        for _ in 0..ROUND_STREAMS {
            let Some(group) = self.remaining.last().copied().filter(|_| budget > 0) else { return };
            self.pause_rounds = PAUSE_ROUNDS;
            let is_done = replicas.with(group, |replica, cx| {
                replica.local.touch(cx);
                if !replica.local.is_readable() {
                    self.skipped.push(group);
                } else if replica.local.stream.scrub(&mut self.cursor, budget as usize) {
                    budget = budget.saturating_sub(replica.local.stream.state().bytes);
                    replica.integrity.restart_comparison(&replica.local, cx);
                } else {
                    return false;
                }
                true
            });
            if is_done == Some(false) {
                return;
            }
            self.remaining.pop();
            self.cursor = 0;
        }
    }
}
