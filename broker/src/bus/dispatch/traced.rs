//! Delivers a traced message to one client, stream or peer, and records the outcome.

use std::sync::Arc;

use codec::header;
use routing::deliver::Deliver;
use routing::trace::HOP;

use super::Dispatch;
use crate::base::convert::text;
use crate::bus::message_trace::document::{CLIENT, Egress, Step, kind_of};
use crate::bus::message_trace::trace::{Trace, short};
use crate::bus::{Client, Delivery, Handler, Link, Message, Sink, Subscription, message_trace};

// Tools may match these texts, so they are the same as nats-server's.
const NO_ECHO: &str = "Not delivered because of no echo";
const DENIED: &str = "Not delivered because subscription denies this subject";
const NOT_PERMITTED: &str = "Not delivered because publish denied for this subject";
const CLOSED: &str = "Not delivered because client is closed";
const OVER_LIMIT: &str = "Not delivered because auto-unsubscribe exceeded";
const SLOW: &str = "Not delivered because fast producer not stalled and consumer is slow";
const UNSUPPORTED_ONLY: &str = "Not delivered because remote does not support message tracing";
const UNSUPPORTED: &str =
    "Message delivered but remote does not support message tracing so no trace event generated from there";

/// Delivers to a client or a handler. `pattern` is the subscription's subject in the account where it matched.
/// `imported` says whether the message crossed a service import.
pub(super) fn local(
    dispatch: &mut Dispatch<'_>,
    trace: &mut Trace,
    (subscription, pattern): (&Arc<Subscription>, &[u8]),
    imported: bool,
) -> bool {
    match &subscription.sink {
        Sink::Client(client) => {
            let error = to_client(dispatch, trace.is_only(), client, subscription).err();
            let is_foreign = dispatch.account.name() != trace.account.name();
            trace.record(Step::Egress(Egress {
                kind: CLIENT,
                cid: client.id,
                name: client.identity.lock().name.as_deref().map(short).unwrap_or_default(),
                account: if is_foreign { dispatch.account.name().to_owned() } else { String::new() },
                subscription: text(pattern),
                queue: text(subscription.queue.as_deref().unwrap_or_default()),
                error: error.unwrap_or_default().to_owned(),
                ..Egress::default()
            }));
            error.is_none()
        }
        Sink::Handler(handler) => to_handler(dispatch, trace, (&**handler, subscription), imported),
        Sink::Link(_) | Sink::Import(_) => false,
    }
}

fn to_client(
    dispatch: &mut Dispatch<'_>,
    is_only: bool,
    client: &Client,
    subscription: &Arc<Subscription>,
) -> Result<(), &'static str> {
    if dispatch.skip == Some(client.id) {
        Err(NO_ECHO)
    } else if dispatch.is_denied_to(subscription) {
        Err(DENIED)
    } else if client.out.is_closing() {
        Err(CLOSED)
    } else if is_only || dispatch.local(subscription) {
        Ok(())
    } else if subscription.max() > 0 && subscription.delivered() > subscription.max() {
        Err(OVER_LIMIT)
    } else if dispatch.drop_for_slow && !client.out.is_closing() {
        Err(SLOW)
    } else {
        Err(CLOSED)
    }
}

/// Only streams appear in a trace. No handler acts on a trace-only message.
fn to_handler(
    dispatch: &mut Dispatch<'_>,
    trace: &mut Trace,
    (handler, subscription): (&dyn Handler, &Arc<Subscription>),
    imported: bool,
) -> bool {
    // A stored message must not be traced again when a consumer delivers it.
    let (payload, header_len) = message_trace::disable(&dispatch.message);
    let message = Message { header_len, payload: &payload, ..dispatch.message };
    let delivery = Delivery { message, routed_by: dispatch.routed_by, origin: dispatch.origin, imported };
    if let Some(check) = handler.check(&delivery) {
        trace.record_stream(check);
    }
    if trace.is_only() {
        return true;
    }
    let mut dispatch = dispatch.with_payload(&payload, header_len);
    if imported { dispatch.offer(handler, true) } else { dispatch.local(subscription) }
}

/// Forwards to a peer, which traces its part. A trace-only message is forwarded too.
pub(super) fn route(
    dispatch: &mut Dispatch<'_>,
    trace: &mut Trace,
    link: &Arc<Link>,
    queues: &[&[u8]],
) -> bool {
    let message = dispatch.message;
    let is_denied = queues.is_empty() && !link.may_send(dispatch.routed_by, None);
    let (is_sent, hop, error) = if is_denied {
        (false, String::new(), NOT_PERMITTED)
    } else if link.agreement.traces {
        let hop = trace.next_hop();
        let (payload, header_len) =
            header::trace::set(message.payload, message.header_len, HOP, hop.as_bytes());
        if dispatch.with_payload(&payload, header_len).forward(link, queues) {
            trace.document.hops += 1;
            (true, hop, "")
        } else {
            (false, String::new(), CLOSED)
        }
    } else if trace.is_only() {
        (false, String::new(), UNSUPPORTED_ONLY)
    } else {
        // The peer's streams would store the header as it is.
        let (payload, header_len) = message_trace::disable(&message);
        let is_sent = dispatch.with_payload(&payload, header_len).forward(link, queues);
        (is_sent, String::new(), if is_sent { UNSUPPORTED } else { CLOSED })
    };
    let (name, error) = (short(&link.agreement.peer_name), error.to_owned());
    let foreign =
        link.leafnode().map(|leaf| leaf.account.name()).filter(|name| *name != trace.account.name());
    trace.record(Step::Egress(Egress {
        kind: kind_of(link),
        cid: link.id,
        name,
        account: foreign.unwrap_or_default().to_owned(),
        hop,
        error,
        ..Egress::default()
    }));
    is_sent
}
