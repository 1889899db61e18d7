//! Verifies a leader's copy before a scale-down deletes all others, while they can still repair it.
//!
//! The check is skipped if the remaining replica is a follower, or if the leader changes meanwhile.

use std::task::Poll;

use jetstream::stream::transfer::ScrubCursor;

use crate::machines::shard::context::{Context, Phase};
use crate::machines::shard::replica::local::Local;

/// Bytes that are read in one turn.
const STEP_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) enum LastCopy {
    /// No scale-down waits.
    #[default]
    Idle,
    Reading {
        cursor: ScrubCursor,
        was_damaged: bool,
    },
    /// All is read, and the damage has to be repaired durably.
    Repairing,
    Verified,
}

impl LastCopy {
    /// Whether Raft must not get the assignment's target yet.
    pub(super) fn is_pending(&self) -> bool {
        matches!(self, Self::Reading { .. } | Self::Repairing)
    }

    /// Takes the next step, if the assignment leaves only this copy. `is_busy` means that a repair may not be durable.
    pub(super) fn advance(&mut self, local: &mut Local, cx: &mut Context, is_busy: bool) {
        let is_last = local.is_durable()
            && local.stage().is_leader()
            && local.asset.assignment.target == [local.descriptor.replica]
            && cx.raft.membership(local.group).is_some_and(|members| members.voters.len() > 1);
        match self {
            _ if !is_last => *self = Self::Idle,
            Self::Idle => *self = Self::Reading { cursor: ScrubCursor::default(), was_damaged: false },
            _ => {}
        }
        let is_damaged =
            |local: &Local| local.stream.view().damaged().is_some() || local.stream.view().needs_rebuild();
        match self {
            Self::Reading { cursor, was_damaged } => {
                let is_read = local.call(cx, |stream, outside, effects| {
                    cursor.advance(stream, outside, effects, &mut { STEP_BYTES })
                });
                *was_damaged |= is_damaged(local);
                if is_read == Poll::Ready(true) {
                    *self = if *was_damaged { Self::Repairing } else { Self::Verified };
                } else if cx.phase == Phase::Running && !cursor.is_waiting() {
                    cx.agenda.applying.insert(local.group);
                }
                local.touch(cx);
            }
            Self::Repairing if !is_busy && !is_damaged(local) => *self = Self::Verified,
            _ => {}
        }
    }
}
