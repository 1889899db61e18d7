//! Joins the fragments from one server. A frame with a missing fragment is lost, as frames may be.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::peer::FRAME_BYTES_MAX;

use crate::peer::frame::{Flow, Fragment};

/// Limit for all unfinished frames. A sender's admission keeps them far below it.
const BYTES_MAX: usize = 2 * FRAME_BYTES_MAX;
/// Bytes counted for an unfinished frame in addition to its size.
const OVERHEAD_BYTES: usize = 1 << 10;

#[derive(Debug)]
struct Partial {
    number: u64,
    total: usize,
    data: Vec<u8>,
}

/// The unfinished frame of each flow `F`.
#[derive(Debug)]
pub(super) struct Reassembly<F = Flow> {
    partials: BTreeMap<F, Partial>,
    bytes: usize,
    /// A fragment has arrived since the sender last reported an empty queue.
    is_active: bool,
}

impl<F> Default for Reassembly<F> {
    fn default() -> Self {
        Self { partials: BTreeMap::new(), bytes: 0, is_active: false }
    }
}

impl<F: Copy + Ord> Reassembly<F> {
    /// Returns the frame that this fragment completes.
    pub(super) fn add(&mut self, fragment: Fragment<F>, data: &[u8]) -> Option<Bytes> {
        let Fragment { flow, frame: number, offset, total } = fragment;
        self.is_active = true;
        if offset == 0 && self.partials.get(&flow).is_none_or(|partial| partial.number < number) {
            self.remove(flow);
            if total > FRAME_BYTES_MAX || self.bytes + total > BYTES_MAX {
                return None;
            }
            self.bytes += total + OVERHEAD_BYTES;
            self.partials.insert(flow, Partial { number, total, data: Vec::with_capacity(total) });
        }
        let partial = self.partials.get_mut(&flow)?;
        if (partial.number, partial.data.len()) != (number, offset) || offset + data.len() > partial.total {
            return None;
        }
        partial.data.extend_from_slice(data);
        if partial.data.len() == partial.total { self.remove(flow) } else { None }
    }

    fn remove(&mut self, flow: F) -> Option<Bytes> {
        let partial = self.partials.remove(&flow)?;
        self.bytes -= partial.total + OVERHEAD_BYTES;
        Some(partial.data.into())
    }

    /// The sender has nothing queued. The second such report without a fragment in between shows that the
    /// unfinished frames will never be completed.
    pub(super) fn sender_is_idle(&mut self) {
        if !std::mem::take(&mut self.is_active) {
            *self = Self::default();
        }
    }
}
