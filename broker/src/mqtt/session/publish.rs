//! Messages from the client.
//!
//! A persistent session stores a QoS 2 message under its packet identifier, and forwards it on PUBREL with a
//! message id made from that copy's position. The copy is deleted only afterwards, so a PUBREL that is repeated
//! on another server neither loses nor duplicates the message; `releases` deletes it if that was interrupted. A clean session cannot be resumed, so it forwards
//! the message at once and remembers only the identifier. So does the answer to a NATS request, since the
//! permission for it ends with the connection too.

use std::collections::VecDeque;

use api::jetstream::stream::StoredMessage;
use hashbrown::HashMap;
use protocol::mqtt::headers::Metadata;
use protocol::mqtt::sparkplug::{self, Kind};
use protocol::mqtt::{Ack, Publish, Qos, Reason, encode};

use super::admission::{Verdict, admit, check_permission, metadata, stamp};
use super::context::Context;
use super::lookahead;
use super::responses::Responses;
use crate::bus::Message;
use crate::mqtt::aliases::Aliases;
use crate::mqtt::close::Close;
use crate::mqtt::message::{Publication, Stamp, UNRELEASED, release_id};
use crate::mqtt::pipeline::{ENTRIES_MAX, Entry, Pipeline, Purpose, Reply, Sender, Step};
use crate::mqtt::reader::Reader;
use crate::mqtt::store::{self, Query};
use crate::mqtt::{exporters, forward};

/// The messages that were read ahead for PUBREL packets, in the order of the packets.
#[derive(Debug)]
struct Prefetched {
    messages: VecDeque<(u16, Option<StoredMessage>)>,
    reader: Reader,
}

/// The state of an incoming QoS 2 message before its PUBREL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unreleased {
    Stored,
    Forwarded,
}

/// The messages from the client that are in progress.
#[derive(Debug)]
pub(super) struct Inbound {
    pub(super) pipeline: Pipeline,
    pub(super) responses: Responses,
    /// The subject and the message of the current PUBLISH.
    scratch: Vec<u8>,
    aliases: Aliases,
    /// The QoS 2 messages that wait for PUBREL. For MQTT 3.1.1, it lacks the stored ones.
    unreleased: HashMap<u16, Unreleased>,
    /// The stored messages of the PUBREL packets in the read buffer.
    prefetched: Option<Box<Prefetched>>,
}

impl Inbound {
    pub(super) fn new(cx: &Context) -> Self {
        Self {
            pipeline: Pipeline::new(cx.account.memory.share()),
            responses: Responses::default(),
            scratch: Vec::new(),
            aliases: Aliases::default(),
            unreleased: HashMap::new(),
            prefetched: None,
        }
    }

    /// Frees the memory that an idle connection does not need.
    pub(super) fn shrink(&mut self) {
        self.free_scratch();
        self.pipeline.shrink();
        self.unreleased.shrink_to_fit();
        self.prefetched = None;
    }

    pub(super) fn free_scratch(&mut self) {
        self.scratch = Vec::new();
    }

    /// Whether a PUBLISH must wait for the end of an earlier exchange with its identifier.
    #[inline]
    pub(super) fn must_wait(&self, cx: &Context, publish: &Publish<'_>) -> bool {
        publish.qos == Qos::ExactlyOnce && !cx.record.clean && self.pipeline.has_exchange(publish.id)
    }

    /// PUBLISH.
    #[inline(always)]
    pub(super) fn publish(&mut self, cx: &mut Context, publish: &Publish<'_>) -> Result<(), Close> {
        let mut scratch = std::mem::take(&mut self.scratch);
        let outcome = self.publish_with(cx, publish, &mut scratch);
        self.scratch = scratch;
        outcome
    }

    #[inline(always)]
    fn publish_with(
        &mut self,
        cx: &mut Context,
        publish: &Publish<'_>,
        scratch: &mut Vec<u8>,
    ) -> Result<(), Close> {
        let Publish { qos, retain, payload, id, .. } = *publish;
        let metadata = &mut metadata(cx, publish);
        let mut headers = metadata.live_block(qos, retain);
        let mut verdict = admit(cx, &mut self.aliases, publish, headers.len(), scratch)?;
        if cx.stamps.is_some() {
            verdict = stamp(cx, publish, (scratch, verdict), metadata)?;
            headers = metadata.live_block(qos, retain);
        }
        let is_plain = qos == Qos::AtMostOnce && !retain && sparkplug::kind(scratch) != Some(Kind::Birth);
        if verdict == Verdict::Permitted && is_plain && !self.pipeline.holds_deliveries() {
            let (subject_len, reply) = (scratch.len(), self.responses.reply_subject(cx, metadata));
            scratch.extend_from_slice(&headers);
            scratch.extend_from_slice(payload);
            let (subject, payload) = scratch.split_at(subject_len);
            let reply = reply.as_deref().map(str::as_bytes);
            send_live(cx, Message { subject, reply, header_len: headers.len(), payload });
            return Ok(());
        }
        self.publish_in_order(
            cx,
            Publication { subject: scratch, qos, retain, payload, metadata },
            id,
            verdict,
        )
    }

    /// Passes a message through the pipeline. Its identifier is zero for QoS 0 and for a will.
    fn publish_in_order(
        &mut self,
        cx: &mut Context,
        publication: Publication<'_>,
        id: u16,
        verdict: Verdict,
    ) -> Result<(), Close> {
        let is_exchange = publication.qos == Qos::ExactlyOnce && id != 0;
        let ack = if is_exchange { Ack::Received } else { Ack::Accepted };
        let known = if is_exchange { self.unreleased.get(&id).copied() } else { None };
        let mut entry = Entry::new((id != 0).then_some(Reply::Ack(ack, id)));
        entry.may_fail = id != 0 && cx.encoder.is_5();
        match verdict {
            Verdict::Lost => {}
            _ if known == Some(Unreleased::Forwarded) => {}
            // MQTT 3.1.1 acknowledges a refused message too, or the client would repeat it forever.
            Verdict::Refused(reason) => entry.reply = entry.reply.map(|_| Reply::Rejection(ack, id, reason)),
            Verdict::Permitted if is_exchange && !cx.record.clean => {
                self.await_release(cx, id, Unreleased::Stored)?;
                entry.write(Purpose::Hold, publication.unreleased(&unreleased_subject(cx, id)));
            }
            _ if publication.qos == Qos::ExactlyOnce => {
                if is_exchange {
                    self.await_release(cx, id, Unreleased::Forwarded)?;
                }
                let message_id = cx.clients.bus().event_id();
                self.forward(cx, publication, &message_id, &mut entry);
            }
            _ => self.forward(cx, publication, "", &mut entry),
        }
        self.push(cx, entry);
        Ok(())
    }

    /// Records a QoS 2 exchange. QoS 1 cannot exceed the Receive Maximum, because a full pipeline stops the reading.
    fn await_release(&mut self, cx: &Context, id: u16, state: Unreleased) -> Result<(), Close> {
        if cx.encoder.is_5() || state == Unreleased::Forwarded {
            self.unreleased.insert(id, state);
        }
        if cx.encoder.is_5() && self.unreleased.len() > ENTRIES_MAX.into() {
            let error =
                format_args!("more than the Receive Maximum of {ENTRIES_MAX} messages wait for PUBREL");
            return Err(Close::refuse(Reason::ReceiveMaximumExceeded, error));
        }
        Ok(())
    }

    /// Adds the writes and deliveries of a message to `entry`. A non-empty `id` makes its writes idempotent.
    fn forward(&mut self, cx: &mut Context, publication: Publication<'_>, id: &str, entry: &mut Entry) {
        let (store, user) = (&cx.account.store, cx.binding.user.as_deref().unwrap_or_default());
        let stamp = Stamp { id, server: &store.server, user, allows_ttl: store.allows_ttl() };
        let is_retained = forward::add_writes(publication, &stamp, entry);
        let live = publication.live().with_reply(self.responses.reply_subject(cx, publication.metadata));
        // The copy of a request would lack the reply subject, which is the only way back from an exporting account.
        if publication.qos != Qos::AtMostOnce && live.message().reply.is_none() {
            for destination in
                exporters::destinations(&cx.account, &mut cx.publisher, publication.subject, id)
            {
                let copy = destination.copy(publication, (&cx.binding.account, &cx.client));
                entry.write_in(Some(destination.exporter), Purpose::Store, copy);
            }
        }
        if is_retained || entry.released.is_some() || self.pipeline.holds_deliveries() {
            entry.deliveries.push(live);
        } else {
            send_live(cx, live.message());
        }
    }

    /// The PUBREL at the start of `input`.
    pub(super) async fn release(&mut self, cx: &mut Context, id: u16, input: &[u8]) -> Result<(), Close> {
        let mut entry = Entry::new(Some(Reply::Ack(Ack::Complete, id)));
        if self.unreleased.remove(&id) == Some(Unreleased::Forwarded) || cx.record.clean {
            self.push(cx, entry);
            return Ok(());
        }
        if let Some(stored) = self.unreleased_message(cx, id, input).await? {
            entry.released = Some(stored.seq);
            let message_id = release_id(&stored);
            match Publication::from_unreleased(&stored, &Metadata::read(&stored.hdrs)) {
                // Permissions may have changed, and another user may have stored it.
                Some(publication)
                    if matches!(check_permission(cx, publication.subject), Verdict::Refused(_)) => {}
                Some(publication) => self.forward(cx, publication, &message_id, &mut entry),
                None => {
                    cx.log_error(format_args!("Dropping the invalid message {} of $MQTT_qos2in", stored.seq))
                }
            }
        }
        self.push(cx, entry);
        // A long run of PUBREL packets must not hold up the first PUBCOMP.
        self.advance_pipeline(cx)
    }

    /// Reads the message of a PUBREL, together with those of the PUBREL packets that follow it in `input`.
    async fn unreleased_message(
        &mut self,
        cx: &mut Context,
        id: u16,
        input: &[u8],
    ) -> Result<Option<StoredMessage>, Close> {
        let mut prefetched = self.prefetched.take().unwrap_or_else(|| {
            let reader = Reader::new(&cx.account, store::UNRELEASED);
            Box::new(Prefetched { messages: VecDeque::new(), reader })
        });
        let Prefetched { messages, reader } = &mut *prefetched;
        if messages.front().is_none_or(|(own, _)| *own != id) {
            if self.pipeline.has_exchange(id) {
                self.drain_pipeline(cx).await?;
            }
            let ids = lookahead::releases(input, cx.limits()).take(reader.concurrency());
            let ids: Vec<_> = ids.take_while(|id| !self.pipeline.has_exchange(*id)).collect();
            let subjects: Vec<_> = ids.iter().map(|id| unreleased_subject(cx, *id)).collect();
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

    /// Answers after the packets that arrived earlier.
    pub(super) fn reply_in_order(&mut self, cx: &mut Context, reply: Reply) {
        if self.pipeline.is_empty() {
            send_reply(cx, reply);
        } else {
            self.push(cx, Entry::new(Some(reply)));
        }
    }

    fn push(&mut self, cx: &mut Context, entry: Entry) {
        let (store, wake) = (&cx.account.store, &cx.mailbox.wake);
        self.pipeline.push(entry, &mut Sender { store, publisher: &mut cx.publisher, wake });
    }

    pub(super) fn advance_pipeline(&mut self, cx: &mut Context) -> Result<(), Close> {
        loop {
            let (store, wake) = (&cx.account.store, &cx.mailbox.wake);
            match self.pipeline.next(&mut Sender { store, publisher: &mut cx.publisher, wake })? {
                Some(Step::Deliver(messages)) => {
                    messages.iter().for_each(|owned| send_live(cx, owned.message()))
                }
                Some(Step::Reply(Reply::Ack(ack, id), Some(error))) => {
                    cx.log_error(format_args!("Cannot store a message: {error}"));
                    self.unreleased.remove(&id);
                    send_reply(cx, Reply::Rejection(ack, id, Reason::QuotaExceeded));
                }
                Some(Step::Reply(reply, _)) => send_reply(cx, reply),
                None => return Ok(()),
            }
        }
    }

    /// Waits until every packet in the pipeline is finished.
    pub(super) async fn drain_pipeline(&mut self, cx: &mut Context) -> Result<(), Close> {
        loop {
            self.advance_pipeline(cx)?;
            cx.flush();
            let Some(deadline) = self.pipeline.deadline(cx.settings.timeout) else { return Ok(()) };
            // The pipeline checks the time itself.
            let _ = tokio::time::timeout_at(deadline.into(), cx.mailbox.wake.notified()).await;
        }
    }
}

#[inline]
fn send_live(cx: &mut Context, message: Message<'_>) {
    cx.publisher.publish_or_queue(&cx.binding.account, Some(&cx.client), message, message.subject);
}

fn send_reply(cx: &mut Context, reply: Reply) {
    match reply {
        Reply::Ack(ack, id) => cx.send(&encode::ack(ack, id)),
        Reply::Rejection(ack, id, reason) => cx.send(&cx.encoder.rejection(ack, id, reason)),
        Reply::Ping => cx.send(&encode::PING_RESPONSE),
    }
}

fn unreleased_subject(cx: &Context, id: u16) -> String {
    format!("{UNRELEASED}{}.{id}", cx.record.token())
}
