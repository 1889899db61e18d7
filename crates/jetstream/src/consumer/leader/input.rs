//! Input from clients: acks, pull requests, flow control responses and interest.

use api::jetstream::consumer::{AckPolicy, PriorityPolicy};
use bytes::Bytes;

use super::Leader;
use super::ack::{Acknowledgement, Verb, acknowledge, is_filtered_out, terminate};
use super::dead_letters::NO_DELIVERY;
use super::pull::PullMessage;
use super::wire::{JOB_ENDED, header_number, send_status};
use crate::consumer::context::{Context, Loss};
use crate::consumer::state::job::JobState;
use crate::consumer::state::progress::Holder;
use crate::consumer::state::replays::is_alias;
use crate::consumer::subjects::AckTokens;

impl Leader {
    /// Handles an acknowledgement. One with a reply subject is confirmed once it has committed.
    pub fn handle_ack(&mut self, ctx: &mut Context<'_>, ack: &Acknowledgement<'_>) {
        if matches!(self.working.definition().settings.ack, AckPolicy::None | AckPolicy::FlowControl) {
            return;
        }
        let (verb, state) = (Verb::parse(ack.body), self.working.state());
        let alias = self.working.alias_of(ack.tokens);
        let sequence = alias.unwrap_or(ack.tokens.stream_sequence);
        if ack.tokens.deliveries == u64::from(NO_DELIVERY) && self.working.definition().settings.dead_letters
        {
            return self.handle_letter_response(ctx, sequence, ack.body);
        }
        // The pull request in an ack comes from the worker that has had the message.
        let acked = matches!(verb, Verb::Next(_)).then(|| state.pending.get(&sequence)).flatten();
        let holder = acked.map_or(Holder::ANONYMOUS, |pending| pending.holder.max(Holder::ANONYMOUS));
        let is_confirmed =
            if alias.is_none() && sequence > state.delivered.stream || state.parked.contains(sequence) {
                // It may be meant for an earlier consumer of this name.
                !matches!(verb, Verb::Ack | Verb::Terminate(_))
            } else {
                self.execute(ctx, &verb, AckTokens { stream_sequence: sequence, ..ack.tokens })
            };
        match (verb, ack.reply) {
            (Verb::Next(body), Some(reply)) if !reply.is_empty() => {
                self.pull(ctx, PullMessage { reply, headers: &[], body, holder })
            }
            (Verb::Progress, Some(reply)) if self.has_ended(sequence) => {
                send_status(ctx, reply.clone(), JOB_ENDED)
            }
            (_, Some(reply)) if is_confirmed => self.working.journal.confirm(ctx, reply.clone()),
            _ => {}
        }
    }

    /// Whether a job of a fair consumer has been finished, cancelled or removed.
    fn has_ended(&self, job: u64) -> bool {
        let state = self.working.state();
        self.working.definition().settings.is_fair()
            && (is_alias(job) || job <= state.delivered.stream)
            && state.state_of(job) == JobState::Absent
    }

    /// Executes the ack of a delivered message. Returns false if it must not be confirmed.
    fn execute(&mut self, ctx: &mut Context<'_>, verb: &Verb<'_>, ack: AckTokens) -> bool {
        let (now, working, sequence) = (ctx.now(), &mut self.working, ack.stream_sequence);
        self.receivers.inactivity.touch(&working.definition().config, now);
        working.advance(now);
        if matches!(verb, Verb::Ack | Verb::Next(_) | Verb::Nak(_) | Verb::Terminate(_)) {
            working.release_displaced(sequence, now);
        }
        match *verb {
            Verb::Ack | Verb::Next(_) => acknowledge(working, ctx, ack, now),
            Verb::Nak(delay) => {
                let has_failed = working.nak(ctx, ack, delay);
                self.statistics.get_or_insert_default().naks += u64::from(has_failed);
            }
            Verb::Progress => {
                self.statistics.get_or_insert_default().note_progress(working.state(), sequence);
                working.postpone(ack, now);
                working.report.delivered_at = Some(now);
            }
            // A confirmation would promise a dead letter that will never be written.
            Verb::Terminate(_) if is_filtered_out(working, ctx, sequence) => return false,
            Verb::Terminate(reason) => {
                let (pending, was_running) =
                    (working.state().pending.len(), working.state().state_of(sequence).is_in_attempt());
                terminate(working, ctx, ack, reason);
                let is_dropped = working.state().pending.len() < pending;
                self.statistics.get_or_insert_default().terminated += u64::from(was_running && !is_dropped);
                self.count(Loss::Terminated, usize::from(is_dropped));
            }
            Verb::Unknown => {}
        }
        true
    }

    /// Handles a response to a dead letter, from its stream or from any subscriber.
    fn handle_letter_response(&mut self, ctx: &mut Context<'_>, sequence: u64, body: &[u8]) {
        if self.working.state().is_given_up(sequence) {
            self.receivers.inactivity.touch(&self.working.definition().config, ctx.now());
            self.dead_letters.get_or_insert_default().handle_response(ctx, &mut self.working, sequence, body);
            self.send_dead_letters(ctx);
        }
    }

    /// Handles a pull request. One without a reply subject and a body says that its connection has closed.
    pub fn handle_pull(&mut self, ctx: &mut Context<'_>, reply: &Bytes, headers: &[u8], body: &[u8]) {
        if reply.is_empty() {
            let worker = self.workers.find(headers).filter(|_| body.is_empty());
            if let Some(worker) = worker {
                ctx.store.meter().spend(self.working.state().pending.len() as u64 / 8);
                self.working.advance(ctx.now());
                self.working.abandon(worker);
            }
            return;
        }
        let jobs = self.working.state().pending.values().map(|pending| pending.holder);
        let holder =
            self.workers.holder_of(headers, jobs.chain(self.receivers.pulls.iter().map(|pull| pull.holder)));
        self.pull(ctx, PullMessage { reply, headers, body, holder });
    }

    /// Handles a flow control response. With ack policy `flow_control`, its headers acknowledge messages.
    pub fn handle_flow_control(&mut self, ctx: &mut Context<'_>, subject: &[u8], headers: &[u8]) {
        let definition = self.working.definition();
        if !self.receivers.push.as_mut().is_some_and(|push| push.handle_response(ctx, definition, subject)) {
            return;
        }
        if definition.settings.ack == AckPolicy::FlowControl
            && let Some(Some(sequence)) = header_number::<u64>(headers, b"Nats-Last-Stream")
            // A reader that is ahead of the stream speaks of another history, and has skipped these messages.
            && sequence <= ctx.store.state().last_sequence
        {
            self.working.ack_up_to(ctx, sequence, ctx.now());
        }
        self.working.is_ready = true;
    }

    /// Interest in the deliver subject changed.
    pub fn handle_interest(&mut self, ctx: &mut Context<'_>) {
        let config = &self.working.definition().config;
        if self.receivers.push.as_mut().is_some_and(|push| push.handle_interest(ctx, config)) {
            self.receivers.restart_inactivity(ctx, config);
            self.working.is_ready |= self.receivers.is_waiting();
        }
    }

    /// Serves a mirror or source only after it has asked again, with a new deliver subject.
    pub(crate) fn dismiss_reader(&mut self, ctx: &Context<'_>) {
        self.receivers.push.iter_mut().for_each(|push| push.dismiss(ctx.now()));
    }

    /// Removes the pin on request, so that the next delivery pins a client.
    pub fn unpin(&mut self, ctx: &mut Context<'_>) {
        if self.working.definition().settings.priority == PriorityPolicy::PinnedClient {
            self.receivers.pinning.remove(ctx, self.working.definition(), "admin");
            self.working.is_ready = true;
        }
    }

    /// Ends the waiting requests because the server is shutting down.
    pub(crate) fn shut_down(&mut self, ctx: &mut Context<'_>) {
        self.with_ordered_output(ctx, |leader, ctx| {
            leader.receivers.pulls.drain().for_each(|pull| pull.end(ctx, "409 Server Shutdown"));
        });
    }
}
