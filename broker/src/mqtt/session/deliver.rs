//! Messages to the client that come from JetStream: QoS 1 and 2, and in turn with them retained messages.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use protocol::mqtt::topic::{self, Topic};
use protocol::mqtt::{Ack, encode};

use super::{Session, shared};
use crate::base::{Tally, clock};
use crate::bus::{MqttClient, trace};
use crate::mqtt::close::Close;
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
        let has_more = self.outbox.queued_bytes() > 0 || !self.replays.is_empty();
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
        for (sid, outgoing) in self.mailbox.take() {
            self.offer(&sid, outgoing);
        }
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

    fn offer(&mut self, sid: &str, mut outgoing: Outgoing) {
        let Some((source, ack)) = &outgoing.origin else { return };
        let is_current = self.record.cons.get(sid).is_some_and(|own| *own.durable_name == *source.consumer);
        let Some(granted) = self.record.qos(sid).filter(|_| is_current && self.inboxes.contains_key(sid))
        else {
            return;
        };
        if self.may_receive(sid, outgoing.message.subject()) {
            outgoing.qos = outgoing.qos.min(granted);
            self.outbox.offer(outgoing, !self.client.out.is_backlogged());
        } else {
            self.account.store.requests.notify(&mut self.publisher, ack, b"");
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
                    let (subject, payload) = (message.subject(), message.body());
                    if trace::is_on() {
                        trace::sent(
                            &self.client,
                            subject,
                            flags.id.to_string().as_bytes(),
                            None,
                            payload.len(),
                        );
                    }
                    MqttClient::append(&self.client.out, subject, flags, payload);
                    self.publisher.mark_dirty(&self.client.out);
                    tally.sent.add(payload.len());
                }
                Action::Release(id) => {
                    self.send(&encode::ack(Ack::Release, id));
                    self.outbox.note_release(id, clock::now(), self.settings.ack_wait);
                }
                Action::Acknowledge(ack) => {
                    self.account.store.requests.notify(&mut self.publisher, &ack, b"")
                }
                Action::Confirm(source, ack) => self.confirm(source, Owned::new(&[&ack], b"", b"")),
            }
        }
        if tally.sent.messages > 0 {
            self.client.touch();
            self.clients.bus().stats.add(&tally, false);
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
