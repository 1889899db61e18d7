//! Messages as they enter and leave the engine.

use bytes::Bytes;
use jetstream::consumer::AckTokens;

use super::reply::Reply;

/// A message borrowed from a connection's buffer.
#[derive(Debug, Clone, Copy)]
pub struct Message<'a> {
    /// The subject that it was routed by.
    pub to: &'a [u8],
    /// The subject that it shows. Differs from `to` for a consumer's deliveries.
    pub subject: &'a [u8],
    /// Reply subject.
    pub reply: Option<&'a [u8]>,
    /// Length of the header block at the start of `payload`.
    pub header_len: usize,
    /// Headers and body.
    pub payload: &'a [u8],
}

impl Message<'_> {
    /// The size of a copy.
    pub(crate) fn size(&self) -> usize {
        self.subject.len() + self.reply.map_or(0, <[u8]>::len) + self.payload.len()
    }

    /// The same message, showing the subject that it was routed by. Permissions were checked for that one.
    pub(crate) fn as_routed(&self) -> Self {
        Self { subject: self.to, ..*self }
    }
}

/// A message that the engine publishes.
#[derive(Debug, Clone, Copy)]
pub struct Outbound<'a> {
    /// The subject to route by.
    pub to: &'a [u8],
    /// The subject that receivers see.
    pub subject: &'a [u8],
    /// Reply subject.
    pub reply: Option<&'a [u8]>,
    /// Header block; empty for none.
    pub headers: &'a [u8],
    /// Body.
    pub payload: &'a [u8],
}

impl<'a> Outbound<'a> {
    /// A message without a reply subject.
    pub(crate) fn new(to: &'a [u8], headers: &'a [u8], payload: &'a [u8]) -> Self {
        Self { to, subject: to, reply: None, headers, payload }
    }
}

/// A body of this size gets an allocation of its own, which is freed as soon as it is proposed. Subject and reply
/// subject live until the commit.
const SEPARATE_BODY_BYTES: usize = 4 << 10;

/// A message copied into one allocation, or two if it is large.
#[derive(Debug, Default)]
pub(crate) struct Inbound {
    pub(crate) subject: Bytes,
    pub(crate) reply: Reply,
    pub(crate) headers: Bytes,
    pub(crate) payload: Bytes,
}

impl Inbound {
    pub(crate) fn copy(message: &Message<'_>) -> Self {
        let reply = message.reply.unwrap_or_default();
        let is_large = message.payload.len() - message.header_len >= SEPARATE_BODY_BYTES;
        let (joined, body) =
            message.payload.split_at(if is_large { message.header_len } else { message.payload.len() });
        let mut rest = Bytes::from([message.subject, reply, joined].concat());
        let subject = rest.split_to(message.subject.len());
        let reply = rest.split_to(reply.len());
        let headers = rest.split_to(message.header_len);
        let payload = if is_large { Bytes::copy_from_slice(body) } else { rest };
        Self { subject, reply: message.reply.map(|_| reply).into(), headers, payload }
    }

    /// A second request with the same reply subject, which needs an answer of its own.
    pub(crate) fn duplicate(&self) -> Self {
        let Self { subject, reply, headers, payload } = self;
        let reply = reply.subject().cloned().into();
        Self { subject: subject.clone(), reply, headers: headers.clone(), payload: payload.clone() }
    }

    pub(crate) fn size(&self) -> usize {
        self.subject.len()
            + self.reply.subject().map_or(0, Bytes::len)
            + self.headers.len()
            + self.payload.len()
    }
}

/// An acknowledgement whose subject is already parsed.
#[derive(Debug)]
pub(crate) struct Ack {
    /// The consumer's number within its stream.
    pub(crate) consumer: u64,
    pub(crate) tokens: AckTokens,
    pub(crate) reply: Reply,
    pub(crate) body: Bytes,
}

impl Ack {
    /// Copies reply subject and body. The common bodies need no allocation.
    pub(crate) fn copy(consumer: u64, tokens: AckTokens, message: &Message<'_>) -> Self {
        let body = match &message.payload[message.header_len..] {
            b"" => Bytes::new(),
            b"+ACK" => Bytes::from_static(b"+ACK"),
            body => Bytes::copy_from_slice(body),
        };
        Self { consumer, tokens, reply: message.reply.map(Bytes::copy_from_slice).into(), body }
    }

    /// The size of a copy.
    pub(crate) fn size_of(message: &Message<'_>) -> usize {
        size_of::<Self>() + message.reply.map_or(0, <[u8]>::len) + message.payload.len() - message.header_len
    }

    pub(crate) fn size(&self) -> usize {
        size_of::<Self>() + self.reply.subject().map_or(0, Bytes::len) + self.body.len()
    }
}
