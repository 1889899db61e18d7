//! The outputs of a node that have not been polled yet, and the batches being filled for other servers.

use std::collections::{BTreeMap, VecDeque};

use bytes::BytesMut;

use crate::message::Message;
use crate::output::Output;
use crate::types::NodeId;

#[derive(Debug)]
pub(crate) struct Outbox {
    pub(crate) outputs: VecDeque<Output>,
    /// The last ticket issued.
    pub(crate) ticket: u64,
    batches: BTreeMap<NodeId, BytesMut>,
    batch_bytes_max: usize,
}

impl Outbox {
    pub(crate) fn new(batch_bytes_max: usize) -> Self {
        Self { outputs: VecDeque::new(), ticket: 0, batches: BTreeMap::new(), batch_bytes_max }
    }

    /// Adds messages to their receivers' batches. A full batch becomes an output at once.
    pub(crate) fn send(&mut self, messages: &[Message]) {
        for message in messages {
            let node = message.to.node();
            let batch = self.batches.entry(node).or_default();
            message.encode(batch);
            if batch.len() >= self.batch_bytes_max {
                self.outputs.push_back(Output::Send { node, bytes: std::mem::take(batch).freeze() });
            }
        }
    }

    /// Turns all open batches into outputs.
    pub(crate) fn flush(&mut self) {
        while let Some((node, batch)) = self.batches.pop_first() {
            if !batch.is_empty() {
                self.outputs.push_back(Output::Send { node, bytes: batch.freeze() });
            }
        }
    }
}
