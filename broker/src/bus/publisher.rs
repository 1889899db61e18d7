//! The sending side of the bus. Each session or service thread owns one publisher.
//!
//! Sending appends to the receivers' buffers; [`Publisher::flush`] then writes each buffer once. Other
//! publishers rely on that flush, so the owner must call it before it blocks.

mod arrival;
mod exporters;
mod held_queue;
mod holds;
mod ingress;
mod local;
mod traces;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

pub use exporters::Exporter;
use hashbrown::HashMap;
use held_queue::HeldQueue;
pub use holds::{HOLD_MAX, HOLD_POLL, Hold};
pub use ingress::DeniedSubject;
use parking_lot::Mutex;
use protocol::peer::Link as LinkKind;
use routing::deliver::{self, Plan, PlanCache};
use routing::random::Random;
use subject::InvalidSubject;

use super::congestion::{Congestion, Stall, is_congested, paces_consumer};
use super::dispatch::api_guard::needs_guard;
use super::dispatch::imports::{Crossing, requester_of};
use super::dispatch::{Dispatch, Finished, remove_finished};
use super::message_trace::Trace;
use super::reply_prefix::Prefix;
use super::rights::Confined;
use super::routed_replies::INTERNAL;
use super::{Account, Bus, Client, Handler, Import, Lane, Message, Origin, Sink, Subscription, sink};
use crate::base::Tally;
use crate::transport::flush::DirtySet;
use crate::transport::outbound::Outbound;

/// Largest scratch buffer that is kept after a flush.
const SCRATCH_BYTES_MAX: usize = 1 << 20;

/// A message sent by a service inside the server.
#[derive(Debug, Clone, Copy)]
pub struct Envelope<'a> {
    /// Literal subject by which receivers are found.
    pub to: &'a [u8],
    /// Subject that they see.
    pub subject: &'a [u8],
    /// Reply subject.
    pub reply: Option<&'a [u8]>,
    /// Header block; empty for none.
    pub headers: &'a [u8],
    /// Body.
    pub payload: &'a [u8],
}

/// Delivers messages and peer frames. It caches delivery plans and batches writes and counter updates.
#[derive(Debug)]
pub struct Publisher {
    bus: Arc<Bus>,
    /// The account that `plans` and `tally` belong to.
    account: Option<Arc<Account>>,
    plans: PlanCache<Sink>,
    /// Plan caches of other accounts, by address. Accounts live as long as the bus.
    other_plans: HashMap<usize, PlanCache<Sink>>,
    tally: Tally,
    /// The kind of connection that the received messages came from; `None` for a client.
    link_kind: Option<LinkKind>,
    random: Random,
    dirty: DirtySet,
    finished: Finished,
    stall: Stall,
    drop_for_slow: bool,
    /// Joins the headers and body of an [`Envelope`].
    scratch: Vec<u8>,
    /// The trace of the client's current message.
    trace: Option<Box<Trace>>,
    /// Present while messages wait for their stream's next leader.
    held: Option<Arc<Mutex<HeldQueue>>>,
}

impl Publisher {
    /// Creates a publisher. It allocates nothing until it is used.
    pub fn new(bus: Arc<Bus>) -> Self {
        Self {
            bus,
            account: None,
            plans: PlanCache::default(),
            other_plans: HashMap::new(),
            tally: Tally::default(),
            link_kind: None,
            random: Random::new(rand::random()),
            dirty: DirtySet::default(),
            finished: Finished::new(),
            stall: Stall::default(),
            drop_for_slow: false,
            scratch: Vec::new(),
            trace: None,
            held: None,
        }
    }

    /// Sends a request or response from inside the server, regardless of holds. Returns the number of receivers; a
    /// route counts as one.
    pub fn send(&mut self, account: &Arc<Account>, envelope: &Envelope<'_>) -> u32 {
        self.with_joined(envelope, |own, message| {
            own.dispatch(account, message, envelope.to, Origin::Internal)
        })
    }

    /// [`Self::publish_or_queue`] for a message from inside the server that a stream may store.
    pub fn send_or_queue(&mut self, account: &Arc<Account>, envelope: &Envelope<'_>) {
        self.with_joined(envelope, |own, message| own.publish_or_queue(account, None, message, envelope.to));
    }

    #[inline(always)]
    fn with_joined<T>(
        &mut self,
        envelope: &Envelope<'_>,
        send: impl FnOnce(&mut Self, Message<'_>) -> T,
    ) -> T {
        let Envelope { subject, reply, headers, mut payload, .. } = *envelope;
        let mut scratch = std::mem::take(&mut self.scratch);
        if !headers.is_empty() {
            scratch.clear();
            scratch.extend_from_slice(headers);
            scratch.extend_from_slice(payload);
            payload = &scratch;
        }
        let result = send(self, Message { subject, reply, header_len: headers.len(), payload });
        self.scratch = scratch;
        result
    }

    /// Like [`Self::send`], for headers and a body that are in one piece already. It keeps no copy.
    pub fn send_joined(&mut self, account: &Arc<Account>, message: Message<'_>) -> u32 {
        self.dispatch(account, message, message.subject, Origin::Internal)
    }

    /// Counts an inbound message, whether or not it is delivered.
    #[inline]
    pub fn count_received(&mut self, account: &Arc<Account>, bytes: usize) {
        self.select(account);
        self.tally.received.add(bytes);
    }

    #[inline]
    fn send_from_client(&mut self, account: &Arc<Account>, client: &Client, message: Message<'_>) -> u32 {
        if needs_guard(message.subject, &message) {
            return self.send_guarded(account, client, message);
        }
        self.send_admitted(account, client, message)
    }

    #[inline(always)]
    fn send_admitted(&mut self, account: &Arc<Account>, client: &Client, message: Message<'_>) -> u32 {
        if self.trace.is_some() {
            return self.dispatch_traced(account, message, client);
        }
        self.dispatch(account, message, message.subject, Origin::Client(client))
    }

    #[cold]
    #[inline(never)]
    fn send_guarded(&mut self, account: &Arc<Account>, client: &Client, message: Message<'_>) -> u32 {
        let verdict = self.guard_dead_letters(account, message, message.subject, Origin::Client(client));
        verdict.admit(message).map_or(1, |message| self.send_admitted(account, client, message))
    }

    /// See [`Dispatch::guard_dead_letters`].
    #[cold]
    #[inline(never)]
    fn guard_dead_letters(
        &mut self,
        account: &Arc<Account>,
        message: Message<'_>,
        to: &[u8],
        origin: Origin<'_>,
    ) -> Confined {
        let mut verdict = Confined::Unchanged;
        self.with_dispatch(account, (message, None), to, origin, |_, _, dispatch| {
            verdict = dispatch.guard_dead_letters(to, None);
            u32::from(matches!(verdict, Confined::Refused))
        });
        verdict
    }

    /// Traces the next [`Self::publish`]. The caller must then call [`Self::end_trace`].
    pub fn begin_trace(&mut self, trace: Box<Trace>) {
        self.trace = Some(trace);
    }

    /// Records why the client's message was refused, if it is traced.
    pub fn trace_refusal(&mut self, reason: &str) {
        if let Some(trace) = &mut self.trace {
            trace.record_refusal(reason);
        }
    }

    /// Delivers a message of a client or a service.
    // Inlined so that the matches on `origin` are resolved at compile time.
    #[inline(always)]
    fn dispatch(
        &mut self,
        account: &Arc<Account>,
        message: Message<'_>,
        routed_by: &[u8],
        origin: Origin<'_>,
    ) -> u32 {
        self.with_dispatch(
            account,
            (message, None),
            routed_by,
            origin,
            #[inline(always)]
            |plan, random, dispatch| {
                if dispatch.send_as_response(origin.client_id().unwrap_or(INTERNAL)) {
                    return 1;
                }
                deliver::from(deliver::Source::Local, plan, |_| true, random, dispatch)
            },
        )
    }

    #[cold]
    #[inline(never)]
    fn dispatch_traced(&mut self, account: &Arc<Account>, message: Message<'_>, client: &Client) -> u32 {
        let (mut trace, origin) = (self.trace.take(), Origin::Client(client));
        let receivers = self.with_dispatch(
            account,
            (message, None),
            message.subject,
            origin,
            |plan, random, dispatch| {
                deliver::from_client(plan, random, &mut Crossing::first(dispatch, trace.as_deref_mut()))
            },
        );
        self.trace = trace;
        receivers
    }

    #[inline(always)]
    fn with_dispatch(
        &mut self,
        account: &Arc<Account>,
        (message, reply_prefix): (Message<'_>, Option<&Prefix>),
        routed_by: &[u8],
        origin: Origin<'_>,
        deliver: impl FnOnce(&Plan<Sink>, &mut Random, &mut Dispatch<'_>) -> u32,
    ) -> u32 {
        self.select(account);
        let plan = self.plans.get(&account.interest, routed_by);
        let mut dispatch = Dispatch {
            message,
            routed_by,
            subject_prefix: None,
            reply_prefix,
            account,
            origin,
            bus: &self.bus,
            skip: origin.client().filter(|client| !client.echo()).map(|client| client.id),
            drop_for_slow: self.drop_for_slow,
            dirty: &mut self.dirty,
            tally: &mut self.tally,
            finished: &mut self.finished,
            stall: &mut self.stall,
        };
        let receivers = deliver(plan, &mut self.random, &mut dispatch);
        if !self.finished.is_empty() {
            remove_finished(account, &mut self.finished);
        }
        receivers
    }

    /// Buffers a frame made of `parts` for a peer. Returns false, and drops the frame, if it is too large, if
    /// there is no usable connection, or if that connection's backlog is too long.
    pub fn send_frame(&mut self, server_id: &str, lane: Lane<'_>, parts: &[&[u8]]) -> bool {
        let Some(link) = self.bus.links.for_lane(server_id, lane) else { return false };
        let sent = link.send_frame(lane, parts);
        if sent {
            self.dirty.mark(&link.out);
        }
        sent
    }

    /// Flushes a peer's connection for replication, and returns the bytes that its socket has not taken. Without such a
    /// connection it returns zero, because messages must not keep frames off a shared one.
    pub fn flush_replication(&self, server_id: &str, on_drained: Box<dyn Fn() + Send>) -> usize {
        let link = self.bus.links.for_lane(server_id, Lane::Append);
        link.filter(|link| link.agreement.slot == super::Slot::Replication)
            .map_or(0, |link| link.out.flush_or_notify(on_drained))
    }

    /// Subscribes a handler. Peers learn of it before any later message of the account.
    ///
    /// In a queue group, a local handler always takes precedence over clients and over other servers.
    pub fn subscribe(
        &mut self,
        account: &Account,
        subject: &[u8],
        queue: Option<&[u8]>,
        handler: Arc<dyn Handler>,
    ) -> Result<Arc<Subscription>, InvalidSubject> {
        sink::subscribe(account, subject, queue, handler)
    }

    /// Removes a subscription. A delivery already in progress may still arrive.
    pub fn unsubscribe(&mut self, account: &Account, subscription: &Arc<Subscription>) {
        account.interest.remove(account.name(), subscription);
    }

    /// Includes a connection in the next flush.
    #[inline]
    pub fn mark_dirty(&mut self, outbound: &Arc<Outbound>) {
        self.dirty.mark(outbound);
    }

    /// Whether any subscription, local or remote, matches a literal subject, or a request has just named it as its
    /// routed reply.
    pub fn has_interest(&mut self, account: &Arc<Account>, subject: &[u8]) -> bool {
        match requester_of(account, subject) {
            Some((account, reply)) => self.has_direct_interest(&account, &reply),
            None => self.has_direct_interest(account, subject),
        }
    }

    fn has_direct_interest(&mut self, account: &Arc<Account>, subject: &[u8]) -> bool {
        if self.is_routed_reply(account, subject) {
            return true;
        }
        let plan = self.plan(account, subject);
        let counts = |subscription: &Arc<Subscription>| match &subscription.sink {
            Sink::Handler(handler) => handler.counts_as_interest(),
            // It covers all response subjects of this server, and this one has ended.
            Sink::Import(import) => !matches!(**import, Import::Responses),
            _ => true,
        };
        let group_counts = |group: &deliver::Group<Sink>| {
            let is_remote = !(group.routes.is_empty() && group.leafs.is_empty() && group.gateways.is_empty());
            (group.local_first == 0 && is_remote) || group.local.iter().any(counts)
        };
        plan.plain.iter().any(counts)
            || plan.routes.iter().any(|route| route.plain)
            || !plan.services.is_empty()
            || plan.groups.iter().any(group_counts)
    }

    /// Whether the subject has a non-wildcard subscription in this queue group (empty for none), on any server.
    pub fn has_receiver(&self, account: &Account, subject: &[u8], group: &[u8]) -> bool {
        account.interest.has_exact(subject, |subscription| {
            subscription.side != routing::interest::Side::Service
                && subscription.queue.as_deref().unwrap_or_default() == group
        })
    }

    /// Whether the subject has any non-wildcard subscription, on any server.
    pub fn has_literal_interest(&self, account: &Account, subject: &[u8]) -> bool {
        account.interest.has_exact(subject, |_| true) || self.is_routed_reply(account, subject)
    }

    fn is_routed_reply(&self, account: &Account, subject: &[u8]) -> bool {
        self.bus.replies.find(account, INTERNAL, subject).is_some()
    }

    /// The publisher's random number generator.
    pub fn random(&mut self) -> &mut Random {
        &mut self.random
    }

    /// Sets whether slow clients are skipped instead of stalling this publisher.
    pub fn set_drop_for_slow(&mut self, drop_for_slow: bool) {
        self.drop_for_slow = drop_for_slow;
    }

    /// Whether a receiver was slow since the last call.
    pub fn take_stalled(&mut self) -> bool {
        std::mem::take(&mut self.stall.is_set)
    }

    /// The first congested receiver since the last call.
    pub fn take_congestion(&mut self) -> Option<Box<Congestion>> {
        self.stall.congestion.take()
    }

    /// Whether a consumer should wait before it delivers more to this literal subject.
    pub fn is_congested(&mut self, account: &Arc<Account>, subject: &[u8]) -> bool {
        let plan = self.plan(account, subject);
        let is_full = |sink: &Sink| is_congested(sink, account.name(), subject);
        plan.plain.iter().any(|subscription| is_full(&subscription.sink) && paces_consumer(subscription))
            || plan.routes.iter().any(|route| route.plain && is_full(&route.sink))
    }

    /// Whether a stream that stores this literal subject, here or behind a route, has a long queue.
    pub fn is_stream_congested(&mut self, account: &Arc<Account>, subject: &[u8]) -> bool {
        let plan = self.plan(account, subject);
        let is_full = |sink: &Sink| match sink {
            Sink::Handler(handler) => handler.is_congested(),
            Sink::Link(link) => link.out.lacks_credit() || link.is_paused(account.name(), subject),
            Sink::Client(_) | Sink::Import(_) => false,
        };
        plan.plain.iter().map(|own| &own.sink).chain(plan.routes.iter().map(|own| &own.sink)).any(is_full)
    }

    /// Precedes a flush after little work, whose writes to other servers can be shared with other tasks.
    pub fn gather(&self) -> impl Future<Output = ()> {
        // The changes of interest stay where they are, because the PONG of another task may have to follow them.
        self.dirty.gather(!self.bus.unflushed.is_empty())
    }

    /// Writes everything that was buffered and updates the shared counters. Needs a tokio runtime context.
    pub fn flush(&mut self) {
        self.bus.unflushed.drain_into(&mut self.dirty);
        self.dirty.flush();
        self.commit_tally();
        if self.scratch.capacity() > SCRATCH_BYTES_MAX {
            self.scratch = Vec::new();
        }
    }

    fn plan(&mut self, account: &Arc<Account>, subject: &[u8]) -> &Plan<Sink> {
        self.select(account);
        self.plans.get(&account.interest, subject)
    }

    #[inline]
    fn select(&mut self, account: &Arc<Account>) {
        if !self.account.as_ref().is_some_and(|current| Arc::ptr_eq(current, account)) {
            self.switch_account(account);
        }
    }

    #[cold]
    fn switch_account(&mut self, account: &Arc<Account>) {
        self.commit_tally();
        if let Some(previous) = self.account.replace(Arc::clone(account)) {
            let plans = self.other_plans.remove(&Arc::as_ptr(account).addr()).unwrap_or_default();
            self.other_plans.insert(Arc::as_ptr(&previous).addr(), std::mem::replace(&mut self.plans, plans));
        }
    }

    fn commit_tally(&mut self) {
        let Some(traffic) = self.account.as_ref().map(|account| &account.traffic) else { return };
        let tally = std::mem::take(&mut self.tally);
        self.bus.stats.add(&tally, self.link_kind.is_some());
        let received = match self.link_kind {
            None => (&traffic.received_messages, &traffic.received_bytes),
            Some(LinkKind::Route) => (&traffic.route_received_messages, &traffic.route_received_bytes),
            Some(LinkKind::Gateway) => (&traffic.gateway_received_messages, &traffic.gateway_received_bytes),
            Some(LinkKind::Leaf) => (&traffic.leaf_received_messages, &traffic.leaf_received_bytes),
        };
        let forwarded = |kind: LinkKind| tally.forwarded[kind as usize];
        for ((messages, bytes), volume) in [
            (received, tally.received),
            ((&traffic.sent_messages, &traffic.sent_bytes), tally.sent),
            ((&traffic.route_sent_messages, &traffic.route_sent_bytes), forwarded(LinkKind::Route)),
            ((&traffic.gateway_sent_messages, &traffic.gateway_sent_bytes), forwarded(LinkKind::Gateway)),
            ((&traffic.leaf_sent_messages, &traffic.leaf_sent_bytes), forwarded(LinkKind::Leaf)),
        ] {
            if volume.messages > 0 {
                messages.fetch_add(volume.messages, Relaxed);
                bytes.fetch_add(volume.bytes, Relaxed);
            }
        }
    }
}
