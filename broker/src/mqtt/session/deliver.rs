//! Messages to the client that come from JetStream: QoS 1 and 2, and in turn with them retained messages.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use protocol::mqtt::encode::{self, Content, Flags};
use protocol::mqtt::topic::{self, Topic};
use protocol::mqtt::{Ack, Qos};

use super::{Session, shared};
use crate::base::{Tally, clock};
use crate::bus::trace;
use crate::mqtt::close::Close;
use crate::mqtt::group::is_shared;
use crate::mqtt::mailbox::Arrival;
use crate::mqtt::message::Owned;
use crate::mqtt::outbox::{Action, Outgoing, Source};
use crate::mqtt::requests::{PLAIN, Pending};

/// Bytes that one turn sends before it looks at the client's backlog again.
const TURN_BYTES: usize = 256 * 1024;
/// The interval at which a slow client's backlog is checked.
const BACKLOG_POLL: Duration = Duration::from_millis(5);

/// The acknowledgements of QoS 2 messages that their consumers have not confirmed.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    open: HashMap<Source, (Owned, Option<Pending>)>,
    pub(super) repeat_at: Option<Instant>,
}

impl Session {
    /// Moves deliveries and acknowledgements along, as far as the client takes them.
    pub(super) async fn deliver(&mut self) -> Result<(), Close> {
        self.take_deliveries();
        let may_send = !self.client.out.is_backlogged();
        let is_replaying = may_send && !self.replays.is_empty();
        if is_replaying {
            Box::pin(self.replay()).await?;
        }
        if may_send && self.replays.is_empty() {
            self.outbox.promote(self.settings.window, TURN_BYTES);
            if !self.encoder.is_5() {
                self.outbox.mark_waiting(self.settings.window);
            }
        }
        if self.outbox.repeat_at().is_some() {
            self.outbox.repeat_releases(clock::now(), self.settings.ack_wait, may_send);
        }
        let (actions, must_save) = self.outbox.take_actions();
        if must_save && !self.record.clean {
            self.flush();
            Box::pin(self.save()).await?;
        }
        self.perform(actions);
        if is_replaying {
            shared(&self.client).release(&self.client.out);
            self.publisher.mark_dirty(&self.client.out);
        }
        self.mailbox.set_queued_bytes(self.outbox.queued_bytes());
        let mut has_more = self.outbox.queued_bytes() > 0 || !self.replays.is_empty();
        if !self.members.is_empty() {
            let room = if may_send && !has_more { self.outbox.room(self.settings.window) } else { 0 };
            Box::pin(self.pull(room)).await;
            has_more |= !may_send;
        }
        let pause = if may_send { Duration::ZERO } else { BACKLOG_POLL };
        self.backlog_poll =
            (has_more && self.outbox.has_room(self.settings.window)).then(|| clock::now() + pause);
        Ok(())
    }

    fn take_deliveries(&mut self) {
        if !std::mem::replace(&mut self.are_inboxes_checked, true) {
            self.detach_forbidden();
        }
        // A repeated delivery may precede its confirmation, and must still find the exchange.
        let open = &mut self.confirmations.open;
        let is_answered = |_: &Source, (_, pending): &mut (Owned, Option<Pending>)| {
            pending.as_mut().and_then(Pending::try_reply).is_some()
        };
        let confirmed: Vec<_> = open.extract_if(is_answered).map(|(source, _)| source).collect();
        for arrival in self.mailbox.take() {
            match arrival {
                Arrival::Stored(key, outgoing)
                    if outgoing.origin.as_ref().is_some_and(|(own, _)| is_shared(&own.consumer)) =>
                {
                    self.offer_shared(&key, outgoing);
                }
                Arrival::Stored(sid, outgoing) => self.offer(&sid, outgoing),
                Arrival::Response(number, response) => self.respond(number, &response),
            }
        }
        self.expire_requests();
        for source in &confirmed {
            self.outbox.confirmed(source);
        }
        if self.confirmations.open.is_empty() {
            self.confirmations = Confirmations::default();
        } else if self.confirmations.repeat_at.is_some_and(|at| at <= clock::now()) {
            for (source, (request, _)) in std::mem::take(&mut self.confirmations).open {
                self.confirm(source, request);
            }
        }
    }

    fn offer(&mut self, sid: &str, outgoing: Outgoing) {
        let Some((source, _)) = &outgoing.origin else { return };
        let is_current = self.record.cons.get(sid).is_some_and(|own| *own.durable_name == *source.consumer);
        let Some(granted) = self.record.qos(sid).filter(|_| is_current && self.inboxes.contains_key(sid))
        else {
            return;
        };
        let flags = self.record.options(sid).flags(outgoing.message.headers(), &self.mark);
        let flags = flags.filter(|_| self.may_receive(sid, outgoing.message.subject()));
        let (qos, is_duplicate) = (outgoing.flags.qos.min(granted), outgoing.flags.is_duplicate);
        self.enqueue(outgoing, flags.map(|flags| Flags { qos, is_duplicate, ..flags }));
    }

    /// Queues a consumer's message with these flags. Without flags, or if it has expired, it is only acknowledged.
    pub(super) fn enqueue(&mut self, outgoing: Outgoing, flags: Option<Flags>) {
        let Some((source, ack)) = &outgoing.origin else { return };
        match flags.filter(|_| !outgoing.message.is_expired() || self.outbox.contains(source)) {
            // MQTT 5 allows a repetition only on a new connection.
            Some(flags) => {
                let may_repeat = !self.encoder.is_5() && !self.client.out.is_backlogged();
                self.outbox.offer(Outgoing { flags, ..outgoing }, may_repeat);
            }
            None => self.account.store.requests.notify(&mut self.publisher, ack, b""),
        }
    }

    /// Whether a stored message may go to a subscription.
    pub(super) fn may_receive(&self, sid: &str, subject: &[u8]) -> bool {
        !topic::is_hidden(sid.as_bytes(), subject)
            && Topic::new(subject).is_some()
            && self.binding.permissions.as_ref().is_none_or(|rules| rules.can_subscribe(subject, None))
    }

    /// Sends the packets and acknowledgements of the outbox. The caller must flush.
    pub(super) fn perform(&mut self, actions: Vec<Action>) {
        let mut tally = Tally::default();
        for action in actions {
            match action {
                Action::Publish(flags, message) => {
                    // The client may already have a repeated QoS 2 message, and then waits for the rest of the exchange.
                    let is_due =
                        !message.is_expired() || (flags.is_duplicate && flags.qos == Qos::ExactlyOnce);
                    if !(is_due && self.send_message(&message.content(), flags, &mut tally)) {
                        self.outbox.discard(flags.id);
                        self.mailbox.wake.notify_one();
                    }
                }
                Action::Release(id) => {
                    self.send(&encode::ack(Ack::Release, id));
                    if !self.encoder.is_5() {
                        self.outbox.note_release(id, clock::now(), self.settings.ack_wait);
                    }
                }
                Action::Acknowledge(ack) => {
                    self.account.store.requests.notify(&mut self.publisher, &ack, b"")
                }
                Action::Confirm(source, ack) => self.confirm(source, Owned::new(&[&ack], b"", b"")),
            }
        }
        self.count_sent(&tally);
    }

    /// Appends a PUBLISH. Returns false if the client cannot take its size or its topic.
    pub(super) fn send_message(&mut self, content: &Content<'_>, flags: Flags, tally: &mut Tally) -> bool {
        if shared(&self.client).append(&self.client.out, content, flags).is_none() {
            self.clients.bus().stats.mqtt_undeliverable.fetch_add(1, Relaxed);
            return false;
        }
        if trace::is_on() {
            let id = flags.id.to_string();
            trace::sent(&self.client, content.subject, id.as_bytes(), None, content.payload.len());
        }
        self.publisher.mark_dirty(&self.client.out);
        tally.sent.add(content.payload.len());
        true
    }

    pub(super) fn count_sent(&self, tally: &Tally) {
        if tally.sent.messages > 0 {
            self.client.touch();
            self.clients.bus().stats.add(tally, false);
            let traffic = &self.binding.account.traffic;
            traffic.sent_messages.fetch_add(tally.sent.messages, Relaxed);
            traffic.sent_bytes.fetch_add(tally.sent.bytes, Relaxed);
        }
    }

    fn confirm(&mut self, source: Source, request: Owned) {
        if !self.outbox.contains(&source) {
            return;
        }
        let requests = &self.account.store.requests;
        let pending = requests.send(&mut self.publisher, &request, PLAIN, Some(&self.mailbox.wake));
        self.confirmations.open.insert(source, (request, pending));
        self.confirmations.repeat_at.get_or_insert_with(|| clock::now() + self.settings.timeout / 2);
    }
}
