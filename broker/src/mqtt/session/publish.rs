//! Messages from the client.
//!
//! A persistent session stores a QoS 2 message under its packet identifier, and forwards it on PUBREL with a
//! message id made from that copy's position. The copy is deleted only afterwards, so a PUBREL that is repeated
//! on another server neither loses nor duplicates the message. A clean session cannot be resumed, so it forwards
//! the message at once and remembers only the identifier. So does the answer to a NATS request, since the
//! permission for it ends with the connection too.

use std::collections::VecDeque;

use api::jetstream::stream::StoredMessage;
use protocol::error::CloseReason;
use protocol::mqtt::headers::{self, Metadata, PROPERTIES_BYTES_MAX};
use protocol::mqtt::sparkplug::{self, Kind};
use protocol::mqtt::{Ack, Publish, Qos, Reason, encode, topic};
use routing::account::Mapped;

use super::{Session, lookahead};
use crate::base::clock;
use crate::bus::{Binding, Message};
use crate::mqtt::close::{Close, quoted};
use crate::mqtt::forward;
use crate::mqtt::message::{Publication, Stamp, UNRELEASED, is_reserved};
use crate::mqtt::pipeline::{ENTRIES_MAX, Entry, Purpose, Reply, Sender, Step};
use crate::mqtt::reader::Reader;
use crate::mqtt::store::{self, Query};

/// The messages that were read ahead for PUBREL packets, in the order of the packets.
#[derive(Debug)]
pub(super) struct Prefetched {
    messages: VecDeque<(u16, Option<StoredMessage>)>,
    reader: Reader,
}

/// The state of an incoming QoS 2 message before its PUBREL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unreleased {
    Stored,
    Forwarded,
}

/// The outcome of the checks of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Permitted,
    /// Only `allow_responses` permits it, and has counted it.
    Response,
    /// A mapping drops it.
    Lost,
    Refused(Reason),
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
        let metadata = &self.metadata(publish);
        let headers = metadata.live_block(qos, retain);
        let verdict = self.admit(publish, headers.len(), scratch)?;
        let is_plain = qos == Qos::AtMostOnce && !retain && sparkplug::kind(scratch) != Some(Kind::Birth);
        if verdict == Verdict::Permitted && is_plain && !self.pipeline.holds_deliveries() {
            let (subject_len, reply) = (scratch.len(), self.reply_subject(metadata));
            scratch.extend_from_slice(&headers);
            scratch.extend_from_slice(payload);
            let (subject, payload) = scratch.split_at(subject_len);
            let reply = reply.as_deref().map(str::as_bytes);
            self.send_live(Message { subject, reply, header_len: headers.len(), payload });
            return Ok(());
        }
        self.publish_in_order(Publication { subject: scratch, qos, retain, payload, metadata }, id, verdict)
    }

    /// Passes a message through the pipeline. Its identifier is zero for QoS 0 and for a will.
    fn publish_in_order(
        &mut self,
        publication: Publication<'_>,
        id: u16,
        verdict: Verdict,
    ) -> Result<(), Close> {
        let is_exchange = publication.qos == Qos::ExactlyOnce && id != 0;
        let ack = if is_exchange { Ack::Received } else { Ack::Accepted };
        let known = if is_exchange { self.unreleased.get(&id).copied() } else { None };
        let mut entry = Entry::new((id != 0).then_some(Reply::Ack(ack, id)));
        entry.may_fail = id != 0 && self.encoder.is_5();
        match verdict {
            Verdict::Lost => {}
            _ if known == Some(Unreleased::Forwarded) => {}
            // MQTT 3.1.1 acknowledges a refused message too, or the client would repeat it forever.
            Verdict::Refused(reason) => entry.reply = entry.reply.map(|_| Reply::Rejection(ack, id, reason)),
            Verdict::Permitted if is_exchange && !self.record.clean => {
                self.await_release(id, Unreleased::Stored)?;
                entry.write(Purpose::Hold, publication.unreleased(&self.unreleased_subject(id)));
            }
            _ if publication.qos == Qos::ExactlyOnce => {
                if is_exchange {
                    self.await_release(id, Unreleased::Forwarded)?;
                }
                self.forward(publication, &self.clients.bus().event_id(), &mut entry);
            }
            _ => self.forward(publication, "", &mut entry),
        }
        self.push(entry);
        Ok(())
    }

    /// Records a QoS 2 exchange. QoS 1 cannot exceed the Receive Maximum, because a full pipeline stops the reading.
    fn await_release(&mut self, id: u16, state: Unreleased) -> Result<(), Close> {
        if self.encoder.is_5() || state == Unreleased::Forwarded {
            self.unreleased.insert(id, state);
        }
        if self.encoder.is_5() && self.unreleased.len() > ENTRIES_MAX.into() {
            let error =
                format_args!("more than the Receive Maximum of {ENTRIES_MAX} messages wait for PUBREL");
            return Err(Close::refuse(Reason::ReceiveMaximumExceeded, error));
        }
        Ok(())
    }

    /// The parts of a message that travel in headers.
    #[inline]
    pub(super) fn metadata(&self, publish: &Publish<'_>) -> Metadata {
        let mut metadata = Metadata::default();
        if !publish.properties.is_empty() {
            metadata.properties = publish.properties.forwarded();
            metadata.start_expiry(clock::unix_millis());
        }
        if self.marks_messages {
            metadata.sender.push_str(&self.mark);
        }
        metadata
    }

    /// Checks and counts a message whose headers have `header_len` bytes, and leaves its mapped subject in `subject`.
    #[inline]
    pub(super) fn admit(
        &mut self,
        publish: &Publish<'_>,
        header_len: usize,
        subject: &mut Vec<u8>,
    ) -> Result<Verdict, Close> {
        subject.clear();
        self.aliases.resolve(publish, subject)?;
        // The mark of a retained message does not lower the limit of MQTT 3.1.1.
        let header_len = if self.encoder.is_5() { header_len } else { headers::plain(publish.qos).len() };
        let size = header_len + publish.payload.len();
        if size > self.settings.payload_max
            || subject.len() > self.settings.subject_max
            || publish.properties.as_bytes().len() > PROPERTIES_BYTES_MAX
            || publish.properties.disallowed().is_some()
            || (publish.qos == Qos::ExactlyOnce && self.settings.rejects_qos_2)
        {
            return self.refuse(publish, size, subject.len());
        }
        if self.encoder.is_5()
            && let Some(character) = topic::disallowed(subject)
        {
            let subject = quoted(subject);
            self.log_error(format_args!("the topic of {subject} has the character {character:?}; remove it"));
            return Ok(Verdict::Refused(Reason::InvalidTopicName));
        }
        self.received.add(size);
        self.publisher.count_received(&self.binding.account, size);
        if let Some(mappings) = &self.mappings {
            match mappings.select(subject, self.publisher.random()) {
                Mapped::Unchanged => {}
                Mapped::To(mapped) => *subject = mapped.to_vec(),
                Mapped::Lost => return Ok(Verdict::Lost),
            }
        }
        Ok(self.check_permission(subject))
    }

    #[cold]
    fn refuse(&self, publish: &Publish<'_>, size: usize, subject_len: usize) -> Result<Verdict, Close> {
        let (topic, max) = (quoted(publish.topic), self.settings.payload_max);
        let error = if size > max {
            format!("message on {topic} has {size} bytes with its header; max_payload is {max}")
        } else if let Some(character) = publish.properties.disallowed() {
            format!("message on {topic} has the character {character:?} in a property; remove or escape it")
        } else {
            let size = publish.properties.as_bytes().len();
            format!("message on {topic} has {size} bytes of properties; the limit is {PROPERTIES_BYTES_MAX}")
        };
        if size > max && !self.encoder.is_5() {
            Err(Close::error(CloseReason::MaximumMessagePayloadExceeded, error))
        } else if subject_len > self.settings.subject_max {
            let max = self.settings.subject_max;
            let error = format_args!("subject of {topic} has {subject_len} bytes; max_control_line is {max}");
            Err(Close::error(CloseReason::MaximumControlLineExceeded, error))
        } else if publish.qos == Qos::ExactlyOnce && self.settings.rejects_qos_2 {
            let error = format_args!("reject_qos2_publish forbids the message with QoS 2 on {topic}");
            Err(Close::refuse(Reason::QosNotSupported, error))
        } else {
            // The packet is within the announced size, so the client has done nothing wrong.
            self.log_error(format_args!("{error}"));
            Ok(Verdict::Refused(Reason::ImplementationSpecific))
        }
    }

    #[inline]
    fn check_permission(&mut self, subject: &[u8]) -> Verdict {
        let Binding { account, permissions, responses, .. } = &*self.binding;
        let mut allows = |responses| {
            let rights = permissions.as_deref().map(|permissions| (permissions, responses));
            !is_reserved(subject) && self.guard.check(account, rights, (subject, None), clock::now).is_ok()
        };
        if allows(None) {
            Verdict::Permitted
        } else if self.encoder.is_5() && allows(responses.as_deref()) {
            Verdict::Response
        } else {
            self.log_violation("Publish", subject);
            Verdict::Refused(Reason::NotAuthorized)
        }
    }

    #[inline]
    fn send_live(&mut self, message: Message<'_>) {
        self.publisher.send_from_client(&self.binding.account, &self.client, message);
    }

    /// Adds the writes and deliveries of a message to `entry`. A non-empty `id` makes its writes idempotent.
    fn forward(&mut self, publication: Publication<'_>, id: &str, entry: &mut Entry) {
        let (store, user) = (&self.account.store, self.binding.user.as_deref().unwrap_or_default());
        let stamp = Stamp { id, server: &store.server, user, allows_ttl: store.allows_ttl() };
        let is_retained = forward::add_writes(publication, &stamp, entry);
        let live = publication.live().with_reply(self.reply_subject(publication.metadata));
        if is_retained || entry.released.is_some() || self.pipeline.holds_deliveries() {
            entry.deliveries.push(live);
        } else {
            self.send_live(live.message());
        }
    }

    /// The PUBREL at the start of `input`.
    pub(super) async fn release(&mut self, id: u16, input: &[u8]) -> Result<(), Close> {
        let mut entry = Entry::new(Some(Reply::Ack(Ack::Complete, id)));
        if self.unreleased.remove(&id) == Some(Unreleased::Forwarded) || self.record.clean {
            self.push(entry);
            return Ok(());
        }
        if let Some(stored) = self.unreleased_message(id, input).await? {
            entry.released = Some(stored.seq);
            // Sequences alone would repeat after the stream was recreated or restored.
            let message_id = format!("q2-{}-{}", stored.seq, stored.time);
            match Publication::from_unreleased(&stored, &Metadata::read(&stored.hdrs)) {
                // Permissions may have changed, and another user may have stored it.
                Some(publication)
                    if matches!(self.check_permission(publication.subject), Verdict::Refused(_)) => {}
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
        format!("{UNRELEASED}{}.{id}", self.record.token())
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
            Reply::Rejection(ack, id, reason) => self.send(&self.encoder.rejection(ack, id, reason)),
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
                Some(Step::Reply(Reply::Ack(ack, id), Some(error))) => {
                    self.log_error(format_args!("Cannot store a message: {error}"));
                    self.unreleased.remove(&id);
                    self.reply(Reply::Rejection(ack, id, Reason::QuotaExceeded));
                }
                Some(Step::Reply(reply, _)) => self.reply(reply),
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
