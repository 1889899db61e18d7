//! Selects the requests to an exported service whose latency is measured.

use std::collections::BTreeMap;

use codec::header::trace::fields;

use super::request::{TRACEPARENT, has_lowest_bit, is_sampled};
use crate::random::Random;

/// Bytes of names and values that are copied from a request into its metric.
const HEADER_BYTES_MAX: usize = 2048;

const UBER_ID: &[u8] = b"uber-trace-id";
const UBER_BAGGAGE_PREFIX: &[u8] = b"uberctx-";
const B3: &[u8] = b"b3";
const B3_SAMPLED: &[u8] = b"x-b3-sampled";
const B3_ID: &[u8] = b"x-b3-traceid";
const B3_FIELDS: &[&[u8]] = &[B3_SAMPLED, B3_ID, b"x-b3-spanid", b"x-b3-parentspanid"];

/// The tracing headers that selected a request, by canonical name.
pub type SampledHeaders = BTreeMap<String, Vec<String>>;

/// How requests are selected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sampling {
    /// This percentage of requests, plus any that tracing headers mark as sampled.
    Percent(u8),
    /// Requests that their Jaeger, Zipkin or W3C headers mark as sampled.
    Headers,
}

/// Latency tracking of a service export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Latency {
    /// How requests are selected.
    pub sampling: Sampling,
    /// The subject in the exporting account that receives the metrics.
    pub results: Box<[u8]>,
}

impl Sampling {
    /// Returns `None` if the request with this header block is not measured.
    pub fn select(self, block: &[u8], random: &mut Random) -> Option<SampledHeaders> {
        match self {
            Self::Percent(percent) if random.below(100) < u32::from(percent) => Some(SampledHeaders::new()),
            _ => select_by_headers(block),
        }
    }
}

/// The first format that is present decides.
fn select_by_headers(block: &[u8]) -> Option<SampledHeaders> {
    let first = |name: &[u8]| {
        fields(block).find(|field| field.name.eq_ignore_ascii_case(name)).map(|field| field.value)
    };
    if let Some(id) = first(UBER_ID) {
        let mut parts = id.split(|byte| *byte == b':').skip(3);
        let is_sampled = parts.next().is_some_and(|flags| flags.len() <= 2 && has_lowest_bit(flags));
        return (is_sampled && parts.next().is_none())
            .then(|| copy(block, |name| name == UBER_ID || name.starts_with(UBER_BAGGAGE_PREFIX)));
    }
    match first(B3_SAMPLED) {
        Some(b"0") => return None,
        sampled if sampled == Some(b"1") || first(B3_ID).is_some() => {
            return Some(copy(block, |name| B3_FIELDS.contains(&name)));
        }
        _ => {}
    }
    if let Some(b3) = first(B3) {
        let is_denied = b3 == b"0" || b3.split(|byte| *byte == b'-').nth(2) == Some(b"0");
        return (!is_denied).then(|| copy(block, |name| name == B3));
    }
    is_sampled(first(TRACEPARENT)?).then(|| copy(block, |name| name == TRACEPARENT || name == b"tracestate"))
}

/// Copies the fields whose lowercase name is wanted, as far as they fit.
fn copy(block: &[u8], is_wanted: impl Fn(&[u8]) -> bool) -> SampledHeaders {
    let mut headers = SampledHeaders::new();
    let mut room = HEADER_BYTES_MAX;
    for field in fields(block) {
        let Some(left) = room.checked_sub(field.name.len() + field.value.len()) else { continue };
        let name = field.name.to_ascii_lowercase();
        if is_wanted(&name) {
            room = left;
            headers
                .entry(canonical(name))
                .or_default()
                .push(String::from_utf8_lossy(field.value).into_owned());
        }
    }
    headers
}

/// Capitalizes each word of a lowercase name, as in `X-B3-Traceid`.
fn canonical(mut name: Vec<u8>) -> String {
    for first in name.split_mut(|byte| *byte == b'-').filter_map(<[u8]>::first_mut) {
        first.make_ascii_uppercase();
    }
    String::from_utf8_lossy(&name).into_owned()
}
