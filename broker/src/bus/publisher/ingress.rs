//! Messages that arrive on routes, leafnode connections and gateways.

use std::sync::Arc;

use protocol::peer::{self, ack_reply, server_reply};
use routing::account::Mapped;
use routing::deliver::{self, REPLICATION_PREFIX, Source};
use routing::leaf_permission::ROUTED_REPLY_PREFIX;
use routing::session::client::is_reserved_subject;

use super::Publisher;
use super::arrival::{Addressing, Arrival};
use super::holds::{Publication, Sender};
use crate::bus::dispatch::Dispatch;
use crate::bus::dispatch::api_guard::needs_guard;
use crate::bus::dispatch::imports::Crossing;
use crate::bus::message_trace::{self, Start, Trace};
use crate::bus::rights::Confined;
use crate::bus::{
    Account, Leafnode, Link, Message, Origin, Restricted, latency, reply_prefix, requester, stamp,
};

/// A subject that a leafnode may not publish to. Its message was dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeniedSubject {
    /// The subject of the message.
    Message(Vec<u8>),
    /// The destination of its trace.
    Trace(Vec<u8>),
}

impl Publisher {
    /// Counts a routed message and delivers it to local subscribers and downstream leafnodes.
    #[inline]
    pub fn send_from_route(&mut self, account: &Arc<Account>, link: &Link, routed: &peer::Message<'_>) {
        if account.has_stamps() && !link.agreement.keeps_stamps {
            return self.send_stamped_from_route(account, link, routed);
        }
        self.send_checked_from_route(account, link, routed);
    }

    #[cold]
    fn send_stamped_from_route(&mut self, account: &Arc<Account>, link: &Link, routed: &peer::Message<'_>) {
        let stamped = self.stamp(account, link, Arrival::new(routed));
        if let Some(routed) = admit(routed, &stamped) {
            self.send_checked_from_route(account, link, &routed);
        }
    }

    #[inline(always)]
    fn send_checked_from_route(&mut self, account: &Arc<Account>, link: &Link, routed: &peer::Message<'_>) {
        let from = (Origin::Route(link), Source::Route(routed.origin.unwrap_or_default()));
        let arrival = self.receive(account, routed, peer::Link::Route);
        if let Some(trace) = self.admit_from_cluster(account, from.0, arrival) {
            self.deliver_any(account, from, arrival, trace);
        }
    }

    /// Counts a message from another cluster, and delivers it in this one or holds it. Returns the number of receivers.
    #[inline]
    pub fn send_from_gateway(
        &mut self,
        account: &Arc<Account>,
        link: &Arc<Link>,
        received: &peer::Message<'_>,
    ) -> u32 {
        if account.has_stamps() && !link.agreement.keeps_stamps {
            return self.send_stamped_from_gateway(account, link, received);
        }
        self.send_checked_from_gateway(account, link, received)
    }

    #[cold]
    fn send_stamped_from_gateway(
        &mut self,
        account: &Arc<Account>,
        link: &Arc<Link>,
        received: &peer::Message<'_>,
    ) -> u32 {
        let stamped = self.stamp(account, link, Arrival::new(received));
        admit(received, &stamped)
            .map_or(0, |received| self.send_checked_from_gateway(account, link, &received))
    }

    #[inline(always)]
    fn send_checked_from_gateway(
        &mut self,
        account: &Arc<Account>,
        link: &Arc<Link>,
        received: &peer::Message<'_>,
    ) -> u32 {
        let arrival = self.receive(account, received, peer::Link::Gateway);
        let Some(trace) = self.admit_from_cluster(account, Origin::Gateway(link), arrival) else { return 0 };
        self.enter_from_link(account, link, arrival, trace)
    }

    fn stamp(&self, account: &Account, link: &Link, arrival: Arrival<'_>) -> Confined {
        stamp::from_link(&self.bus, (account, link), &arrival.message, arrival.routed_by)
    }

    /// Counts a leafnode's message, checks its permissions, applies the account's mappings, and delivers or holds it.
    #[inline]
    pub fn send_from_leaf(
        &mut self,
        link: &Arc<Link>,
        received: &peer::Message<'_>,
    ) -> Result<(), DeniedSubject> {
        let Some(leaf) = link.leafnode() else {
            unreachable!("a leafnode's message on another kind of link")
        };
        if received.header_len > 0 && leaf.account.has_stamps() {
            return self.send_cleaned_from_leaf((link, leaf), received);
        }
        self.send_checked_from_leaf((link, leaf), received)
    }

    /// Removes an untrusted leafnode's stamps before any other check, because the removal of a line changes how others
    /// are read. Its own stamp follows the mappings.
    #[inline(never)]
    fn send_cleaned_from_leaf(
        &mut self,
        (link, leaf): (&Arc<Link>, &Leafnode),
        received: &peer::Message<'_>,
    ) -> Result<(), DeniedSubject> {
        let cleaned = stamp::unless_trusted(&leaf.account, link)
            .map_or(Confined::Unchanged, |_| stamp::cleaned(&Arrival::new(received).message));
        admit(received, &cleaned)
            .map_or(Ok(()), |received| self.send_checked_from_leaf((link, leaf), &received))
    }

    #[inline(always)]
    fn send_checked_from_leaf(
        &mut self,
        (link, leaf): (&Arc<Link>, &Leafnode),
        received: &peer::Message<'_>,
    ) -> Result<(), DeniedSubject> {
        let account = &leaf.account;
        let arrival = self.receive(account, received, peer::Link::Leaf);
        if !leaf.may_receive(arrival.routed_by) {
            return Err(DeniedSubject::Message(arrival.routed_by.to_vec()));
        }
        if is_forbidden(account, arrival.routed_by) {
            return Ok(());
        }
        let Some(permissions) = leaf.restrictions() else {
            return self.send_permitted((link, leaf), arrival);
        };
        let user = Restricted { bus: &self.bus, account, origin: Origin::Leafnode(link), permissions };
        let arrival = without_forbidden_reply(user, link, arrival);
        let confined = user.confine(&arrival.message);
        let Some(message) = confined.admit(arrival.message) else { return Ok(()) };
        self.send_permitted((link, leaf), Arrival { message, ..arrival })
    }

    #[inline(always)]
    fn send_permitted(
        &mut self,
        (link, leaf): (&Arc<Link>, &Leafnode),
        arrival: Arrival<'_>,
    ) -> Result<(), DeniedSubject> {
        let account = &leaf.account;
        let Arrival { message, routed_by, subject_prefix, .. } = arrival;
        if !std::ptr::eq(message.subject, routed_by) {
            return self.send_stored_from_leaf((link, leaf), arrival);
        }
        if subject_prefix.is_some()
            || message.header_len > 0
            || account.has_mappings()
            || account.has_stamps()
            || needs_guard(routed_by, &message)
        {
            return self.send_from_leaf_slowly((link, leaf), arrival);
        }
        self.enter_from_link(account, link, arrival, None);
        Ok(())
    }

    /// Handles a delivery from a stream. The leafnode chooses the stored subject freely, so if its user may not
    /// publish there, the message is marked like an imported one, which streams store under its routed subject.
    #[inline(never)]
    fn send_stored_from_leaf(
        &mut self,
        (link, leaf): (&Arc<Link>, &Leafnode),
        arrival: Arrival<'_>,
    ) -> Result<(), DeniedSubject> {
        let stored_subject = arrival.message.subject;
        if !subject::is_valid(stored_subject) {
            return Ok(());
        }
        if link.solicited || leaf.permits(|permissions| permissions.may_publish(stored_subject)) {
            return self.send_from_leaf_slowly((link, leaf), arrival);
        }
        let (payload, header_len) = requester::mark(&arrival.message, Origin::Leafnode(link));
        let message = Message { header_len, payload: &payload, ..arrival.message };
        self.send_from_leaf_slowly((link, leaf), Arrival { message, ..arrival })
    }

    /// The path of a leafnode's messages that may be routed responses, traced, mapped, stamped or requests for consumers.
    #[inline(never)]
    fn send_from_leaf_slowly(
        &mut self,
        (link, leaf): (&Arc<Link>, &Leafnode),
        arrival: Arrival<'_>,
    ) -> Result<(), DeniedSubject> {
        let (account, origin) = (&leaf.account, Origin::Leafnode(link));
        if arrival.subject_prefix.is_some() {
            let verdict = self.guard_leaf_dead_letters(account, origin, arrival);
            if let Some(message) = verdict.admit(arrival.message) {
                self.enter_from_leaf(account, link, Arrival { message, ..arrival }, None);
            }
            return Ok(());
        }
        let mut trace = match self.start_trace(account, origin, &arrival.message) {
            Start::Untraced | Start::Disabled => None,
            Start::Dropped => return Ok(()),
            Start::Traced(trace) => Some(trace),
        };
        if let Some(destination) = trace.as_deref().map(Trace::destination)
            && (is_reserved_subject(destination, account.is_system())
                || !leaf.permits(|permissions| permissions.may_publish(destination)))
        {
            return Err(DeniedSubject::Trace(destination.to_vec()));
        }
        let mapped = match account.mappings().map(|all| all.select(arrival.routed_by, &mut self.random)) {
            None | Some(Mapped::Unchanged) => None,
            Some(Mapped::To(subject)) if !is_forbidden(account, &subject) => Some(subject),
            // The empty subject matches no subscription.
            Some(Mapped::To(_) | Mapped::Lost) => Some(Vec::new()),
        };
        if let (Some(trace), Some(subject)) = (&mut trace, &mapped) {
            trace.record_mapping(subject);
        }
        let arrival = mapped.as_deref().map_or(arrival, |subject| arrival.mapped(subject));
        let verdict = self.guard_leaf_dead_letters(account, origin, arrival);
        let Some(message) = verdict.admit(arrival.message) else { return Ok(()) };
        self.enter_from_leaf(account, link, Arrival { message, ..arrival }, trace);
        Ok(())
    }

    #[inline(always)]
    fn enter_from_leaf(
        &mut self,
        account: &Arc<Account>,
        link: &Arc<Link>,
        arrival: Arrival<'_>,
        trace: Option<Box<Trace>>,
    ) {
        let stamped =
            if account.has_stamps() { self.stamp(account, link, arrival) } else { Confined::Unchanged };
        if let Some(message) = stamped.admit(arrival.message) {
            self.enter_from_link(account, link, Arrival { message, ..arrival }, trace);
        }
    }

    fn guard_leaf_dead_letters(
        &mut self,
        account: &Arc<Account>,
        origin: Origin<'_>,
        arrival: Arrival<'_>,
    ) -> Confined {
        if !needs_guard(arrival.routed_by, &arrival.message) {
            return Confined::Unchanged;
        }
        self.guard_dead_letters(account, arrival.message, arrival.routed_by, origin)
    }

    /// Returns the message's trace, if any, or `None` to drop the message. Routes and gateways are trusted: the first
    /// server has checked permissions and applied mappings.
    #[inline(always)]
    fn admit_from_cluster(
        &self,
        account: &Arc<Account>,
        origin: Origin<'_>,
        arrival: Arrival<'_>,
    ) -> Option<Option<Box<Trace>>> {
        if arrival.subject_prefix.is_some() || arrival.message.header_len == 0 {
            return Some(None);
        }
        match self.start_trace(account, origin, &arrival.message) {
            // Forwarding disables the trace of a message that is not traced here.
            Start::Untraced | Start::Disabled => Some(None),
            Start::Dropped => None,
            Start::Traced(trace) => may_trace(origin, &trace).then_some(Some(trace)),
        }
    }

    #[inline(always)]
    fn enter_from_link(
        &mut self,
        account: &Arc<Account>,
        link: &Arc<Link>,
        Arrival { message, routed_by, subject_prefix, reply_prefix, queues }: Arrival<'_>,
        trace: Option<Box<Trace>>,
    ) -> u32 {
        let sender = Sender::Link(link, Addressing { subject_prefix, reply_prefix, queues });
        self.enter_or_queue(Publication { account, sender, message, to: routed_by }, trace)
    }

    /// Delivers the message of a gateway or leafnode connection, regardless of holds.
    #[inline(always)]
    pub(super) fn send_from_link(
        &mut self,
        account: &Arc<Account>,
        link: &Link,
        arrival: Arrival<'_>,
        trace: Option<Box<Trace>>,
    ) -> u32 {
        let from = match link.leafnode() {
            Some(leaf) => (Origin::Leafnode(link), Source::Leaf(&leaf.origin)),
            None => (Origin::Gateway(link), Source::Gateway),
        };
        self.deliver_any(account, from, arrival, trace)
    }

    #[inline(always)]
    fn deliver_any(
        &mut self,
        account: &Arc<Account>,
        from: (Origin<'_>, Source<'_>),
        arrival: Arrival<'_>,
        trace: Option<Box<Trace>>,
    ) -> u32 {
        match trace {
            Some(trace) => self.deliver_traced(account, from, arrival, trace),
            None if arrival.subject_prefix.is_some() => self.route_response(account, from.0, arrival),
            None => self.deliver(account, from, arrival),
        }
    }

    #[inline(always)]
    fn receive<'a>(
        &mut self,
        account: &Arc<Account>,
        received: &peer::Message<'a>,
        kind: peer::Link,
    ) -> Arrival<'a> {
        self.link_kind = Some(kind);
        self.count_received(account, received.payload.len());
        let arrival = Arrival::new(received);
        if let Some(reply) = arrival.message.reply.filter(|reply| latency::is_tracked(reply)) {
            self.bus.latency.responders.arrived(reply);
        }
        arrival
    }

    #[inline(never)]
    fn start_trace(&self, account: &Arc<Account>, origin: Origin<'_>, message: &Message<'_>) -> Start {
        let is_stored = message.reply.is_some_and(|reply| reply.starts_with(ack_reply::PREFIX));
        if is_stored || !message_trace::may_request(account, message.headers()) {
            return Start::Untraced;
        }
        message_trace::start(&self.bus, account, origin, message)
    }

    #[inline(always)]
    fn deliver(
        &mut self,
        account: &Arc<Account>,
        (origin, source): (Origin<'_>, Source<'_>),
        arrival: Arrival<'_>,
    ) -> u32 {
        self.with_dispatch(
            account,
            (arrival.message, arrival.reply_prefix),
            arrival.routed_by,
            origin,
            #[inline(always)]
            |plan, random, dispatch| {
                deliver::from(source, plan, |group| arrival.serves(group), random, dispatch)
            },
        )
    }

    #[cold]
    #[inline(never)]
    fn deliver_traced(
        &mut self,
        account: &Arc<Account>,
        (origin, source): (Origin<'_>, Source<'_>),
        arrival: Arrival<'_>,
        mut trace: Box<Trace>,
    ) -> u32 {
        let message = (arrival.message, arrival.reply_prefix);
        let receivers =
            self.with_dispatch(account, message, arrival.routed_by, origin, |plan, random, dispatch| {
                let mut traced = Crossing::first(dispatch, Some(&mut trace));
                deliver::from(source, plan, |group| arrival.serves(group), random, &mut traced)
            });
        self.begin_trace(trace);
        self.end_trace();
        receivers
    }

    /// Passes on a response that is addressed to a server, or delivers it to all subscribers if it has arrived.
    #[cold]
    #[inline(never)]
    fn route_response(&mut self, account: &Arc<Account>, origin: Origin<'_>, arrival: Arrival<'_>) -> u32 {
        let Some(prefix) = arrival.subject_prefix else { return 0 };
        let bus = Arc::clone(&self.bus);
        let message = (arrival.message, arrival.reply_prefix);
        if !bus.replies.is_own_cluster(prefix) {
            let is_relayed = matches!(origin, Origin::Leafnode(_));
            let relay =
                |dispatch: &mut Dispatch<'_>| u32::from(is_relayed && dispatch.send_to_requester(prefix));
            return self.with_dispatch(account, message, arrival.routed_by, origin, |_, _, dispatch| {
                relay(dispatch)
            });
        }
        // If the requester's server is gone, its client may have moved to another one.
        if !matches!(origin, Origin::Route(_))
            && let Some(route) = bus.links.by_hash(reply_prefix::server_hash(prefix), account.name())
        {
            return self.with_dispatch(account, message, arrival.routed_by, origin, |_, _, dispatch| {
                let (payload, header_len) = (arrival.message.payload, arrival.message.header_len);
                let mut addressed =
                    Dispatch { subject_prefix: Some(prefix), ..dispatch.with_payload(payload, header_len) };
                u32::from(addressed.forward_untraced(&route, &[]))
            });
        }
        self.deliver(account, (origin, Source::RoutedReply), Arrival { queues: None, ..arrival })
    }
}

/// [`Confined::admit`] for a message as it was read.
fn admit<'a>(received: &peer::Message<'a>, verdict: &'a Confined) -> Option<peer::Message<'a>> {
    let peer::Message { subject, reply, header_len, payload, .. } = *received;
    let Message { header_len, payload, .. } =
        verdict.admit(Message { subject, reply, header_len, payload })?;
    Some(peer::Message { header_len, payload, ..*received })
}

/// A leafnode does not filter by reply subjects, and cannot tell its client of a refusal. So a message whose reply
/// subject is forbidden continues without one.
#[inline]
fn without_forbidden_reply<'a>(user: Restricted<'_>, link: &Link, arrival: Arrival<'a>) -> Arrival<'a> {
    let Some(reply) = arrival.message.reply else { return arrival };
    if server_reply::matches(reply) || (!is_forbidden(user.account, reply) && user.takes_reply(reply)) {
        return arrival;
    }
    // A response to any other subject could not have crossed the link.
    if user.permissions.can_subscribe(reply, None) {
        tracing::error!(
            "{} - lid:{} - Publish with Reply Violation - Subject {:?}: removing the reply subject, because it has \
             other receivers and the leafnode's user may not publish to it",
            link.peer,
            link.id,
            String::from_utf8_lossy(reply),
        );
    }
    Arrival { message: Message { reply: None, ..arrival.message }, reply_prefix: None, ..arrival }
}

/// A trace is published here on the peer's behalf, so a route must be allowed to import its destination.
#[cold]
fn may_trace(origin: Origin<'_>, trace: &Trace) -> bool {
    let Origin::Route(link) = origin else { return true };
    let is_allowed = link.may_import(trace.destination());
    if !is_allowed {
        tracing::error!(
            "{} - rid:{} - Publish Violation - Subject {:?}: dropping a traced message, because \
             cluster.permissions does not import its Nats-Trace-Dest",
            link.peer,
            link.id,
            String::from_utf8_lossy(trace.destination()),
        );
    }
    is_allowed
}

/// Whether no leafnode may publish to a subject, whatever its permissions. The next server would take a further
/// prefix off, and deliver under a subject that was never checked.
#[inline]
fn is_forbidden(account: &Account, subject: &[u8]) -> bool {
    subject.starts_with(ROUTED_REPLY_PREFIX)
        // The older prefix, which nats-server still takes off.
        || subject.starts_with(b"$GR.")
        || (subject.starts_with(REPLICATION_PREFIX) && !account.is_system())
}
