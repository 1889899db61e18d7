//! The frames for the pulls, acks and direct gets that reach a former leader before clients can reach its successor.

use bytes::Bytes;
use jetstream::consumer::AckTokens;

use crate::base::message::{Ack, Inbound};
use crate::base::reply::Reply;
use crate::machines::shard::client::direct_get;
use crate::peer::frame::{HandoverFrame, RelayFrame, StreamFrame};
use crate::runtime::input::ClientInput;

/// The frame and data that carry such input, and its reply subject. `None` for input that is not relayed.
pub(super) fn encode(input: &mut ClientInput) -> Option<(StreamFrame, Vec<u8>, &mut Reply)> {
    let relayed = |frame| StreamFrame::Handover(HandoverFrame::Relay(frame));
    match input {
        ClientInput::Pull(Inbound { subject, reply, headers, payload }) => {
            let inbox = reply.subject()?;
            let lengths = [subject.len(), inbox.len(), headers.len()];
            let data = [&subject[..], inbox, headers, payload].concat();
            Some((relayed(RelayFrame::Pull { lengths }), data, reply))
        }
        ClientInput::Ack(Ack { consumer, tokens, reply, body }) => {
            let (consumer, timestamp, inbox) = (*consumer, tokens.timestamp, reply.subject());
            let tokens = [tokens.deliveries, tokens.stream_sequence, tokens.consumer_sequence];
            let frame = RelayFrame::Ack { consumer, tokens, timestamp, reply_length: inbox.map(Bytes::len) };
            let data = [inbox.map_or(&[][..], |inbox| inbox), body].concat();
            Some((relayed(frame), data, reply))
        }
        ClientInput::DirectGet(get) => {
            direct_get::forwarded(get).map(|(frame, data)| (frame, data, &mut get.reply))
        }
        ClientInput::Publish(_)
        | ClientInput::EarlyAck(_)
        | ClientInput::Probe(_)
        | ClientInput::Refuse(_)
        | ClientInput::FlowControl(_)
        | ClientInput::Sourced(..)
        | ClientInput::Interest(_)
        | ClientInput::Request(..)
        | ClientInput::Glance(..)
        | ClientInput::StepDown(..)
        | ClientInput::Reconfigure => None,
    }
}

/// Returns `None` if the data is too short.
pub(super) fn decode(frame: RelayFrame, mut data: Bytes) -> Option<ClientInput> {
    let mut take = |length| (length <= data.len()).then(|| data.split_to(length));
    match frame {
        RelayFrame::Pull { lengths } => {
            let [subject, reply, headers] = lengths.map(take);
            let (subject, reply, headers) = (subject?, reply?, headers?);
            Some(ClientInput::Pull(Inbound { subject, reply: Some(reply).into(), headers, payload: data }))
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
            Some(ClientInput::Ack(Ack { consumer, tokens, reply: reply.into(), body: data }))
        }
    }
}
