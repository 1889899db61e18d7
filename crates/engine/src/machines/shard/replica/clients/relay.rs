//! The pulls and acks that reach a former leader before clients can reach its successor.

use bytes::Bytes;
use jetstream::consumer::AckTokens;

use crate::base::mailbox::Weighted;
use crate::base::message::{Ack, Inbound};
use crate::peer::frame::RelayFrame;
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

/// The frame and data that carry a pull or an ack.
pub(super) fn encode(input: ClientInput) -> Option<(RelayFrame, Vec<u8>)> {
    match input {
        ClientInput::Pull(Inbound { subject, reply: Some(reply), headers, payload }) => {
            let lengths = [subject.len(), reply.len(), headers.len()];
            Some((RelayFrame::Pull { lengths }, [subject, reply, headers, payload].concat()))
        }
        ClientInput::Ack(Ack { consumer, tokens, reply, body }) => {
            let timestamp = tokens.timestamp;
            let tokens = [tokens.deliveries, tokens.stream_sequence, tokens.consumer_sequence];
            let frame =
                RelayFrame::Ack { consumer, tokens, timestamp, reply_length: reply.as_ref().map(Bytes::len) };
            Some((frame, [reply.unwrap_or_default(), body].concat()))
        }
        _ => None,
    }
}

/// Returns `None` if the data is too short.
pub(super) fn decode(frame: RelayFrame, mut data: Bytes) -> Option<ClientInput> {
    let mut take = |length| (length <= data.len()).then(|| data.split_to(length));
    match frame {
        RelayFrame::Pull { lengths } => {
            let [subject, reply, headers] = lengths.map(take);
            Some(ClientInput::Pull(Inbound {
                subject: subject?,
                reply: Some(reply?),
                headers: headers?,
                payload: data,
            }))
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
