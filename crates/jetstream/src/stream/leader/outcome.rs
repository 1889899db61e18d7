//! Answers clients when their commands are applied.

use api::ApiError;
use api::duration::Nanos;
use api::error::jetstream::ErrorCode;
use api::jetstream::response::ConsumerPause;
use api::jetstream::stream::Storage;
use bytes::Bytes;
use codec::header::{self, Builder, MQTT_QOS, MQTT_STORED};
use store::stream::Filter;

use super::Leader;
use super::consumer_requests::align_replicas;
use super::pending::{PendingCommand, PendingMessage};
use super::proposer::Answer;
use super::pub_ack::Ack;
use crate::clock::api_time;
use crate::command::{Command, Store};
use crate::effect::{Effect, Send};
use crate::request::{Response, Token};
use crate::stream::context::Context;
use crate::stream::read::Description;
use crate::stream::read::direct::{PendingGets, with_position};
use crate::stream::state::{Outcome, ReplicatedState};

impl Leader {
    /// Reads the state that a command is about to change. For a message, returns the newest sequence of its subject,
    /// which a republished copy reports.
    #[inline]
    pub(crate) fn before_command(&mut self, state: &ReplicatedState, command: &Command<'_>) -> u64 {
        match *command {
            Command::Store(message) if state.rules.republish.is_some() => {
                let last = state.store.subject_state(message.subject).map(|subject| subject.last);
                return last.or_else(|| self.proposer.pending.replaced_by(message.sequence)).unwrap_or(0);
            }
            Command::Purge { filter, .. } => self.purged = filter.to_vec(),
            _ => {}
        }
        0
    }

    /// Handles the outcome of the oldest pending command.
    #[inline]
    pub(crate) fn command_applied(
        &mut self,
        ctx: &mut Context<'_>,
        command: &Command<'_>,
        outcome: Outcome,
        previous_sequence: u64,
    ) {
        match (command, self.proposer.pending.pop()) {
            // A message is acknowledged even if the removals that it causes are paused.
            (Command::Store(message), pending) => {
                assert!(
                    outcome != Outcome::SequenceUsed,
                    "the leader assigned the used sequence {}",
                    message.sequence
                );
                if outcome == Outcome::Stored {
                    ctx.consumers().0.appended(message.subject);
                    // Subscribers get the message before its publisher gets the ack.
                    republish(ctx, message, previous_sequence);
                }
                self.scheduler.message_applied(&ctx.state, message);
                if let Some(PendingCommand::Message(pending)) = pending {
                    self.acknowledge(ctx, message.sequence, pending);
                }
            }
            (_, Some(pending)) if ctx.state.is_paused() => self.unfinished = Some((pending, outcome)),
            (_, Some(pending)) => self.complete(ctx, pending, outcome),
            (_, None) => {}
        }
    }

    /// Answers the paused command, which has now finished.
    pub(crate) fn command_resumed(&mut self, ctx: &mut Context<'_>) {
        if let Some((pending, outcome)) = self.unfinished.take() {
            self.complete(ctx, pending, outcome);
        }
    }

    /// Continues the work that waited for pending commands.
    pub(crate) fn entry_applied(&mut self, ctx: &mut Context<'_>, gets: &mut PendingGets) {
        self.proposer.count_in_backlogs(ctx);
        self.scheduler.retry_blocked();
        // The rest of the waiting input continues after the entry that this fills.
        while !ctx.env.effects.is_entry_full() && self.retry_waiting(ctx, gets) {}
        self.sources.entry_applied(ctx, &mut self.proposer);
        while let Some((token, request)) = self.retirements.pop_ready(&ctx.state) {
            self.handle_request(ctx, gets, token, request);
        }
    }

    #[inline]
    fn acknowledge(&mut self, ctx: &mut Context<'_>, sequence: u64, pending: PendingMessage) {
        assert!(pending.sequence == sequence, "{} is pending, but {sequence} was applied", pending.sequence);
        if ctx.state.facts.replicated {
            ctx.env.effects.replicated.messages += 1;
            ctx.env.effects.replicated.bytes += pending.size;
        }
        match pending.ack {
            Ack::Fast(ack) => self.fast_batches.acknowledge(ctx, &ack),
            ack => self.proposer.acknowledge(ctx, ack, sequence),
        }
        for answer in self.proposer.release(sequence).into_iter().flatten() {
            ctx.env.effects.needs_barrier = true;
            match answer {
                Answer::Text { reply, payload } => ctx.send(reply, payload),
                Answer::Fast(ack) => self.fast_batches.acknowledge(ctx, &ack),
            }
        }
    }

    /// Reacts to a finished command that is not a message, and answers its request.
    fn complete(&mut self, ctx: &mut Context<'_>, pending: PendingCommand, outcome: Outcome) {
        match outcome {
            Outcome::Expired => self.expirer.command_applied(),
            Outcome::Purged { .. } => skip_purged(ctx, &std::mem::take(&mut self.purged)),
            Outcome::ConsumerConfigured { id } => self.watchers.consumer_configured(ctx, id),
            Outcome::Imported => self.proposer.reload_last_id(&ctx.state),
            Outcome::Updated => {
                self.must_align_consumers = true;
                self.expirer.wake();
                if !ctx.state.rules.is_staged {
                    self.late_ttls.handle_timeout(ctx, &mut self.proposer);
                }
                self.import_parts.clear();
                self.sources.configure(ctx, &mut self.proposer);
            }
            _ => {}
        }
        if self.must_align_consumers && !self.proposer.pending.has_consumer_changes() {
            self.must_align_consumers = false;
            align_replicas(ctx, &mut self.proposer);
        }
        match pending {
            PendingCommand::Removal(Some(token)) if outcome == Outcome::Updated => {
                self.sources.finish_update();
                self.answer_update(ctx, token);
            }
            PendingCommand::Removal(Some(token)) | PendingCommand::ConsumerChange(Some(token)) => {
                self.respond(ctx, token, outcome);
            }
            PendingCommand::Deletion(token) => {
                self.deleted += u64::from(matches!(outcome, Outcome::Deleted { .. }));
                if let Some(token) = token {
                    ctx.reply(token, Ok(Response::Purged(std::mem::take(&mut self.deleted))));
                }
            }
            PendingCommand::ConsumerPause(token, until) => {
                let now = api_time(ctx.now());
                let pause_remaining = Nanos::from(until.saturating_since(now));
                let pause = ConsumerPause { paused: until > now, pause_until: until, pause_remaining };
                ctx.reply(token, Ok(Response::Paused(pause)));
            }
            _ => {}
        }
    }

    fn respond(&mut self, ctx: &mut Context<'_>, token: Token, outcome: Outcome) {
        let (response, consumer) = match outcome {
            Outcome::NotFound { sequence } => return ctx.reply(token, Err(not_found(&ctx.state, sequence))),
            Outcome::Purged { messages_before } => {
                (Response::Purged(messages_before - ctx.state.store.state().messages), None)
            }
            Outcome::Imported => (self.stream_response(ctx), None),
            Outcome::ConsumerConfigured { id } => (Response::Consumer(Box::default()), Some(id)),
            Outcome::ConsumerReset { id, sequence } => {
                (Response::Reset { info: Box::default(), sequence }, Some(id))
            }
            _ => (Response::Done, None),
        };
        self.descriptions.begin(
            ctx,
            &self.proposer.tallies.changed,
            Description::new(token, response, consumer),
        );
    }

    pub(super) fn stream_response(&self, ctx: &Context<'_>) -> Response {
        Response::Stream(Box::new(self.stream_info(&ctx.state, ctx.health, ctx.now())))
    }

    /// Checks for expired messages again after a repair.
    pub(crate) fn messages_repaired(&mut self) {
        self.expirer.wake();
    }
}

/// Moves consumers past the messages that a purge with a filter has removed.
fn skip_purged(ctx: &mut Context<'_>, pattern: &[u8]) {
    if pattern.is_empty() || ctx.state.consumers.is_empty() {
        return;
    }
    // A consumer's own search meets and reports an unreadable message.
    let Ok(left) = ctx.state.store.next(&Filter::one(pattern), 0) else { return };
    let end = ctx.state.store.state().last_sequence + 1;
    let first_left = left.map_or(end, |message| message.sequence);
    let (consumers, mut ctx) = ctx.consumers();
    consumers.for_each(&mut ctx, |consumer, ctx| {
        consumer.on_leader(|leader| leader.skip_purged(ctx, pattern, first_left))
    });
}

/// The error of nats-server for deleting a missing message. It differs between the storage types.
fn not_found(state: &ReplicatedState, sequence: u64) -> ApiError {
    let (stored, is_file) = (state.store.state(), state.config().storage == Storage::File);
    if is_file && sequence > stored.last_sequence {
        ErrorCode::STREAM_MSG_DELETE_FAILED.because("stream store EOF")
    } else if is_file && sequence < stored.first_sequence.max(1) {
        ErrorCode::STREAM_MSG_DELETE_FAILED.because(ErrorCode::NO_MESSAGE_FOUND.text())
    } else {
        ErrorCode::SEQUENCE_NOT_FOUND.because(sequence)
    }
}

/// Publishes a copy of a stored message, if the stream's `republish` option matches its subject.
#[inline]
fn republish(ctx: &mut Context<'_>, message: &Store<'_>, previous_sequence: u64) {
    let Some(subject) = ctx.state.rules.republish.as_ref().and_then(|to| to.apply(message.subject)) else {
        return;
    };
    let stream = ctx.state.facts.name();
    // MQTT subscriptions with QoS 1 or 2 would otherwise wait for a stored copy under the new subject.
    let has_qos =
        header::find(message.headers, MQTT_QOS.as_bytes()).is_some_and(|qos| !qos.starts_with(b"0"));
    let marked = has_qos.then(|| Builder::with(message.headers, MQTT_STORED.as_bytes(), b"0").finish());
    let headers = marked.as_deref().unwrap_or(message.headers);
    let mut headers = with_position(headers, stream, message.subject, message.sequence, message.timestamp);
    headers.number(b"Nats-Last-Sequence", previous_sequence);
    let payload = if ctx.state.rules.republish_headers_only {
        headers.number(b"Nats-Msg-Size", message.payload.len() as u64);
        Bytes::new()
    } else {
        Bytes::copy_from_slice(message.payload)
    };
    let (subject, headers) = (subject.into(), headers.finish().into());
    ctx.env.effects.push(Effect::Send(Send { subject, reply: None, headers, payload }));
}
