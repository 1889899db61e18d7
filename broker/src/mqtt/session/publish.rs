//! Messages from the client.
//!
//! A persistent session stores a QoS 2 message under its packet identifier, and forwards it on PUBREL with a
//! message id made from that copy's position. The copy is deleted only afterwards, so a PUBREL that is repeated
//! on another server neither loses nor duplicates the message. A clean session cannot be resumed, so it forwards
//! the message at once and remembers only the identifier.

use std::collections::VecDeque;

use api::jetstream::stream::StoredMessage;
use protocol::error::CloseReason;
use protocol::mqtt::sparkplug::{self, Kind};
use protocol::mqtt::{Ack, Publish, Qos, encode, headers, topic};
use routing::account::Mapped;

use super::{Session, lookahead};
use crate::base::clock;
use crate::bus::Message;
use crate::mqtt::close::{Close, quoted};
use crate::mqtt::message::{Owned, Publication, UNRELEASED, is_reserved};
use crate::mqtt::pipeline::{Entry, Purpose, Reply, Sender, Step};
use crate::mqtt::reader::Reader;
use crate::mqtt::store::{self, Query};

/// The messages that were read ahead for PUBREL packets, in the order of the packets.
#[derive(Debug)]
pub(super) struct Prefetched {
    messages: VecDeque<(u16, Option<StoredMessage>)>,
    reader: Reader,
}

impl Session {
    /// Whether a PUBLISH must wait for the end of an earlier exchange with its identifier.
    #[inline]
    pub(super) fn must_wait(&self, publish: &Publish<'_>) -> bool {
        publish.qos == Qos::ExactlyOnce && !self.record.clean && self.pipeline.has_exchange(publish.id)
    }

    /// PUBLISH.
    #[inline]
    pub(super) fn publish(&mut self, publish: &Publish<'_>) -> Result<(), Close> {
        let mut scratch = std::mem::take(&mut self.scratch);
        let outcome = self.publish_with(publish, &mut scratch);
        self.scratch = scratch;
        outcome
    }

    #[inline]
    fn publish_with(&mut self, publish: &Publish<'_>, scratch: &mut Vec<u8>) -> Result<(), Close> {
        let Publish { qos, retain, payload, id, .. } = *publish;
        let is_allowed = self.admit(publish, scratch)?;
        let is_plain = qos == Qos::AtMostOnce && !retain && sparkplug::kind(scratch) != Some(Kind::Birth);
        if is_allowed && is_plain && !self.pipeline.holds_deliveries() {
            let (subject_len, headers) = (scratch.len(), headers::plain(qos));
            scratch.extend_from_slice(headers);
            scratch.extend_from_slice(payload);
            let (subject, payload) = scratch.split_at(subject_len);
            self.send_live(Message { subject, reply: None, header_len: headers.len(), payload });
            return Ok(());
        }
        let publication = Publication { subject: scratch, qos, retain, payload };
        let ack = if qos == Qos::ExactlyOnce { Ack::Received } else { Ack::Accepted };
        let mut entry = Entry::new((id != 0).then_some(Reply::Ack(ack, id)));
        match qos {
            // A refused message is acknowledged too, or the client would repeat it forever.
            _ if !is_allowed => {}
            Qos::ExactlyOnce if id != 0 && !self.record.clean => {
                entry.write(Purpose::Hold, publication.unreleased(&self.unreleased_subject(id)));
            }
            Qos::ExactlyOnce if id != 0 && !self.unreleased.insert(id) => {}
            Qos::ExactlyOnce => self.forward(publication, &self.clients.bus().event_id(), &mut entry),
            Qos::AtMostOnce | Qos::AtLeastOnce => self.forward(publication, "", &mut entry),
        }
        self.push(entry);
        Ok(())
    }

    /// Checks and counts a message, and leaves its mapped subject in `subject`. Returns false to drop it.
    #[inline]
    fn admit(&mut self, publish: &Publish<'_>, subject: &mut Vec<u8>) -> Result<bool, Close> {
        subject.clear();
        topic::to_subject(publish.topic, subject).map_err(|error| {
            Close::violation(format_args!("invalid topic {}: {error}", quoted(publish.topic)))
        })?;
        let size = headers::plain(publish.qos).len() + publish.payload.len();
        let is_rejected = publish.qos == Qos::ExactlyOnce && self.settings.rejects_qos_2;
        if size > self.settings.payload_max || subject.len() > self.settings.subject_max || is_rejected {
            return Err(self.explain_refusal(publish, size, subject.len()));
        }
        self.received.add(size);
        self.publisher.count_received(&self.binding.account, size);
        if let Some(mappings) = &self.mappings {
            match mappings.select(subject, self.publisher.random()) {
                Mapped::Unchanged => {}
                Mapped::To(mapped) => *subject = mapped.to_vec(),
                Mapped::Lost => return Ok(false),
            }
        }
        Ok(self.may_publish(subject))
    }

    #[cold]
    fn explain_refusal(&self, publish: &Publish<'_>, size: usize, subject_len: usize) -> Close {
        let (topic, max) = (quoted(publish.topic), self.settings.payload_max);
        if size > max {
            let error =
                format_args!("message on {topic} has {size} bytes with its header; max_payload is {max}");
            Close::error(CloseReason::MaximumMessagePayloadExceeded, error)
        } else if subject_len > self.settings.subject_max {
            let max = self.settings.subject_max;
            let error = format_args!("subject of {topic} has {subject_len} bytes; max_control_line is {max}");
            Close::error(CloseReason::MaximumControlLineExceeded, error)
        } else {
            Close::violation(format_args!("reject_qos2_publish forbids the message with QoS 2 on {topic}"))
        }
    }

    #[inline]
    fn may_publish(&mut self, subject: &[u8]) -> bool {
        let rights = self.binding.permissions.as_deref().map(|permissions| (permissions, None));
        let is_allowed = !is_reserved(subject)
            && self.guard.check(&self.binding.account, rights, (subject, None), clock::now).is_ok();
        if !is_allowed {
            self.log_violation("Publish", subject);
        }
        is_allowed
    }

    #[inline]
    fn send_live(&mut self, message: Message<'_>) {
        self.publisher.send_from_client(&self.binding.account, &self.client, message);
    }

    /// Adds the writes and deliveries of a message to `entry`. A non-empty `id` makes its writes idempotent.
    fn forward(&mut self, publication: Publication<'_>, id: &str, entry: &mut Entry) {
        if publication.qos != Qos::AtMostOnce {
            entry.write(Purpose::Store, publication.stored(id));
        }
        let is_birth = sparkplug::kind(publication.subject) == Some(Kind::Birth);
        let certificate = is_birth.then(|| [sparkplug::CERTIFICATES, publication.subject].concat());
        // Sparkplug forbids RETAIN on a birth message, so such a message is neither retained nor certified.
        let retained = match (&certificate, publication.retain) {
            (None, true) => Some(publication),
            (Some(subject), false) => Some(Publication { subject, retain: true, ..publication }),
            (None, false) | (Some(_), true) => None,
        };
        if let Some(retained) = retained {
            let purpose = if retained.payload.is_empty() { Purpose::ClearRetained } else { Purpose::Store };
            let user = self.binding.user.as_deref().unwrap_or_default();
            entry.write(purpose, retained.retained(id, &self.record.origin, user));
            if is_birth && !retained.payload.is_empty() {
                entry.deliveries.push(Owned::new(&[retained.subject], b"", retained.payload));
            }
        }
        // Storing first means that a new subscriber gets a retained message from the stream if not directly.
        if retained.is_some() || entry.released.is_some() || self.pipeline.holds_deliveries() {
            entry.deliveries.push(publication.live());
        } else {
            self.send_live(publication.live().message());
        }
    }

    /// The PUBREL at the start of `input`.
    pub(super) async fn release(&mut self, id: u16, input: &[u8]) -> Result<(), Close> {
        let mut entry = Entry::new(Some(Reply::Ack(Ack::Complete, id)));
        if self.record.clean {
            self.unreleased.remove(&id);
            self.push(entry);
            return Ok(());
        }
        if let Some(stored) = self.unreleased_message(id, input).await? {
            entry.released = Some(stored.seq);
            // Sequences alone would repeat after the stream was recreated or restored.
            let message_id = format!("q2-{}-{}", stored.seq, stored.time);
            match Publication::from_unreleased(&stored) {
                // Permissions may have changed, and another user may have stored it.
                Some(publication) if !self.may_publish(publication.subject) => {}
                Some(publication) => self.forward(publication, &message_id, &mut entry),
                None => self
                    .log_error(format_args!("Dropping the invalid message {} of $MQTT_qos2in", stored.seq)),
            }
        }
        self.push(entry);
        // A long run of PUBREL packets must not hold up the first PUBCOMP.
        self.advance_pipeline()
    }

    /// Reads the message of a PUBREL, together with those of the PUBREL packets that follow it in `input`.
    async fn unreleased_message(&mut self, id: u16, input: &[u8]) -> Result<Option<StoredMessage>, Close> {
        let mut prefetched = self.prefetched.take().unwrap_or_else(|| {
            let reader = Reader::new(&self.account, store::UNRELEASED);
            Box::new(Prefetched { messages: VecDeque::new(), reader })
        });
        let Prefetched { messages, reader } = &mut *prefetched;
        if messages.front().is_none_or(|(own, _)| *own != id) {
            if self.pipeline.has_exchange(id) {
                self.drain_pipeline().await?;
            }
            let ids = lookahead::releases(input, self.limits()).take(reader.concurrency());
            let ids: Vec<_> = ids.take_while(|id| !self.pipeline.has_exchange(*id)).collect();
            let subjects: Vec<_> = ids.iter().map(|id| self.unreleased_subject(*id)).collect();
            let queries: Vec<_> = subjects.iter().map(|subject| Query::Last(subject)).collect();
            *messages = ids.into_iter().zip(reader.get(&queries).await?).collect();
        }
        let (_, stored) = messages.pop_front().unwrap_or_else(|| unreachable!("the first query is answered"));
        if messages.is_empty() {
            reader.release();
        }
        self.prefetched = Some(prefetched);
        Ok(stored)
    }

    fn unreleased_subject(&self, id: u16) -> String {
        format!("{UNRELEASED}{}.{id}", self.record.id)
    }

    pub(super) async fn publish_will(&mut self) -> Result<(), Close> {
        let Some(will) = self.will.take() else { return Ok(()) };
        let (qos, retain) = (will.qos, will.retain);
        self.publish(&Publish { topic: will.topic.as_bytes(), id: 0, qos, retain, payload: &will.payload })?;
        self.drain_pipeline().await
    }

    /// Answers after the packets that arrived earlier.
    pub(super) fn reply_in_order(&mut self, reply: Reply) {
        if self.pipeline.is_empty() {
            self.reply(reply);
        } else {
            self.push(Entry::new(Some(reply)));
        }
    }

    fn reply(&mut self, reply: Reply) {
        match reply {
            Reply::Ack(ack, id) => self.send(&encode::ack(ack, id)),
            Reply::Ping => self.send(&encode::PING_RESPONSE),
        }
    }

    fn push(&mut self, entry: Entry) {
        let (store, wake) = (&self.account.store, &self.mailbox.wake);
        self.pipeline.push(entry, &mut Sender { store, publisher: &mut self.publisher, wake });
    }

    pub(super) fn advance_pipeline(&mut self) -> Result<(), Close> {
        loop {
            let (store, wake) = (&self.account.store, &self.mailbox.wake);
            match self.pipeline.next(&mut Sender { store, publisher: &mut self.publisher, wake })? {
                Some(Step::Deliver(messages)) => {
                    messages.iter().for_each(|owned| self.send_live(owned.message()))
                }
                Some(Step::Reply(reply)) => self.reply(reply),
                None => return Ok(()),
            }
        }
    }

    /// Waits until every packet in the pipeline is finished.
    pub(super) async fn drain_pipeline(&mut self) -> Result<(), Close> {
        loop {
            self.advance_pipeline()?;
            self.flush();
            let Some(deadline) = self.pipeline.deadline(self.settings.timeout) else { return Ok(()) };
            // The pipeline checks the time itself.
            let _ = tokio::time::timeout_at(deadline.into(), self.mailbox.wake.notified()).await;
        }
    }
}
