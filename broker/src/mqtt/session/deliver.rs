//! Messages to the client that come from JetStream: QoS 1 and 2, and in turn with them retained messages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::{HashMap, HashSet};
use protocol::mqtt::encode::{self, Flags};
use protocol::mqtt::{Ack, Qos};

use super::context::{Context, shared};
use super::groups::Groups;
use super::responses::Responses;
use super::retained::Replays;
use super::state::StoredSession;
use crate::base::{Tally, clock};
use crate::bus::Subscription;
use crate::mqtt::close::Close;
use crate::mqtt::consumers::Consumer;
use crate::mqtt::group::is_shared;
use crate::mqtt::mailbox::{Arrival, Inbox};
use crate::mqtt::message::Owned;
use crate::mqtt::outbox::{Action, Outbox, Outgoing, Source};
use crate::mqtt::requests::{PLAIN, Pending};
use crate::mqtt::sid::subject_of;

/// Bytes that one turn sends before it looks at the client's backlog again.
const TURN_BYTES: usize = 256 * 1024;
/// The interval at which a slow client's backlog is checked.
const BACKLOG_POLL: Duration = Duration::from_millis(5);

/// The acknowledgements of QoS 2 messages that their consumers have not confirmed.
#[derive(Debug, Default)]
struct Confirmations {
    open: HashMap<Source, (Owned, Option<Pending>)>,
    repeat_at: Option<Instant>,
}

/// The messages for the client, and their sources.
#[derive(Debug, Default)]
pub(super) struct Deliveries {
    pub(super) outbox: Outbox,
    pub(super) groups: Groups,
    pub(super) replays: Replays,
    /// The SIDs of the subscriptions that get the messages of their consumer.
    attached: HashSet<Box<str>>,
    /// The subscriptions on those consumers' deliver subjects, by the consumer's name.
    inboxes: HashMap<Arc<str>, Arc<Subscription>>,
    /// Whether a subscription has ended since the queued messages were checked.
    has_detached: bool,
    /// The deliveries for forbidden subscriptions, which stay unacknowledged.
    withheld: HashSet<Source>,
    /// The binding whose permissions the inboxes were checked against.
    checked_binding: Option<u32>,
    confirmations: Confirmations,
    /// When to look whether a slow client has room again.
    backlog_poll: Option<Instant>,
}

impl Deliveries {
    /// Subscribes to the deliveries of a subscription's consumer, if it has one.
    pub(super) fn attach_consumer(&mut self, cx: &mut Context, sid: &str) {
        let Some(consumer) = cx.record.cons.of(sid) else { return };
        shared(&cx.client).set_has_consumer(sid.as_bytes(), true);
        self.attached.insert(sid.into());
        if self.inboxes.contains_key(consumer.durable_name.as_str()) {
            return;
        }
        let name: Arc<str> = consumer.durable_name.as_str().into();
        let inbox = Arc::new(Inbox {
            client: Arc::clone(&cx.client),
            mailbox: Arc::clone(&cx.mailbox),
            key: Arc::clone(&name),
            consumer: Arc::clone(&name),
        });
        let subscribed =
            cx.publisher.subscribe(&cx.binding.account, consumer.deliver_subject.as_bytes(), None, inbox);
        let subscription = subscribed.unwrap_or_else(|_| unreachable!("records hold valid deliver subjects"));
        self.inboxes.insert(name, subscription);
    }

    pub(super) fn is_attached(&self, sid: &str) -> bool {
        self.attached.contains(sid)
    }

    /// Stops the deliveries to a subscription that the record no longer gives a consumer.
    pub(super) fn detach_consumer(&mut self, cx: &mut Context, sid: &str) {
        shared(&cx.client).set_has_consumer(sid.as_bytes(), false);
        if self.attached.remove(sid) {
            self.close_unused_inboxes(cx);
        }
    }

    /// The withheld messages, once they use half of the `max_ack_pending` of a consumer.
    pub(super) fn take_withheld(&mut self, cx: &Context) -> Option<HashSet<Source>> {
        let consumer = cx.record.cons.named(&self.withheld.iter().next()?.consumer);
        let max = consumer.map_or(0, |own| own.max_ack_pending as usize);
        (2 * self.withheld.len() >= max).then(|| std::mem::take(&mut self.withheld))
    }

    fn close_unused_inboxes(&mut self, cx: &mut Context) {
        self.has_detached = true;
        let is_used = |own: &Consumer| own.sids.iter().any(|sid| self.attached.contains(sid.as_str()));
        for (_, inbox) in self.inboxes.extract_if(|name, _| !cx.record.cons.named(name).is_some_and(is_used))
        {
            cx.publisher.unsubscribe(&cx.binding.account, &inbox);
        }
    }

    /// Stops the deliveries of subscriptions that a change of permissions has ended. Their consumers keep the
    /// messages until they are permitted again.
    pub(super) fn detach_forbidden(&mut self, cx: &mut Context) {
        self.groups.detach_forbidden(cx);
        let subscriptions = cx.client.subscriptions.lock();
        let active: HashSet<&[u8]> = subscriptions.iter().map(|subscription| &*subscription.sid).collect();
        let rules = cx.binding.permissions.as_deref();
        self.attached.retain(|sid| {
            active.contains(sid.as_bytes())
                && rules.is_none_or(|rules| rules.can_subscribe(subject_of(sid).as_bytes(), None))
        });
        drop(active);
        drop(subscriptions);
        self.close_unused_inboxes(cx);
    }

    /// Stops all deliveries to an ending connection.
    pub(super) fn detach_all(&mut self, cx: &mut Context) {
        self.attached.clear();
        self.close_unused_inboxes(cx);
        let acknowledgements = self.outbox.take_acknowledgements();
        self.perform(cx, acknowledgements);
        self.groups.leave(cx, &mut self.outbox);
    }

    /// When [`Self::deliver`] is due without a notification.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let deadlines = [
            self.confirmations.repeat_at,
            self.outbox.repeat_at(),
            self.backlog_poll,
            self.groups.deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Moves deliveries and acknowledgements along, as far as the client takes them.
    pub(super) async fn deliver(
        &mut self,
        cx: &mut Context,
        stored: &mut StoredSession,
        responses: &mut Responses,
    ) -> Result<(), Close> {
        self.take_deliveries(cx, responses);
        let may_send = !cx.client.out.is_backlogged();
        let is_replaying = may_send && !self.replays.is_empty();
        if is_replaying {
            Box::pin(self.replays.replay(cx, &mut self.outbox)).await?;
        }
        if may_send && self.replays.is_empty() {
            self.outbox.promote(cx.settings.window, TURN_BYTES);
            if !cx.encoder.is_5() {
                self.outbox.mark_waiting(cx.settings.window);
            }
        }
        if self.outbox.repeat_at().is_some() {
            self.outbox.repeat_releases(clock::now(), cx.settings.ack_wait, may_send);
        }
        let (actions, must_save) = self.outbox.take_actions();
        if must_save && !cx.record.clean {
            cx.flush();
            Box::pin(stored.save(cx, &self.outbox)).await?;
        }
        self.perform(cx, actions);
        if is_replaying {
            shared(&cx.client).release(&cx.client.out);
            cx.publisher.mark_dirty(&cx.client.out);
        }
        cx.mailbox.set_queued_bytes(self.outbox.queued_bytes());
        let mut has_more = self.outbox.queued_bytes() > 0 || !self.replays.is_empty();
        if !self.groups.is_empty() {
            let room = if may_send && !has_more { self.outbox.room(cx.settings.window) } else { 0 };
            Box::pin(self.groups.pull(cx, room)).await;
            has_more |= !may_send;
        }
        let pause = if may_send { Duration::ZERO } else { BACKLOG_POLL };
        self.backlog_poll =
            (has_more && self.outbox.has_room(cx.settings.window)).then(|| clock::now() + pause);
        Ok(())
    }

    fn take_deliveries(&mut self, cx: &mut Context, responses: &mut Responses) {
        if self.checked_binding.replace(cx.binding_epoch) != Some(cx.binding_epoch) {
            self.detach_forbidden(cx);
        }
        if std::mem::take(&mut self.has_detached) {
            self.outbox
                .take_queued(|name| !is_shared(name))
                .into_iter()
                .for_each(|queued| self.offer(cx, queued));
        }
        // A repeated delivery may precede its confirmation, and must still find the exchange.
        let open = &mut self.confirmations.open;
        let is_answered = |_: &Source, (_, pending): &mut (Owned, Option<Pending>)| {
            pending.as_mut().and_then(Pending::try_reply).is_some()
        };
        let confirmed: Vec<_> = open.extract_if(is_answered).map(|(source, _)| source).collect();
        for arrival in cx.mailbox.take() {
            match arrival {
                Arrival::Stored(key, outgoing)
                    if outgoing.origin.as_ref().is_some_and(|(own, _)| is_shared(&own.consumer)) =>
                {
                    if let Some((outgoing, flags)) = self.groups.accept(cx, &key, outgoing) {
                        self.enqueue(cx, outgoing, flags);
                    }
                }
                Arrival::Stored(_, outgoing) => self.offer(cx, outgoing),
                Arrival::Response(number, response) => responses.respond(cx, number, &response),
            }
        }
        responses.expire_requests(cx);
        for source in &confirmed {
            self.outbox.confirmed(source);
        }
        if self.confirmations.open.is_empty() {
            self.confirmations = Confirmations::default();
        } else if self.confirmations.repeat_at.is_some_and(|at| at <= clock::now()) {
            for (source, (request, _)) in std::mem::take(&mut self.confirmations).open {
                self.confirm(cx, source, request);
            }
        }
    }

    fn offer(&mut self, cx: &mut Context, outgoing: Outgoing) {
        let Some((source, ack)) = &outgoing.origin else { return };
        let Some(consumer) = cx.record.cons.named(&source.consumer) else { return };
        let Some(sid) = consumer.sid_for(outgoing.message.subject()) else {
            // The subscription has left the consumer.
            self.outbox.confirmed(source);
            return cx.notify(ack, b"");
        };
        let Some(granted) = cx.record.qos(sid).filter(|_| self.attached.contains(sid)) else {
            self.withheld.insert(source.clone());
            return;
        };
        let flags = cx.record.options(sid).flags(outgoing.message.headers(), &cx.mark);
        let flags = flags.filter(|_| cx.may_receive(sid, outgoing.message.subject()));
        let (qos, is_duplicate) = (outgoing.flags.qos.min(granted), outgoing.flags.is_duplicate);
        self.enqueue(cx, outgoing, flags.map(|flags| Flags { qos, is_duplicate, ..flags }));
    }

    /// Queues a consumer's message with these flags. Without flags, or if it has expired, it is only acknowledged.
    fn enqueue(&mut self, cx: &mut Context, outgoing: Outgoing, flags: Option<Flags>) {
        let Some((source, ack)) = &outgoing.origin else { return };
        match flags.filter(|_| !outgoing.message.is_expired() || self.outbox.contains(source)) {
            // MQTT 5 allows a repetition only on a new connection.
            Some(flags) => {
                let may_repeat = !cx.encoder.is_5() && !cx.client.out.is_backlogged();
                self.outbox.offer(Outgoing { flags, ..outgoing }, may_repeat);
            }
            None => cx.notify(ack, b""),
        }
    }

    /// Sends the packets and acknowledgements of the outbox. The caller must flush.
    pub(super) fn perform(&mut self, cx: &mut Context, actions: Vec<Action>) {
        let mut tally = Tally::default();
        for action in actions {
            match action {
                Action::Publish(flags, message) => {
                    // The client may already have a repeated QoS 2 message, and then waits for the rest of the exchange.
                    let is_due =
                        !message.is_expired() || (flags.is_duplicate && flags.qos == Qos::ExactlyOnce);
                    if !(is_due && cx.send_message(&message.content(), flags, &mut tally)) {
                        self.outbox.discard(flags.id);
                        cx.mailbox.wake.notify_one();
                    }
                }
                Action::Release(id) => {
                    cx.send(&encode::ack(Ack::Release, id));
                    if !cx.encoder.is_5() {
                        self.outbox.note_release(id, clock::now(), cx.settings.ack_wait);
                    }
                }
                Action::Acknowledge(ack) => cx.notify(&ack, b""),
                Action::Confirm(source, ack) => self.confirm(cx, source, Owned::new(&[&ack], b"", b"")),
            }
        }
        cx.count_sent(&tally);
    }

    fn confirm(&mut self, cx: &mut Context, source: Source, request: Owned) {
        if !self.outbox.contains(&source) {
            return;
        }
        let requests = &cx.account.store.requests;
        let pending = requests.send(&mut cx.publisher, &request, PLAIN, Some(&cx.mailbox.wake));
        self.confirmations.open.insert(source, (request, pending));
        self.confirmations.repeat_at.get_or_insert_with(|| clock::now() + cx.settings.timeout / 2);
    }
}
