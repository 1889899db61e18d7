//! Adds the messages that clients receive to the history.

use api::jetstream::stream::StoredMessage;
use jetstream::consumer::AckSubject;
use serde_json::Value;

use super::clients::{Clients, Delivery, Request};
use super::configs::COPY;
use crate::history::{ConsumerKind, StreamHistory, check_stamp, operation_of};
use crate::message::{DEAD_LETTERS, INBOX, Message, text};
use crate::rule::{Checked, ensure, violation};

const NO_MESSAGE_FOUND: u64 = 10037;

impl Clients {
    pub(crate) fn receive(&mut self, message: Message) -> Checked {
        if let Some((stream, consumer)) =
            message.to.strip_prefix(DEAD_LETTERS).and_then(|names| names.split_once('.'))
        {
            self.receive_dead_letter(stream, consumer, &message);
            return check_stamp(message.headers.as_bytes(), &message.body);
        }
        let Some(operation) = message.to.strip_prefix(INBOX).and_then(|number| number.parse().ok()) else {
            return Ok(());
        };
        if let Some(inbox) = self.inboxes.get_mut(&operation) {
            inbox.push_back(message);
            return Ok(());
        }
        let Some((stream, request)) = self.requests.get(&operation).cloned() else { return Ok(()) };
        let last_operation = self.last_operation;
        match request {
            Request::Pull { consumer } => return self.receive_delivery(operation, stream, consumer, message),
            Request::Job(job) => self.neighbour.iter_mut().for_each(|own| own.receive_ack(job, &message)),
            Request::PullJobs => {
                return self.neighbour.as_mut().map_or(Ok(()), |own| own.receive_job(message));
            }
            Request::Tenants => {
                return self
                    .tenants
                    .as_mut()
                    .map_or(Ok(()), |own| own.receive(operation, message, self.clock));
            }
            Request::DirectGet => return self.receive_direct_get(operation, &stream, &message),
            Request::DirectRead { key, floor } => {
                self.receive_direct_get(operation, &stream, &message)?;
                return self.receive_direct_read(&stream, &key, floor, &message);
            }
            // Headers carry an error status.
            Request::Ack { .. } | Request::Term { .. } if !message.headers.is_empty() => {}
            Request::Ack { consumer, sequence } => {
                self.consumer(&stream, &consumer).confirm(sequence, last_operation)
            }
            Request::Term { consumer, sequence } => {
                self.consumer(&stream, &consumer).terminated.extend([(sequence, true)])
            }
            request => {
                let answer: Value = serde_json::from_slice(&message.body)
                    .map_err(|error| violation!(Content, "answer {operation}: {error}"))?;
                match answer.get("error") {
                    Some(error) => self.refused(&stream, request, error)?,
                    None => self.succeeded(operation, &stream, request, &answer)?,
                }
                self.answers.insert(operation, answer);
            }
        }
        Ok(())
    }

    fn succeeded(&mut self, operation: u64, name: &str, request: Request, answer: &Value) -> Checked {
        let Some(stream) = self.streams.get_mut(name) else { return Ok(()) };
        let sequence = answer["seq"].as_u64().unwrap_or(0);
        match request {
            Request::Publish if answer["duplicate"] == true => {
                stream.reported_duplicate(operation, sequence)?
            }
            Request::Publish | Request::CompareAndSet { .. } => {
                self.acknowledged += 1;
                stream.acknowledged(operation, sequence, self.clock)?;
            }
            Request::Read { key, floor } => {
                let message: StoredMessage = serde_json::from_value(answer["message"].clone())
                    .map_err(|error| violation!(Content, "answer {operation}: {error}"))?;
                stream.check_message(message.seq, &key, &text(&message.data))?;
                stream.observed_revision(&key, floor, message.seq)?;
            }
            Request::Remove(sequences) => {
                stream.removed.extend(sequences);
                stream.purges.entry(operation).and_modify(|purge| purge.last_operation = self.last_operation);
            }
            Request::Consumer(consumer, existence) => self.consumer(name, &consumer).existence = existence,
            Request::Stream(existence) => stream.existence = existence,
            Request::UpdateStream => {
                stream.config = stream.update.take().unwrap_or_else(|| stream.config.clone())
            }
            Request::DirectGet
            | Request::DirectRead { .. }
            | Request::Job(_)
            | Request::PullJobs
            | Request::Tenants
            | Request::Pull { .. }
            | Request::Ack { .. }
            | Request::Term { .. }
            | Request::Other => {}
        }
        Ok(())
    }

    /// Two errors report a key's revision. All others leave the outcome open.
    fn refused(&mut self, name: &str, request: Request, error: &Value) -> Checked {
        let revision = error["description"]
            .as_str()
            .and_then(|text| text.strip_prefix("wrong last sequence: ")?.parse().ok());
        match (request, revision) {
            (Request::CompareAndSet { key, floor, expected }, Some(revision)) => {
                ensure!(
                    revision != expected,
                    NotLinearizable,
                    "{key} refused a write at its revision {revision}"
                );
                self.stream(name).observed_revision(&key, floor, revision)
            }
            (Request::Read { key, floor }, _) if error["err_code"] == NO_MESSAGE_FOUND => {
                self.stream(name).observed_revision(&key, floor, 0)
            }
            _ => Ok(()),
        }
    }

    fn receive_direct_get(&mut self, operation: u64, stream: &str, message: &Message) -> Checked {
        self.answers.insert(operation, Value::Null);
        // A status has neither header.
        let Some((sequence, subject)) = message.header("Nats-Sequence").zip(message.header("Nats-Subject"))
        else {
            return Ok(());
        };
        let sequence =
            sequence.parse().map_err(|error| violation!(Content, "answer {operation}: {error}"))?;
        self.direct_gets += 1;
        check_stamp(message.headers.as_bytes(), &message.body)?;
        let payload = text(&message.body);
        let checked = self.stream(stream).check_message(sequence, subject, &payload);
        // A mirror answers for its deleted origin until it learns of the next one.
        let is_from_mirror = stream != COPY && message.header("Nats-Stream") == Some(COPY);
        let mut earlier = self.deleted.values_mut().chain(&mut self.deleted_earlier);
        let had_it = |own: &mut StreamHistory| {
            own.name == stream && own.check_message(sequence, subject, &payload).is_ok()
        };
        if checked.is_err() && is_from_mirror && earlier.any(had_it) { Ok(()) } else { checked }
    }

    /// The answer of the bucket's mirror may be outdated. A status does not say which of the two has sent it.
    fn receive_direct_read(&mut self, stream: &str, key: &str, floor: u64, message: &Message) -> Checked {
        let has_mirror = self.streams.get(COPY).is_some_and(|copy| copy.config.mirror.is_some());
        let revision = match message.header("Nats-Stream") {
            Some(name) if name == stream => message.header("Nats-Sequence").and_then(|own| own.parse().ok()),
            None if !has_mirror && message.headers.starts_with("NATS/1.0 404") => Some(0),
            _ => None,
        };
        revision.map_or(Ok(()), |revision| self.stream(stream).observed_revision(key, floor, revision))
    }

    fn receive_delivery(&mut self, pull: u64, stream: String, consumer: String, message: Message) -> Checked {
        // Status messages have no reply subject.
        let Some(reply) = message.reply else { return Ok(()) };
        let tokens = AckSubject::parse(reply.as_bytes()).and_then(|subject| subject.tokens);
        let sequence =
            tokens.ok_or_else(|| violation!(Content, "{reply} is not an ack subject"))?.stream_sequence;
        self.stream(&stream).check_message(sequence, &message.subject, &text(&message.body))?;
        check_stamp(message.headers.as_bytes(), &message.body)?;
        let (may_lose_data, is_only_copy) =
            (self.stream(&stream).may_lose_data, self.stream(&stream).fewest_replicas() == 1);
        let arrival = self.last_operation;
        let history = self.consumer(&stream, &consumer);
        let may_forget = may_lose_data || is_only_copy && history.kind == ConsumerKind::InMemory;
        // A delivery to an earlier pull may have been decided before the acknowledgement.
        let was_confirmed = history.confirmed.get(&sequence).is_some_and(|operation| *operation < pull);
        ensure!(
            !was_confirmed || history.is_reset || may_forget,
            AckForgotten,
            "{stream}: {consumer} delivers {sequence} again"
        );
        history.delivered.insert(sequence);
        let (kind, described) = (history.kind, (&*message.subject, &*message.headers));
        let is_successor =
            history.order.as_mut().is_some_and(|order| order.deliver(sequence, described, pull, arrival));
        self.key_successors += u64::from(is_successor);
        if kind != ConsumerKind::AckNone {
            self.deliveries.push(Delivery { stream, consumer, sequence, reply });
        }
        Ok(())
    }

    /// Acts as the dead letter stream, which may refuse a message and whose answer may be lost.
    fn receive_dead_letter(&mut self, stream: &str, consumer: &str, message: &Message) {
        let is_stored = !self.random.one_in(4);
        if let Some(operation) =
            operation_of(&text(&message.body)).filter(|_| self.streams.contains_key(stream))
        {
            *self.consumer(stream, consumer).letters.entry(operation).or_default() |= is_stored;
        }
        let refusal =
            r#"{"error":{"code":503,"err_code":10077,"description":"full"},"stream":"DEAD","seq":0}"#;
        if let Some(reply) = message.reply.as_ref().filter(|_| !self.random.one_in(5)) {
            self.send(
                stream,
                Message::new(
                    reply,
                    if is_stored { r#"{"stream":"DEAD","seq":1,"kept":true}"# } else { refusal },
                ),
                None,
            );
        }
    }
}
