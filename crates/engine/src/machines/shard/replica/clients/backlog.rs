//! The messages that a leader has received and cannot propose yet, and the requests that came after them.

use std::collections::VecDeque;

use crate::base::mailbox::Weighted;
use crate::machines::shard::admission::Admission;
use crate::runtime::input::ClientInput;

/// Every change also updates the shard's total.
#[derive(Default)]
pub(super) struct Backlog {
    inputs: VecDeque<ClientInput>,
    bytes: usize,
}

impl Backlog {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.inputs.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn has_room(&self, admission: &Admission) -> bool {
        admission.may_queue(self.inputs.len(), self.bytes)
    }

    pub(super) fn is_congested(&self, admission: &Admission) -> bool {
        admission.is_congested(self.bytes)
    }

    pub(super) fn front(&self) -> Option<&ClientInput> {
        self.inputs.front()
    }

    pub(super) fn push(&mut self, input: ClientInput, admission: &mut Admission) {
        self.bytes += size(&input);
        admission.backlog_bytes += size(&input);
        self.inputs.push_back(input);
    }

    pub(super) fn pop(&mut self, admission: &mut Admission) -> Option<ClientInput> {
        let input = self.inputs.pop_front()?;
        self.bytes -= size(&input);
        admission.backlog_bytes -= size(&input);
        if self.inputs.is_empty() {
            self.inputs = VecDeque::new();
        }
        Some(input)
    }
}

fn size(input: &ClientInput) -> usize {
    size_of::<ClientInput>() + input.size()
}
