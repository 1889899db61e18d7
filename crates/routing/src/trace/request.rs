//! The headers with which a message requests a trace.

use codec::header::trace::fields;

/// Header with the subject that receives the trace.
pub const DESTINATION: &[u8] = b"Nats-Trace-Dest";
/// Value of [`DESTINATION`] that stops later servers from tracing. It is not a valid subject.
pub const DISABLED: &[u8] = b"trace disabled";
/// Header with the position of a routed copy in the trace, such as `2` or `2.1`.
pub const HOP: &[u8] = b"Nats-Trace-Hop";
/// W3C Trace Context header, matched in any case.
pub(super) const TRACEPARENT: &[u8] = b"traceparent";
const ONLY: &[u8] = b"Nats-Trace-Only";
const ORIGIN_ACCOUNT: &[u8] = b"Nats-Trace-Origin-Account";
const ACCEPT_ENCODING: &[u8] = b"Accept-Encoding";

/// The compression that the sender accepts for a trace or a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// Only unknown ones.
    Identity,
    /// gzip.
    Gzip,
    /// Framed Snappy, which S2 readers accept too.
    Snappy,
}

impl Encoding {
    /// Reads the `Accept-Encoding` of a header block.
    pub fn accepted(block: &[u8]) -> Option<Self> {
        fields(block).find(|field| field.name == ACCEPT_ENCODING).map(|field| encoding(field.value))
    }
}

/// A message's request for a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request<'a> {
    /// The unvalidated `Nats-Trace-Dest`. `None` if `traceparent` made the request.
    pub destination: Option<&'a [u8]>,
    /// Whether the message must not be delivered.
    pub is_only: bool,
    /// `Nats-Trace-Hop`.
    pub hop: Option<&'a [u8]>,
    /// `Accept-Encoding`.
    pub encoding: Option<Encoding>,
    /// Whether it has `Nats-Trace-Origin-Account`, with which older peers would publish in that account.
    pub names_account: bool,
}

impl<'a> Request<'a> {
    /// Returns `None` if the header block requests no trace or has tracing disabled.
    pub fn parse(block: &'a [u8]) -> Option<Self> {
        let first = |name: &[u8]| fields(block).find(|field| field.name == name).map(|field| field.value);
        let destination = first(DESTINATION);
        let is_requested = match destination {
            Some(destination) => destination != DISABLED,
            None => fields(block)
                .any(|field| field.name.eq_ignore_ascii_case(TRACEPARENT) && is_sampled(field.value)),
        };
        let is_true =
            |value: &[u8]| [&b"1"[..], b"true", b"on"].iter().any(|on| value.eq_ignore_ascii_case(on));
        is_requested.then(|| Self {
            destination,
            is_only: destination.is_some() && first(ONLY).is_some_and(is_true),
            hop: first(HOP),
            encoding: Encoding::accepted(block),
            names_account: first(ORIGIN_ACCOUNT).is_some(),
        })
    }
}

/// A quick test for the publish path. If it is false, the block has neither `Nats-Trace-Dest` nor
/// `Nats-Trace-Origin-Account` and, unless `ignore_traceparent` is set, no `traceparent`.
#[inline]
pub fn may_request(block: &[u8], ignore_traceparent: bool) -> bool {
    memchr::memchr_iter(b'\n', block).any(|end| {
        let line = &block[end + 1..];
        line.starts_with(DESTINATION)
            || line.starts_with(ORIGIN_ACCOUNT)
            || (!ignore_traceparent
                && line.get(..TRACEPARENT.len()).is_some_and(|name| name.eq_ignore_ascii_case(TRACEPARENT)))
    })
}

/// Whether a `traceparent` value has the sampled flag.
pub(super) fn is_sampled(traceparent: &[u8]) -> bool {
    let mut parts = traceparent.split(|byte| *byte == b'-').skip(3);
    parts.next().is_some_and(|flags| flags.len() == 2 && has_lowest_bit(flags)) && parts.next().is_none()
}

/// Whether the text is an odd hexadecimal number.
pub(super) fn has_lowest_bit(hex: &[u8]) -> bool {
    hex.iter().all(u8::is_ascii_hexdigit) && hex.last().is_some_and(|digit| b"13579bdfBDF".contains(digit))
}

fn encoding(accepted: &[u8]) -> Encoding {
    let has = |name: &[u8]| accepted.windows(name.len()).any(|window| window.eq_ignore_ascii_case(name));
    if has(b"snappy") || has(b"s2") {
        Encoding::Snappy
    } else if has(b"gzip") {
        Encoding::Gzip
    } else {
        Encoding::Identity
    }
}
