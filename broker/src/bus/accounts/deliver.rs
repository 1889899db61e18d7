//! Delivery across accounts through imports.
//!
//! A request is republished in the exporting account with a generated reply subject, which maps the response
//! back. Both use a [`Dispatch`] that shares buffers and counters with the original one.

use std::sync::Arc;

use api::event::ClientInfo;
use routing::deliver::{self, Deliver};
use routing::imports::{Import as RoutingImport, Shadow};
use routing::random::Random;

use super::request_info;
use crate::base::clock;
use crate::bus::dispatch::Dispatch;
use crate::bus::{Account, Message, Sink, Subscription};

/// An import with the broker's sink type.
pub type Import = RoutingImport<Sink>;
/// A service of another account, as this server holds it.
type ServiceImport = routing::imports::ServiceImport<Sink>;

/// Maximum length of an import chain. It bounds stack use.
const HOPS_MAX: usize = 16;
/// Replies of pull consumers have to stay as they are: they name the message that is acknowledged.
const ACK_PREFIX: &[u8] = b"$JS.ACK.";

/// A way from account to account that a message has gone, the last step first.
struct Hop<'a> {
    /// Identity of the export.
    export: u64,
    /// Whether the first import of the chain shares client details.
    share: bool,
    /// Client info passed to the previous service.
    info: Option<&'a ClientInfo>,
    previous: Option<&'a Self>,
}

impl Hop<'_> {
    /// Whether the chain already contains this export or has reached its maximum length.
    fn ends(via: Option<&Self>, export: u64) -> bool {
        let mut hops = 0;
        let mut next = via;
        while let Some(hop) = next {
            hops += 1;
            if hop.export == export || hops >= HOPS_MAX {
                return true;
            }
            next = hop.previous;
        }
        false
    }
}

/// A message in an account that it came into from another one.
struct Imported<'d, 'a> {
    dispatch: Dispatch<'d>,
    hop: Hop<'a>,
}

impl Deliver<Sink> for Imported<'_, '_> {
    fn local(&mut self, subscription: &Arc<Subscription>) -> bool {
        match &subscription.sink {
            Sink::Import(import) => match &**import {
                Import::Service(service) => request(&mut self.dispatch, service, Some(&self.hop)),
                Import::Responses => answer(&mut self.dispatch, Some(&self.hop)),
                // Imported requests and responses are not forwarded to stream imports.
                Import::Shadow(_) => false,
            },
            Sink::Handler(handler) => self.dispatch.offer(&**handler, true),
            _ => self.dispatch.local(subscription),
        }
    }

    fn route(&mut self, route: &Sink, queues: &[&[u8]]) -> bool {
        self.dispatch.route(route, queues)
    }
}

/// Delivers a message through an import.
#[cold]
pub(in crate::bus) fn import(dispatch: &mut Dispatch<'_>, import: &Import) -> bool {
    match import {
        Import::Service(service) => request(dispatch, service, None),
        Import::Responses => answer(dispatch, None),
        Import::Shadow(shadow) => follow(dispatch, shadow),
    }
}

/// Forwards a request to the exporting account. False if it has no receiver there.
fn request(dispatch: &mut Dispatch<'_>, service: &ServiceImport, via: Option<&Hop<'_>>) -> bool {
    if Hop::ends(via, service.export) {
        return false;
    }
    let (Some(importer), Some(exporter)) = (service.importer(), service.exporter()) else { return false };
    let mut random = Random::new(rand::random());
    let message = dispatch.message;
    let Some(subject) = service.target(&exporter, dispatch.routed_by, &mut random) else { return false };
    let (_, plan) = exporter.interest.plan(&subject);
    if plan.is_empty() {
        return false;
    }
    let opened = message.reply.filter(|reply| !reply.starts_with(ACK_PREFIX)).map(|reply| {
        let from = (Arc::downgrade(&importer), reply);
        exporter.responses.open(&exporter, service, from, clock::now())
    });
    let share = via.map_or(service.share, |hop| hop.share);
    let asks = request_info::Request {
        importer: importer.name(),
        reply: message.reply,
        shared_first: share,
        shared_here: service.share,
        for_system: exporter.is_system(),
    };
    let requester =
        dispatch.origin.client().map(|client| request_info::Requester { client, bus: dispatch.bus });
    let info = request_info::describe(requester, via.and_then(|hop| hop.info), &asks);
    let (payload, header_len) = request_info::set(&message, &info);
    let forwarded =
        Message { reply: opened.as_deref().or(message.reply), header_len, payload: &payload, ..message };
    let hop = Hop { export: service.export, share, info: Some(&info), previous: via };
    let mut imported = Imported { dispatch: within(dispatch, &exporter, &subject, forwarded), hop };
    let receivers = deliver::from_client(&plan, &mut random, &mut imported);
    if receivers == 0
        && let Some(reply) = &opened
    {
        exporter.responses.forget(reply);
    }
    receivers > 0
}

/// Forwards a response to the requesting account, including its subscribers on other servers.
fn answer(dispatch: &mut Dispatch<'_>, via: Option<&Hop<'_>>) -> bool {
    let (message, asked, now) = (dispatch.message, dispatch.routed_by, clock::now());
    let is_last = message.payload.is_empty();
    let Some(answer) = dispatch.account.responses.take(asked, is_last, now) else { return false };
    let Some(requestor) = answer.requestor.upgrade() else { return false };
    let (_, plan) = requestor.interest.plan(&answer.reply);
    if plan.is_empty() {
        dispatch.account.responses.forget(asked);
        return false;
    }
    let opened = message.reply.filter(|reply| !reply.starts_with(ACK_PREFIX)).and_then(|reply| {
        requestor.responses.open_again(&requestor, (&dispatch.account.responses, &answer), reply, now)
    });
    let forwarded = Message { reply: opened.as_deref().or(message.reply), ..message };
    let hop = Hop { export: answer.export, share: false, info: None, previous: via };
    let mut imported = Imported { dispatch: within(dispatch, &requestor, &answer.reply, forwarded), hop };
    let receivers = deliver::from_client(&plan, &mut Random::new(rand::random()), &mut imported);
    if receivers == 0 {
        dispatch.account.responses.forget(asked);
        if let Some(reply) = &opened {
            requestor.responses.forget(reply);
        }
    }
    receivers > 0
}

/// Delivers a stream import's message to the importing subscription, under its local subject.
fn follow(dispatch: &mut Dispatch<'_>, shadow: &Shadow<Sink>) -> bool {
    let Some(importer) = shadow.importer() else { return false };
    let original = shadow.original();
    let message = dispatch.message;
    let Some(mapped) = shadow.local_subject(dispatch.routed_by, &original) else { return false };
    within(dispatch, &importer, &mapped, message).local(&original)
}

/// Creates the dispatch for another account, routed by `to`.
fn within<'b>(
    dispatch: &'b mut Dispatch<'_>,
    account: &'b Account,
    to: &'b [u8],
    message: Message<'b>,
) -> Dispatch<'b> {
    // A stored message is shown under the subject it was stored with, whatever way it takes.
    let is_stored = dispatch.routed_by != dispatch.message.subject;
    let subject = if is_stored { dispatch.message.subject } else { to };
    Dispatch {
        message: Message { subject, ..message },
        routed_by: to,
        account,
        origin: dispatch.origin,
        bus: dispatch.bus,
        skip: dispatch.skip,
        drop_for_slow: dispatch.drop_for_slow,
        dirty: dispatch.dirty,
        tally: dispatch.tally,
        finished: dispatch.finished,
        stall: dispatch.stall,
    }
}
