//! A published message, as it arrives and as it is validated.

use bytes::Bytes;

use crate::headers::Known;

/// A message published to one of the stream's subjects.
#[derive(Debug, Clone)]
pub struct Publish {
    /// The subject that it was published to.
    pub subject: Bytes,
    /// The subject for the ack.
    pub reply: Option<Bytes>,
    /// The header block; empty for none.
    pub headers: Bytes,
    /// The body.
    pub payload: Bytes,
}

/// A message to validate.
#[derive(Debug, Clone, Copy)]
pub(super) struct PublishRequest<'a> {
    /// The subject under which it would be stored.
    pub(super) subject: &'a Bytes,
    pub(super) headers: &'a Bytes,
    pub(super) payload: &'a Bytes,
    /// The JetStream headers in `headers`.
    pub(super) known: &'a Known<'a>,
}

impl<'a> PublishRequest<'a> {
    /// `transformed` replaces the published subject.
    #[inline]
    pub(super) fn new(publish: &'a Publish, transformed: Option<&'a Bytes>, known: &'a Known<'a>) -> Self {
        let subject = transformed.unwrap_or(&publish.subject);
        Self { subject, headers: &publish.headers, payload: &publish.payload, known }
    }
}

/// Parses a header value or subject token that consists of digits only.
pub(super) fn parse_number(text: &[u8]) -> Option<u64> {
    if !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    str::from_utf8(text).ok()?.parse().ok()
}
