//! Acknowledgements: ack, nak, progress, terminate and next.

use api::jetstream::consumer::AckPolicy;
use api::jetstream::decode::{Mode, decode};
use bytes::Bytes;
use store::Timestamp;

use super::advisory::Delivery;
use super::command::Operation;
use super::settings::SAMPLE_ALL;
use super::state::State;
use super::subjects::AckTokens;
use super::{Consumer, Context};

/// An acknowledgement for one of a stream's consumers.
#[derive(Debug, Clone, Copy)]
pub struct Acknowledgement<'a> {
    /// Id of the consumer.
    pub consumer: u64,
    /// The tokens of the ack subject.
    pub tokens: AckTokens,
    /// The subject for the confirmation, if the client wants one.
    pub reply: Option<&'a Bytes>,
    /// The payload, such as `+ACK` or `-NAK`.
    pub body: &'a [u8],
}

/// The parsed payload of an acknowledgement.
#[derive(Debug, PartialEq, Eq)]
enum Verb<'a> {
    Ack,
    /// An ack with a pull request.
    Next(&'a [u8]),
    /// With an optional delay in nanoseconds.
    Nak(Option<i64>),
    Progress,
    Terminate(&'a str),
    /// A stream's response to a dead letter.
    PubAck,
    Unknown,
}

impl<'a> Verb<'a> {
    fn parse(body: &'a [u8]) -> Self {
        match body {
            b"" | b"+ACK" | b"+OK" => return Self::Ack,
            b"+WPI" => return Self::Progress,
            [b'{', ..] => return Self::PubAck,
            _ => {}
        }
        if let Some(rest) = body.strip_prefix(b"+NXT") {
            Self::Next(rest.trim_ascii())
        } else if let Some(rest) = body.strip_prefix(b"-NAK") {
            Self::Nak(delay(rest.trim_ascii()))
        } else if let Some(rest) = body.strip_prefix(b"+TERM") {
            Self::Terminate(std::str::from_utf8(rest.trim_ascii()).unwrap_or_default())
        } else {
            Self::Unknown
        }
    }
}

/// The delay of a nak; `None` if it is absent or malformed.
fn delay(text: &[u8]) -> Option<i64> {
    if text.first() == Some(&b'{') {
        let options: api::jetstream::request::NakOptions = decode(text, Mode::Lenient).ok()?;
        return Some(options.delay.0);
    }
    crate::duration::parse(text)
}

impl Consumer {
    /// Handles an acknowledgement. One with a reply subject is confirmed once it has committed.
    pub fn handle_ack(&mut self, ctx: &mut Context<'_>, ack: &Acknowledgement<'_>) {
        let Acknowledgement { tokens, reply, body, .. } = *ack;
        if self.leader.is_none() || matches!(self.settings.ack, AckPolicy::None | AckPolicy::FlowControl) {
            return;
        }
        let sequence = tokens.stream_sequence;
        let verb = Verb::parse(body);
        if sequence > self.state.delivered.stream || self.state.parked.contains(&sequence) {
            return self.handle_undelivered_ack(ctx, &verb, reply);
        }
        let now = ctx.now();
        let delivery =
            Delivery { stream: sequence, consumer: tokens.consumer_sequence, count: tokens.deliveries };
        self.touch(now);
        match verb {
            Verb::Ack => self.acknowledge(ctx, delivery, now),
            Verb::Next(request) => {
                self.acknowledge(ctx, delivery, now);
                if let Some(reply) = reply {
                    self.handle_pull(ctx, reply, &[], request);
                }
                return;
            }
            Verb::Nak(delay) => self.nak(ctx, delivery, delay, now),
            Verb::Progress => {
                self.postpone(ctx, sequence, now);
                self.activity.delivered_at = Some(now);
            }
            // A confirmation would promise a dead letter that will never be written.
            Verb::Terminate(_) if self.is_filtered_out(ctx, sequence) => return,
            Verb::Terminate(reason) => {
                self.terminate(ctx, sequence, (reason, now));
                self.advise_terminated(ctx, delivery, reason);
            }
            Verb::PubAck => {
                if self.handle_dead_letter_response(ctx, sequence, body) {
                    return;
                }
            }
            Verb::Unknown => {}
        }
        self.confirm(ctx, reply);
    }

    /// Handles an ack for a message that this consumer has not delivered, perhaps meant for an earlier
    /// consumer of its name. The state does not change. A pull request is served, and acks and terminations
    /// are not confirmed.
    fn handle_undelivered_ack(&mut self, ctx: &mut Context<'_>, verb: &Verb<'_>, reply: Option<&Bytes>) {
        match verb {
            Verb::Ack | Verb::Terminate(_) => {}
            Verb::Next(request) => {
                if let Some(reply) = reply {
                    self.handle_pull(ctx, reply, &[], request);
                }
            }
            Verb::Nak(_) | Verb::Progress | Verb::PubAck | Verb::Unknown => self.confirm(ctx, reply),
        }
    }

    /// Whether a stored message that is not pending can no longer become a dead letter, because the filter
    /// excludes it. This happens when a crash loses its only delivery and the filter changes afterwards.
    fn is_filtered_out(&self, ctx: &Context<'_>, sequence: u64) -> bool {
        let State { pending, exhausted, .. } = &self.state;
        self.settings.dead_letters
            && !pending.contains_key(&sequence)
            && !exhausted.contains_key(&sequence)
            && matches!(ctx.store.subject_of(sequence), Ok(Some(subject)) if !self.settings.filter.matches(&subject))
    }

    /// Confirms an acknowledgement after its commit.
    fn confirm(&mut self, ctx: &mut Context<'_>, reply: Option<&Bytes>) {
        if let Some(reply) = reply
            && let Some(leader) = &mut self.leader
        {
            leader.confirm(ctx, reply.clone());
        }
    }

    /// Handles `+ACK`, and samples it for the ack metric.
    fn acknowledge(&mut self, ctx: &mut Context<'_>, delivery: Delivery, now: Timestamp) {
        if let Some(pending) = self.state.pending.get(&delivery.stream)
            && self.settings.ack == AckPolicy::Explicit
            && self.is_sampled(ctx)
        {
            let waited = now.0.saturating_sub(pending.at.0).max(0);
            self.advise_acked(ctx, delivery, waited);
        }
        self.finish_acked(ctx, delivery.stream, now);
    }

    /// Handles `+TERM`.
    fn terminate(&mut self, ctx: &mut Context<'_>, sequence: u64, how: (&str, Timestamp)) {
        let (reason, now) = how;
        if !self.state.pending.contains_key(&sequence) || !self.needs_dead_letter(ctx, sequence) {
            return self.finish_acked(ctx, sequence, now);
        }
        self.begin_dead_letter(sequence, Some(reason), now);
        self.activity.acked_at = Some(now);
    }

    fn finish_acked(&mut self, ctx: &mut Context<'_>, sequence: u64, now: Timestamp) {
        match self.settings.ack {
            AckPolicy::All | AckPolicy::FlowControl => self.ack_up_to(ctx, sequence),
            AckPolicy::Explicit | AckPolicy::None => self.ack_one(ctx, sequence),
        }
        self.activity.acked_at = Some(now);
    }

    fn is_sampled(&self, ctx: &mut Context<'_>) -> bool {
        let sample = self.settings.sample;
        sample > 0
            && (sample >= SAMPLE_ALL || ctx.outside.random() % u64::from(SAMPLE_ALL) < u64::from(sample))
    }

    /// Acknowledges one message.
    pub(super) fn ack_one(&mut self, ctx: &mut Context<'_>, sequence: u64) {
        let done = self.state.pending.contains_key(&sequence);
        if !done && self.state.exhausted.remove(&sequence).is_none() {
            return;
        }
        let now = ctx.now();
        if done {
            self.release_key(sequence);
            self.state.finish(sequence);
        }
        let Some(leader) = &mut self.leader else { return };
        leader.queue.remove(sequence);
        if done {
            self.floor.finished(&self.state, sequence);
        }
        leader.record_ack(ctx, sequence, Operation::Acked { first: sequence, count: 1 }, now);
        // The consumer may be below `max_ack_pending` again.
        leader.ready = true;
    }

    /// Handles `-NAK`.
    fn nak(&mut self, ctx: &mut Context<'_>, delivery: Delivery, delay: Option<i64>, now: Timestamp) {
        let sequence = delivery.stream;
        if self.state.is_given_up(sequence) {
            return;
        }
        let Some(pending) = self.state.pending.get(&sequence) else { return };
        let count = pending.count;
        self.advise_naked(ctx, delivery);
        let Some(delay) = delay.filter(|delay| *delay > 0) else { return self.requeue(ctx, sequence) };
        // Backdate the ack wait, so that it ends after the delay.
        let wait = self.settings.wait(count).unwrap_or(0);
        let at = Timestamp(now.0.saturating_add(delay).saturating_sub(wait));
        self.postpone(ctx, sequence, at);
        if let Some(leader) = &mut self.leader {
            leader.queue.remove(sequence);
            leader.deadlines.trim(&self.state, &self.settings);
            leader.deadlines.push(Timestamp(now.0.saturating_add(delay)), sequence);
        }
        self.activity.delivered_at = Some(now);
    }

    /// Restarts a message's ack wait at this time. A redelivery that is queued stays queued.
    fn postpone(&mut self, ctx: &mut Context<'_>, sequence: u64, at: Timestamp) {
        let now = ctx.now();
        if self.state.is_given_up(sequence) {
            return;
        }
        let Some(pending) = self.state.pending.get_mut(&sequence) else { return };
        pending.at = at;
        let Some(leader) = &mut self.leader else { return };
        leader.record(Operation::Postponed { sequence, at }, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verbs_are_told_apart() {
        assert_eq!(Verb::parse(b"+NXT 2"), Verb::Next(b"2"));
        assert_eq!(Verb::parse(b"-NAK"), Verb::Nak(None));
        assert_eq!(Verb::parse(b"-NAK {\"delay\":5}"), Verb::Nak(Some(5)));
        assert_eq!(Verb::parse(b"-NAK 1m2.5s"), Verb::Nak(Some(62_500_000_000)));
        assert_eq!(Verb::parse(b"-NAK {bad"), Verb::Nak(None));
        assert_eq!(Verb::parse(b"-NAK soon"), Verb::Nak(None));
        assert_eq!(Verb::parse(b"+TERM because of it"), Verb::Terminate("because of it"));
        assert_eq!(Verb::parse(b"+ACKx"), Verb::Unknown);
        assert_eq!(Verb::parse(b"{\"stream\":\"D\",\"seq\":1}"), Verb::PubAck);
    }
}
