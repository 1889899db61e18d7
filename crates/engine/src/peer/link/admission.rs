//! Bounds the memory of the frames that wait for one link.
//!
//! A sender asks before it builds a frame. Each flow has one frame admitted at a time. Frames are pooled by size,
//! so that small ones never wait for the memory of large ones. A full pool admits its waiting flows in order.

use std::collections::{BTreeMap, VecDeque};

use crate::peer::frame::Flow;

/// A frame up to this size is bounded only by the number of flows.
const SMALL_BYTES: usize = 16 << 10;
/// A larger frame than this is a single large entry.
const MEDIUM_BYTES: usize = 2 << 20;
/// A pool admits frames while it holds less than this.
const POOL_BYTES: usize = 16 << 20;
/// Calls of [`Admission::expire`] that an unused permission survives.
const GRACE_ROUNDS: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The flow waits for its pool.
    Waiting,
    /// The flow has been told that there is room, and has not asked again yet.
    Invited,
    /// The flow is building its frame, or the frame is queued.
    Admitted,
}

#[derive(Debug)]
struct Claim {
    stage: Stage,
    bytes: usize,
    /// The size of the flow's next frame, if it has asked already.
    next: Option<usize>,
    unused_rounds: u8,
}

#[derive(Debug, Default)]
struct Pool {
    bytes: usize,
    waiting: VecDeque<Flow>,
}

#[derive(Debug, Default)]
pub(super) struct Admission {
    claims: BTreeMap<Flow, Claim>,
    /// For small, medium and large frames.
    pools: [Pool; 3],
    invited: Vec<Flow>,
}

impl Admission {
    pub(super) fn is_empty(&self) -> bool {
        self.claims.is_empty()
    }

    /// The flows that wait, or have a frame admitted.
    pub(super) fn flows(&self) -> impl Iterator<Item = Flow> {
        self.claims.keys().copied()
    }

    pub(super) fn contains(&self, flow: Flow) -> bool {
        self.claims.contains_key(&flow)
    }

    /// Whether the flow may build a frame. If not, it appears in [`Self::take_invited`] later.
    pub(super) fn ask(&mut self, flow: Flow, bytes: usize) -> bool {
        let Some(claim) = self.claims.get_mut(&flow) else { return self.claim(flow, bytes, Stage::Admitted) };
        match claim.stage {
            Stage::Invited if pool_of(bytes) <= pool_of(claim.bytes) => {
                claim.stage = Stage::Admitted;
                return true;
            }
            Stage::Invited => {
                self.cancel(flow);
                return self.claim(flow, bytes, Stage::Admitted);
            }
            Stage::Admitted => claim.next = Some(bytes),
            Stage::Waiting => {}
        }
        false
    }

    /// Gives the flow this stage if its pool has room, and makes it wait otherwise.
    fn claim(&mut self, flow: Flow, bytes: usize, stage: Stage) -> bool {
        let pool = &mut self.pools[pool_of(bytes)];
        let has_room = bytes <= SMALL_BYTES || pool.bytes < POOL_BYTES;
        if has_room {
            pool.bytes += bytes;
        } else {
            pool.waiting.push_back(flow);
        }
        let stage = if has_room { stage } else { Stage::Waiting };
        self.claims.insert(flow, Claim { stage, bytes, next: None, unused_rounds: 0 });
        has_room
    }

    /// Records the real size of a queued frame. Its sender need not have asked.
    pub(super) fn queued(&mut self, flow: Flow, bytes: usize) {
        let next = self.remove(flow);
        self.pools[pool_of(bytes)].bytes += bytes;
        self.claims.insert(flow, Claim { stage: Stage::Admitted, bytes, next, unused_rounds: 0 });
        self.invite_waiting();
    }

    /// Frees the room of a flow whose frames have left the queue.
    pub(super) fn release(&mut self, flow: Flow) {
        let next = self.remove(flow);
        self.invite_waiting();
        if next.is_some_and(|bytes| self.claim(flow, bytes, Stage::Invited)) {
            self.invited.push(flow);
        }
    }

    /// Forgets a flow that has nothing more to send.
    pub(super) fn cancel(&mut self, flow: Flow) {
        self.remove(flow);
        self.invite_waiting();
    }

    /// Returns the size of the frame for which the flow is still waiting.
    fn remove(&mut self, flow: Flow) -> Option<usize> {
        let claim = self.claims.remove(&flow)?;
        let pool = &mut self.pools[pool_of(claim.bytes)];
        if claim.stage == Stage::Waiting {
            pool.waiting.retain(|waiting| *waiting != flow);
            return Some(claim.bytes);
        }
        pool.bytes -= claim.bytes;
        claim.next
    }

    fn invite_waiting(&mut self) {
        for pool in &mut self.pools {
            while pool.bytes < POOL_BYTES
                && let Some(flow) = pool.waiting.pop_front()
                && let Some(claim) = self.claims.get_mut(&flow)
            {
                claim.stage = Stage::Invited;
                pool.bytes += claim.bytes;
                self.invited.push(flow);
            }
        }
    }

    /// Frees the room that flows have not used, for example because their leader has stepped down.
    pub(super) fn expire(&mut self, is_queued: impl Fn(Flow) -> bool) {
        let unused = self
            .claims
            .iter_mut()
            .filter(|(flow, claim)| claim.stage != Stage::Waiting && !is_queued(**flow));
        let expired = unused.filter_map(|(flow, claim)| {
            claim.unused_rounds += 1;
            (claim.unused_rounds > GRACE_ROUNDS).then_some(*flow)
        });
        for flow in Vec::from_iter(expired) {
            self.release(flow);
        }
    }

    /// The flows that should ask again now.
    pub(super) fn take_invited(&mut self) -> Vec<Flow> {
        std::mem::take(&mut self.invited)
    }
}

fn pool_of(bytes: usize) -> usize {
    usize::from(bytes > SMALL_BYTES) + usize::from(bytes > MEDIUM_BYTES)
}
