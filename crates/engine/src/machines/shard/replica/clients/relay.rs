//! The pulls, acks and direct gets that reach a former leader before clients can reach its successor.

use std::sync::Arc;

use bytes::Bytes;
use jetstream::consumer::AckTokens;

use crate::base::mailbox::Weighted;
use crate::base::message::{Ack, Inbound};
use crate::directory::StreamEntry;
use crate::machines::shard::direct_get;
use crate::peer::frame::{HandoverFrame, RelayFrame, StreamFrame};
use crate::runtime::input::ClientInput;

/// Most memory for the input that waits for one new leader.
const BYTES_MAX: usize = 4 << 20;

/// Input that waits for the next leader.
#[derive(Default)]
pub(super) struct Relay {
    inputs: Vec<ClientInput>,
    bytes: usize,
}

impl Relay {
    /// Returns the input if there is no room for it.
    pub(super) fn hold(&mut self, input: ClientInput) -> Option<ClientInput> {
        if self.bytes >= BYTES_MAX {
            return Some(input);
        }
        self.bytes += size_of::<ClientInput>() + input.size();
        self.inputs.push(input);
        None
    }

    pub(super) fn take(&mut self) -> Vec<ClientInput> {
        std::mem::take(self).inputs
    }
}

/// The frame and data that carry such input.
pub(super) fn encode(input: ClientInput) -> Option<(StreamFrame, Vec<u8>)> {
    let relayed = |frame| StreamFrame::Handover(HandoverFrame::Relay(frame));
    match input {
        ClientInput::Pull(_, Inbound { subject, reply: Some(reply), headers, payload }) => {
            let lengths = [subject.len(), reply.len(), headers.len()];
            Some((relayed(RelayFrame::Pull { lengths }), [subject, reply, headers, payload].concat()))
        }
        ClientInput::Ack(Ack { consumer, tokens, reply, body }) => {
            let timestamp = tokens.timestamp;
            let tokens = [tokens.deliveries, tokens.stream_sequence, tokens.consumer_sequence];
            let frame =
                RelayFrame::Ack { consumer, tokens, timestamp, reply_length: reply.as_ref().map(Bytes::len) };
            Some((relayed(frame), [reply.unwrap_or_default(), body].concat()))
        }
        ClientInput::DirectGet(get) => direct_get::forwarded(&get),
        _ => None,
    }
}

/// Returns `None` if the data is too short.
pub(super) fn decode(stream: &Arc<StreamEntry>, frame: RelayFrame, mut data: Bytes) -> Option<ClientInput> {
    let mut take = |length| (length <= data.len()).then(|| data.split_to(length));
    match frame {
        RelayFrame::Pull { lengths } => {
            let [subject, reply, headers] = lengths.map(take);
            let pull = Inbound { subject: subject?, reply: Some(reply?), headers: headers?, payload: data };
            Some(ClientInput::Pull(Arc::clone(stream), pull))
        }
        RelayFrame::Ack {
            consumer,
            tokens: [deliveries, stream_sequence, consumer_sequence],
            timestamp,
            reply_length,
        } => {
            let reply = match reply_length {
                Some(length) => Some(take(length)?),
                None => None,
            };
            let tokens = AckTokens { deliveries, stream_sequence, consumer_sequence, timestamp };
            Some(ClientInput::Ack(Ack { consumer, tokens, reply, body: data }))
        }
    }
}
