//! Message tracing: each server that handles a traced message publishes one document about its path.
//!
//! The first server checks that the sender may publish to the destination, and peers rely on that. A message that
//! leaves this server with an active trace header must therefore have passed [`start`]; see [`disable`].

pub(super) mod document;
mod report;
pub(super) mod trace;

use std::sync::Arc;

use codec::header;
use config::options::MessageTrace;
pub use report::Traces;
use routing::trace::{self as settings, DESTINATION, DISABLED, Request};
pub use trace::Trace;

pub use super::sink::handler::{Accepted, StreamCheck, StreamVerdict};
use super::{Account, Bus, Message, Origin};

/// Longest `Nats-Trace-Hop` that is accepted from a peer.
const HOP_BYTES_MAX: usize = 256;
/// Part of `max_control_line` that a destination must leave for the rest of a protocol line.
const LINE_RESERVE_BYTES: usize = 256;

/// How to continue with a message that may request a trace.
#[derive(Debug)]
pub enum Start {
    /// Deliver it unchanged.
    Untraced,
    /// Deliver it with tracing disabled, so that no peer traces it.
    Disabled,
    /// Drop it: it is trace-only, and cannot be traced.
    Dropped,
    /// Trace it, if the sender may publish to [`Trace::destination`].
    Traced(Box<Trace>),
}

/// Converts an account's `msg_trace` setting.
pub fn lower(options: &MessageTrace) -> settings::Destination {
    settings::Destination { subject: options.destination.as_bytes().into(), percent: options.sampling }
}

/// A quick test of a header block for the publish path. [`start`] decides.
#[inline]
pub fn may_request(account: &Account, headers: &[u8]) -> bool {
    settings::may_request(headers, !account.trace.is_set())
}

/// Decides whether a message from a client or a peer is traced.
#[cold]
pub fn start(bus: &Bus, account: &Arc<Account>, origin: Origin<'_>, message: &Message<'_>) -> Start {
    let Some(mut request) = Request::parse(message.headers()) else { return Start::Untraced };
    let refused = if request.is_only { Start::Dropped } else { Start::Disabled };
    match origin {
        // Without a hop, or from an older peer, no server has checked the sender's permission.
        Origin::Route(link) | Origin::Gateway(link) => {
            if !link.agreement.traces || request.hop.is_none_or(|hop| hop.len() > HOP_BYTES_MAX) {
                return Start::Untraced;
            }
        }
        // The caller checks a leafnode's permission, as it does a client's.
        Origin::Leafnode(_) => request.hop = request.hop.filter(|hop| hop.len() <= HOP_BYTES_MAX),
        Origin::Client(_) | Origin::Internal => request.hop = None,
    }
    if request.names_account {
        tracing::error!(
            "Message in account {:?} is not traced: remove its Nats-Trace-Origin-Account header",
            account.name()
        );
        return refused;
    }
    let configured = account.trace.get();
    let destination = match (request.destination, &configured) {
        (Some(destination), _) => destination,
        (None, None) => return Start::Untraced,
        // Only the first server samples.
        (None, Some(own)) if request.hop.is_none() && rand::random_range(0..100) >= own.percent => {
            return Start::Disabled;
        }
        (None, Some(own)) => &own.subject,
    };
    let length_max = (bus.options().limits.max_control_line as usize).saturating_sub(LINE_RESERVE_BYTES);
    if destination.len() > length_max.max(128) || !subject::is_literal(destination) {
        let shown = String::from_utf8_lossy(&destination[..destination.len().min(128)]);
        tracing::debug!(
            "Message in account {:?} is not traced to {shown:?}: use a literal subject",
            account.name()
        );
        return refused;
    }
    Start::Traced(Box::new(Trace::new(bus, account, origin, message, (&request, destination))))
}

/// Copies a message's payload with tracing disabled. Returns the payload and its header length.
pub fn disable(message: &Message<'_>) -> (Vec<u8>, usize) {
    header::trace::set(message.payload, message.header_len, DESTINATION, DISABLED)
}

/// Whether a peer could trace a message with this header block.
#[inline]
pub(super) fn is_active(account: &Account, headers: &[u8]) -> bool {
    may_request(account, headers) && Request::parse(headers).is_some()
}
