//! Delivery across accounts through imports.
//!
//! A request is republished in the exporting account with a generated reply subject, which maps the response
//! back. Both use a [`Dispatch`] that shares buffers and counters with the original one. Latency is measured here,
//! and a message trace continues only where the receiving account allows it.

use std::sync::Arc;
use std::time::Duration;

use api::event::ClientInfo;
use codec::header;
use protocol::peer::server_reply;
use routing::deliver::{self, Deliver, Plan, Source};
use routing::imports::{Response, Shadow};
use routing::random::Random;
use routing::trace::DESTINATION;

use super::api_guard::needs_guard;
use super::{Dispatch, mqtt_copy, traced};
use crate::base::clock;
use crate::bus::latency::{self, Failure, Measurement};
use crate::bus::message_trace::{self, Trace};
use crate::bus::routed_replies::INTERNAL;
use crate::bus::{
    Account, Confined, Import, Link, Message, Origin, Sink, Subscription, mqtt_marks, request_info,
    requester, rights, stamp,
};

/// A service of another account, as this server holds it.
type ServiceImport = routing::imports::ServiceImport<Sink>;

/// Maximum length of an import chain. It bounds stack use.
pub(in crate::bus) const HOPS_MAX: usize = 16;
/// Replies of pull consumers have to stay as they are: they name the message that is acknowledged.
const ACK_PREFIX: &[u8] = b"$JS.ACK.";
/// Time for which peers can return their traces from an exporting account.
const TRACE_THRESHOLD: Duration = Duration::from_secs(10);

/// The account and reply subject where a response ends, if `subject` stands for a request that this server imported.
#[inline]
pub(in crate::bus) fn requester_of(account: &Account, subject: &[u8]) -> Option<(Arc<Account>, Box<[u8]>)> {
    let previous = |account: &Account, subject: &[u8]| {
        let answer = subject.starts_with(b"_R_.").then(|| account.responses.peek(subject))??;
        Some((answer.requestor.upgrade()?, answer.reply))
    };
    let chain =
        std::iter::successors(previous(account, subject), |(account, reply)| previous(account, reply));
    chain.take(HOPS_MAX).last()
}

/// A dead letter has an ack subject as its reply too, but its confirmation has to return to the importing account.
fn is_dead_letter(message: &Message<'_>, routed_by: &[u8]) -> bool {
    routed_by == message.subject && header::find(message.headers(), b"Nats-Dead-Letter-Reason").is_some()
}

/// A way from account to account that a message has gone, the last step first.
struct Hop<'a> {
    /// Identity of the export.
    export: u64,
    /// Whether the first import of the chain shares client details.
    share: bool,
    /// Whether all its imports do.
    all_share: bool,
    /// Client info passed to the previous service.
    info: Option<&'a ClientInfo>,
    /// The reply subject of the client that `info` describes.
    reply: Option<&'a [u8]>,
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

/// The delivery of a message that has crossed a service import, or is traced, or both.
pub(in crate::bus) struct Crossing<'c, 'd> {
    dispatch: &'c mut Dispatch<'d>,
    via: Option<&'c Hop<'c>>,
    trace: Option<&'c mut Trace>,
}

impl<'c, 'd> Crossing<'c, 'd> {
    /// The delivery in the account where the message arrived.
    pub(in crate::bus) fn first(dispatch: &'c mut Dispatch<'d>, trace: Option<&'c mut Trace>) -> Self {
        Self { dispatch, via: None, trace }
    }

    /// `pattern` is the subject of the import's subscription in this account.
    fn import(&mut self, import: &Import, pattern: &[u8]) -> bool {
        match import {
            Import::Service(service) => self.request(service),
            Import::Responses => self.answer(),
            Import::Shadow(shadow) => self.may_follow(import) && self.follow(shadow, pattern),
        }
    }

    /// Whether the message may cross a stream import. After a service import, only an MQTT message without a reply
    /// subject may. It must not reach a third import, through which it could circulate.
    fn may_follow(&self, import: &Import) -> bool {
        let message = &self.dispatch.message;
        self.via.is_none_or(|hop| {
            hop.info.is_some()
                && message.reply.is_none()
                && mqtt_marks::has_mqtt_header(message)
                && matches!(import, Import::Shadow(shadow) if !matches!(shadow.original().sink, Sink::Import(_)))
        })
    }

    fn is_trace_only(&self) -> bool {
        self.trace.as_ref().is_some_and(|trace| trace.is_only())
    }

    /// Forwards a request to the exporting account. False if it has no receiver there.
    fn request(&mut self, service: &ServiceImport) -> bool {
        if Hop::ends(self.via, service.export) {
            return false;
        }
        let (Some(importer), Some(exporter)) = (service.importer(), service.exporter()) else { return false };
        let mut random = Random::new(rand::random());
        let (message, routed_by) = (self.dispatch.message, self.dispatch.routed_by);
        let Some(subject) = service.target(&exporter, routed_by, &mut random) else { return false };
        // The API may be on a server that does not know the mark.
        if message.reply.is_some_and(server_reply::matches) && is_for_jetstream_api(&subject) {
            return false;
        }
        let verdict = needs_guard(&subject, &message)
            .then(|| self.dispatch.guard_dead_letters(&subject, Some(&exporter)));
        let Some(message) = verdict.as_ref().unwrap_or(&Confined::Unchanged).admit(message) else {
            return true;
        };
        let sender = self.sender(service, &importer);
        let shown = Message { subject: shown_subject(self.dispatch, &subject), ..message };
        let stamped = stamp::from_importer((&importer, &exporter), sender, &shown, &subject);
        let Some(message) = stamped.admit(message) else { return false };
        self.forward_request(service, (&importer, &exporter), (&subject, message), random)
    }

    fn all_share(&self, service: &ServiceImport) -> bool {
        service.share && self.via.is_none_or(|hop| hop.all_share)
    }

    fn sender<'s>(&'s self, service: &ServiceImport, importer: &'s Account) -> stamp::Sender<'s> {
        let is_shared = self.all_share(service);
        let first = self.via.and_then(|hop| hop.info).filter(|_| is_shared);
        let account = first.map_or_else(|| importer.name(), |info| &info.account);
        stamp::Sender { account, is_shared, origin: self.dispatch.origin }
    }

    /// The second half of [`Self::request`]. `subject` is the one in the exporting account.
    #[inline(always)]
    fn forward_request(
        &mut self,
        service: &ServiceImport,
        (importer, exporter): (&Arc<Account>, &Arc<Account>),
        (subject, message): (&[u8], Message<'_>),
        mut random: Random,
    ) -> bool {
        let (routed_by, bus) = (self.dispatch.routed_by, self.dispatch.bus);
        let is_from_server = message.reply.is_some_and(server_reply::matches);
        let first = self.via.is_none().then_some(self.dispatch.origin);
        let confined = rights::confine_request(bus, &message, (importer, exporter), first);
        let Some(message) = confined.admit(message) else { return false };
        if let Some(trace) = &mut self.trace {
            trace.record_service_import(exporter, routed_by, subject);
        }
        let marked = mqtt_copy::store(self.dispatch, exporter, subject, &message);
        let message = marked.as_ref().map_or(message, |(payload, header_len)| Message {
            header_len: *header_len,
            payload,
            ..message
        });
        let (_, plan) = exporter.interest.plan(subject);
        let measurement = self.sample(service, (importer, exporter), &mut random);
        if (plan.is_empty() && measurement.is_none()) || (self.is_trace_only() && !service.allow_trace) {
            return false;
        }
        let reply = message.reply.filter(|_| !self.is_trace_only());
        self.dispatch.remember_prefix(INTERNAL);
        let mut opened = reply
            .filter(|reply| !reply.starts_with(ACK_PREFIX) || is_dead_letter(&message, routed_by))
            .map(|reply| {
                exporter.responses.open(exporter, service, (Arc::downgrade(importer), reply), clock::now())
            });
        if let Some(opened) = opened.as_mut().filter(|_| is_from_server) {
            server_reply::mark(opened);
        }
        match (measurement, &mut opened) {
            (Some(measurement), Some(opened)) => latency::track(bus, opened, measurement),
            (Some(measurement), None) => self.dispatch.publish(&measurement.failed(bus, Failure::NoReply)),
            (None, _) => {}
        }
        let origin = self.dispatch.origin;
        let client_reply = self.via.and_then(|hop| hop.reply).or(message.reply);
        let (share, info) = self.describe(service, (importer, exporter), subject, client_reply);
        let (payload, header_len) = request_info::set(&message, &info);
        let forwarded =
            Message { reply: opened.as_deref().or(reply), header_len, payload: &payload, ..message };
        let hop = Hop {
            export: service.export,
            share,
            all_share: self.all_share(service),
            info: Some(&info),
            reply: client_reply,
            previous: self.via,
        };
        let mut there = within(self.dispatch, exporter, subject, forwarded);
        let is_delivered = match self.trace.as_deref_mut() {
            Some(trace) if service.allow_trace => {
                deliver_traced(&mut there, &plan, &hop, trace, (service, importer, exporter))
            }
            trace => deliver_untraced(&mut there, (&plan, request_source(origin)), &hop, trace.is_some()),
        };
        if !is_delivered && let Some(reply) = &opened {
            self.abandon(exporter, reply);
        }
        is_delivered
    }

    /// Closes the reply subject of a request that had no receiver, and ends its latency measurement.
    fn abandon(&mut self, exporter: &Account, reply: &[u8]) {
        let bus = self.dispatch.bus;
        exporter.responses.forget(reply);
        if latency::is_tracked(reply)
            && let Some(report) = bus.latency.requests.undelivered(bus, exporter, reply)
        {
            self.dispatch.publish(&report);
        }
    }

    /// Whether the first import of the chain shares client details, and the client info for the service.
    fn describe(
        &self,
        service: &ServiceImport,
        (importer, exporter): (&Account, &Account),
        subject: &[u8],
        reply: Option<&[u8]>,
    ) -> (bool, ClientInfo) {
        let share = self.via.map_or(service.share, |hop| hop.share);
        let asks = requester::Request {
            importer: importer.name(),
            subject,
            reply,
            shared_first: share,
            shared_here: service.share,
            for_system: exporter.is_system(),
        };
        let Dispatch { origin, bus, .. } = *self.dispatch;
        let is_local = matches!(origin, Origin::Client(_) | Origin::Leafnode(_));
        let requester = is_local.then_some(requester::Requester { origin, bus });
        (share, requester::describe(requester, self.via.and_then(|hop| hop.info), &asks))
    }

    /// Starts a latency measurement if the export asks for one of this request.
    fn sample(
        &self,
        service: &ServiceImport,
        (importer, exporter): (&Arc<Account>, &Arc<Account>),
        random: &mut Random,
    ) -> Option<Measurement> {
        let settings = service.latency.as_ref().filter(|_| !self.is_trace_only())?;
        let Dispatch { message, origin, bus, .. } = &*self.dispatch;
        let is_measurable = match message.reply {
            Some(reply) => service.response == Response::Single && !reply.starts_with(ACK_PREFIX),
            // A metric that reaches a measured service must not cause another metric.
            None => !matches!(origin, Origin::Internal),
        };
        let headers = settings.sampling.select(message.headers(), random).filter(|_| is_measurable)?;
        // A client of an earlier account in a chain has not agreed to this import's `share`.
        let is_shared = service.share && self.via.is_none_or(|hop| hop.share);
        let requester = if is_shared { requester::details(bus, *origin) } else { requester::brief(*origin) };
        let requester = requester
            .unwrap_or_else(|| ClientInfo { account: importer.name().to_owned(), ..ClientInfo::default() });
        Some(Measurement {
            exporter: Arc::clone(exporter),
            importer: Arc::clone(importer),
            reply: message.reply.unwrap_or_default().into(),
            settings: Arc::clone(settings),
            threshold: service.threshold,
            requester,
            headers,
            started: clock::now(),
        })
    }

    /// Forwards a response to the requesting account, including its subscribers on other servers. A trace ends here.
    fn answer(&mut self) -> bool {
        let Dispatch { message, routed_by: asked, account, origin, bus, .. } = *self.dispatch;
        let (is_only, now) = (self.is_trace_only(), clock::now());
        let answer = if is_only {
            account.responses.peek(asked)
        } else {
            account.responses.take(asked, message.payload.is_empty(), now)
        };
        let Some(answer) = answer else { return false };
        // The exporter may confirm a dead letter, but neither acknowledge the importer's message nor pull others.
        if answer.reply.starts_with(ACK_PREFIX) && message.payload.get(message.header_len) != Some(&b'{') {
            return false;
        }
        let Some(requestor) = answer.requestor.upgrade() else { return false };
        let shown = Message { subject: shown_subject(self.dispatch, &answer.reply), ..message };
        let stamped = stamp::from_exporter(bus, (account, &requestor), answer.share, &shown, &answer.reply);
        let Some(message) = stamped.admit(message) else { return false };
        let confined = rights::confine_response(bus, &message);
        let Some(message) = confined.admit(message) else { return false };
        if let Some(trace) = &mut self.trace {
            trace.record_service_import(&requestor, asked, &answer.reply);
        }
        if is_only {
            return false;
        }
        if latency::is_tracked(asked)
            && let Some(report) = bus.latency.requests.answered(bus, account, asked, origin)
        {
            self.dispatch.publish(&report);
        }
        let (_, plan) = requestor.interest.plan(&answer.reply);
        if plan.is_empty() && bus.replies.find(&requestor, INTERNAL, &answer.reply).is_none() {
            account.responses.forget(asked);
            return false;
        }
        let mut opened = message.reply.filter(|reply| !reply.starts_with(ACK_PREFIX)).and_then(|reply| {
            requestor.responses.open_again(&requestor, (&account.responses, &answer), reply, now)
        });
        // No permission was checked for the response's subject, unless the server chose it for flow control.
        if let Some(opened) = opened.as_mut().filter(|_| !server_reply::matches(&answer.reply)) {
            server_reply::mark(opened);
        }
        let forwarded = Message { reply: opened.as_deref().or(message.reply), ..message };
        let hop = Hop {
            export: answer.export,
            share: false,
            all_share: false,
            info: None,
            reply: None,
            previous: self.via,
        };
        let mut there = within(self.dispatch, &requestor, &answer.reply, forwarded);
        let is_delivered = there.send_as_response(INTERNAL)
            || deliver_untraced(&mut there, (&plan, Source::Local), &hop, self.trace.is_some());
        if !is_delivered {
            account.responses.forget(asked);
            if let Some(reply) = &opened {
                requestor.responses.forget(reply);
            }
        }
        is_delivered
    }

    /// Delivers a stream import's message to the importing subscription, under its local subject.
    fn follow(&mut self, shadow: &Shadow<Sink>, pattern: &[u8]) -> bool {
        let Some(importer) = shadow.importer() else { return false };
        let original = shadow.original();
        let message = self.dispatch.message;
        let Some(mapped) = shadow.local_subject(self.dispatch.routed_by, &original) else { return false };
        let stamped = self.stamp_imported(shadow, &importer, &mapped);
        let Some(message) = stamped.admit(message) else { return false };
        let marked = mqtt_copy::mark_unstored(shadow, &original.sink, &message, &mapped);
        let message = marked.as_ref().map_or(message, |(payload, header_len)| Message {
            header_len: *header_len,
            payload,
            ..message
        });
        let Dispatch { account, bus, .. } = *self.dispatch;
        let (message, confined) = match original.sink {
            Sink::Handler(_) => rights::confine_stream(bus, message, (&importer, account)),
            _ => (message, Confined::Unchanged),
        };
        let Some(message) = confined.admit(message) else { return false };
        let mut there = within(self.dispatch, &importer, &mapped, message);
        let Some(trace) = self.trace.as_deref_mut() else { return there.local(&original) };
        trace.record_stream_export(&importer, &mapped);
        if shadow.allows_trace() {
            return traced::local(&mut there, trace, (&original, pattern), false);
        }
        if trace.is_only() {
            return true;
        }
        if !matches!(original.sink, Sink::Handler(_)) {
            return there.local(&original);
        }
        let (payload, header_len) = message_trace::disable(&there.message);
        there.with_payload(&payload, header_len).local(&original)
    }

    #[inline]
    fn stamp_imported(&self, shadow: &Shadow<Sink>, importer: &Account, to: &[u8]) -> Confined {
        let Dispatch { message, account, bus, .. } = *self.dispatch;
        let shown = Message { subject: shown_subject(self.dispatch, to), ..message };
        stamp::from_exporter(bus, (account, importer), shadow.shares(), &shown, to)
    }

    /// Forwards a stream import's message to a leafnode of the importing account. A trace ends here, because its
    /// destination is in the exporting account.
    fn follow_to_leaf(&mut self, import: &Import, queues: &[&[u8]]) -> bool {
        let Some((link, subject)) = link_of(import, self.dispatch.routed_by) else { return false };
        let Some(leaf) = link.leafnode().filter(|_| self.may_follow(import)) else { return false };
        if let Some(trace) = &mut self.trace {
            trace.record_stream_export(&leaf.account, &subject);
        }
        let (Import::Shadow(shadow), message) = (import, self.dispatch.message) else { return false };
        let stamped = self.stamp_imported(shadow, &leaf.account, &subject);
        let Some(message) = stamped.admit(message) else { return false };
        let marked = mqtt_copy::mark_unstored(shadow, &shadow.original().sink, &message, &subject);
        let message = marked.as_ref().map_or(message, |(payload, header_len)| Message {
            header_len: *header_len,
            payload,
            ..message
        });
        let Dispatch { account, bus, .. } = *self.dispatch;
        let (message, confined) = rights::confine_stream(bus, message, (&leaf.account, account));
        let Some(message) = confined.admit(message) else { return false };
        self.is_trace_only()
            || within(self.dispatch, &leaf.account, &subject, message).forward_untraced(&link, queues)
    }
}

impl Deliver<Sink> for Crossing<'_, '_> {
    fn local(&mut self, subscription: &Arc<Subscription>) -> bool {
        let is_imported = self.via.is_some();
        match (&subscription.sink, self.trace.as_deref_mut()) {
            (Sink::Import(import), _) => self.import(import, &subscription.subject),
            (_, Some(trace)) => {
                traced::local(self.dispatch, trace, (subscription, &subscription.subject), is_imported)
            }
            (Sink::Handler(handler), None) => self.dispatch.offer(&**handler, is_imported),
            (_, None) => self.dispatch.local(subscription),
        }
    }

    fn route(&mut self, route: &Sink, queues: &[&[u8]]) -> bool {
        let link = match route {
            Sink::Link(link) => link,
            Sink::Import(import) => return self.follow_to_leaf(import, queues),
            Sink::Client(_) | Sink::Handler(_) => return false,
        };
        match self.trace.as_deref_mut() {
            Some(trace) => traced::route(self.dispatch, trace, link, queues),
            None => self.dispatch.forward_untraced(link, queues),
        }
    }

    fn accepts(&self, route: &Sink, queue: &[u8]) -> bool {
        let is_open = match route {
            Sink::Import(import) => self.may_follow(import),
            _ => true,
        };
        is_open && self.dispatch.accepts(route, queue)
    }

    fn is_silent(&self, route: &Sink) -> bool {
        self.dispatch.is_silent(route)
    }

    fn distance(&self, route: &Sink) -> Duration {
        self.dispatch.distance(route)
    }
}

/// The leafnode connection that a shadow subscription stands for, and the subject that a message has there.
pub(in crate::bus) fn link_of(import: &Import, subject: &[u8]) -> Option<(Arc<Link>, Vec<u8>)> {
    let Import::Shadow(shadow) = import else { return None };
    let original = shadow.original();
    let Sink::Link(link) = &original.sink else { return None };
    Some((Arc::clone(link), shadow.local_subject(subject, &original)?))
}

/// Forwards an untraced message through a stream import to a leafnode.
#[cold]
pub(in crate::bus) fn import_for_leaf(
    dispatch: &mut Dispatch<'_>,
    import: &Import,
    queues: &[&[u8]],
) -> bool {
    Crossing::first(dispatch, None).follow_to_leaf(import, queues)
}

/// Whether the subject is an API request in any domain, an ack or a flow control answer. A mirror's deliver subject
/// can start with `$JS.` too.
fn is_for_jetstream_api(subject: &[u8]) -> bool {
    let Some(rest) = subject.strip_prefix(b"$JS.") else { return false };
    let mut tokens = subject::tokens(rest);
    matches!(tokens.next(), Some(b"API" | b"ACK" | b"FC" | b"SNAPSHOT")) || tokens.next() == Some(b"API")
}

/// The source that a request has in the exporting account.
fn request_source(origin: Origin<'_>) -> Source<'_> {
    origin.leaf().map_or(Source::Local, |leaf| Source::ImportedLeaf(&leaf.origin))
}

/// Delivers an untraced message through an import.
#[cold]
pub(in crate::bus) fn import(dispatch: &mut Dispatch<'_>, import: &Import, pattern: &[u8]) -> bool {
    Crossing::first(dispatch, None).import(import, pattern)
}

/// Delivers a message on the far side of a service import, where its trace, if any, does not continue.
fn deliver_untraced(
    there: &mut Dispatch<'_>,
    (plan, source): (&Plan<Sink>, Source<'_>),
    hop: &Hop<'_>,
    was_traced: bool,
) -> bool {
    let disabled = was_traced.then(|| message_trace::disable(&there.message));
    let (payload, header_len) = match &disabled {
        Some((payload, header_len)) => (&payload[..], *header_len),
        None => (there.message.payload, there.message.header_len),
    };
    let dispatch = &mut there.with_payload(payload, header_len);
    let mut crossing = Crossing { dispatch, via: Some(hop), trace: None };
    deliver::from(source, plan, |_| true, &mut Random::new(rand::random()), &mut crossing) > 0
}

/// Delivers a traced request in the exporting account. The destination becomes a response subject there, through
/// which peers return their traces to the importing account.
fn deliver_traced(
    there: &mut Dispatch<'_>,
    plan: &Plan<Sink>,
    hop: &Hop<'_>,
    trace: &mut Trace,
    (service, importer, exporter): (&ServiceImport, &Arc<Account>, &Arc<Account>),
) -> bool {
    let from = (Arc::downgrade(importer), &trace.return_subject[..]);
    let many = (Response::Many, TRACE_THRESHOLD);
    let subject = exporter.responses.open_with(exporter, service, from, many, clock::now());
    let (payload, header_len) =
        header::trace::set(there.message.payload, there.message.header_len, DESTINATION, &subject);
    let (outer_subject, hops) = (std::mem::replace(&mut trace.return_subject, subject), trace.hops());
    let source = request_source(there.origin);
    let dispatch = &mut there.with_payload(&payload, header_len);
    let mut crossing = Crossing { dispatch, via: Some(hop), trace: Some(&mut *trace) };
    let receivers = deliver::from(source, plan, |_| true, &mut Random::new(rand::random()), &mut crossing);
    let subject = std::mem::replace(&mut trace.return_subject, outer_subject);
    if trace.hops() == hops {
        exporter.responses.forget(&subject);
    }
    receivers > 0
}

/// The subject that a message shows in another account. A stored one keeps its own, whatever way it takes.
#[inline]
fn shown_subject<'a, 'd: 'a>(dispatch: &Dispatch<'d>, to: &'a [u8]) -> &'a [u8] {
    if dispatch.routed_by == dispatch.message.subject { to } else { dispatch.message.subject }
}

/// Creates the dispatch for another account, routed by `to`.
fn within<'b>(
    dispatch: &'b mut Dispatch<'_>,
    account: &'b Account,
    to: &'b [u8],
    message: Message<'b>,
) -> Dispatch<'b> {
    Dispatch {
        message: Message { subject: shown_subject(dispatch, to), ..message },
        routed_by: to,
        subject_prefix: None,
        reply_prefix: None,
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
