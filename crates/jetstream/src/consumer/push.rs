//! Push delivery: interest in the deliver subject, flow control requests, heartbeats and pacing.

use api::jetstream::consumer::AckPolicy;
use bytes::Bytes;
use store::Timestamp;

use super::flow_control::FlowControl;
use super::leader::send_status;
use super::priority::random_text;
use super::pull_queue::heartbeat;
use super::state::Position;
use super::{Consumer, Context};
use crate::effect::{Effect, Send};

/// Length of the random token of a flow control request.
const FLOW_ID_LENGTH: usize = 4;
/// Shorter gaps between messages are not replayed, in nanoseconds.
const REPLAY_GAP_MIN: i64 = 1_000_000;
const SECOND: u64 = 1_000_000_000;

/// The leader's state of a push consumer.
#[derive(Debug, Default)]
pub(super) struct Push {
    /// The deliver subject.
    pub(super) subject: Bytes,
    /// The deliver subject has a subscriber.
    pub(super) active: bool,
    /// The last turn in which the receiver was checked for congestion.
    pub(super) seen: u64,
    pub(super) heartbeat_at: Option<Timestamp>,
    pub(super) flow: Option<FlowControl>,
}

/// Paces deliveries by `rate_limit_bps` and by the replay policy `original`.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// When the bytes sent so far would have been sent at the configured rate.
    paid_at: Timestamp,
    /// Timestamp of the last message, and when it was sent.
    last: Option<(Timestamp, Timestamp)>,
    /// Replay goes up to this sequence.
    pub(super) replay_to: u64,
    /// Deliveries pause until this time.
    pub(super) not_before: Option<Timestamp>,
}

impl Pace {
    /// When the replay policy allows a message, or `None` for now.
    pub(super) fn wait(&self, message: Timestamp, sequence: u64, now: Timestamp) -> Option<Timestamp> {
        let mut at = now;
        if let Some((last, sent)) = self.last
            && sequence <= self.replay_to
        {
            let gap = message.0.saturating_sub(last.0);
            if gap > REPLAY_GAP_MIN {
                at = at.max(Timestamp(sent.0.saturating_add(gap)));
            }
        }
        (at > now).then_some(at)
    }

    /// When the rate allows a message of this size. As on nats-server, the burst is the largest possible message.
    pub(super) fn rate_allows_at(&self, ctx: &Context<'_>, size: u64, rate: u64) -> Option<Timestamp> {
        if rate == 0 {
            return None;
        }
        let configured = u64::try_from(ctx.facts.config.max_msg_size).ok().filter(|max| *max > 0);
        let burst = configured.unwrap_or_else(|| ctx.outside.limits().server.payload_max as u64);
        Some(Timestamp(self.paid_at.0.saturating_sub(nanos_at(rate, burst.saturating_sub(size)))))
    }

    /// Records a delivery. `rate` is in bytes per second, and zero for no limit.
    pub(super) fn sent(&mut self, message: Timestamp, size: u64, rate: u64, now: Timestamp) {
        self.last = Some((message, now));
        if rate > 0 {
            self.paid_at = Timestamp(self.paid_at.max(now).0.saturating_add(nanos_at(rate, size)));
        }
    }
}

/// The time that these bytes take at a rate in bytes per second.
fn nanos_at(rate: u64, bytes: u64) -> i64 {
    i64::try_from(u128::from(bytes) * u128::from(SECOND) / u128::from(rate)).unwrap_or(i64::MAX)
}

impl Push {
    pub(super) fn first_timeout(&self) -> Option<Timestamp> {
        self.heartbeat_at
    }

    /// Whether a message may be sent to the subject now.
    pub(super) fn is_open(&self) -> bool {
        self.active && self.flow.as_ref().is_none_or(FlowControl::is_open)
    }
}

impl Consumer {
    /// Begins to watch the deliver subject.
    pub(super) fn start_push(&mut self, ctx: &mut Context<'_>, now: Timestamp) {
        let replay_to = if self.settings.replay_original { ctx.store.state().last_sequence } else { 0 };
        let has_subscriber = self.has_subscriber(ctx);
        let Some(leader) = &mut self.leader else { return };
        leader.pace.replay_to = replay_to;
        if self.config.is_pull() {
            return;
        }
        let subject = Bytes::copy_from_slice(self.config.deliver_subject.as_bytes());
        let silence = self.config.idle_heartbeat.0;
        leader.push = Some(Box::new(Push {
            subject: subject.clone(),
            active: has_subscriber,
            seen: 0,
            heartbeat_at: (silence > 0).then(|| Timestamp(now.0.saturating_add(silence))),
            flow: self.config.flow_control.then(FlowControl::default),
        }));
        ctx.effects.push(Effect::Watch(subject));
    }

    /// Whether the deliver subject has a subscriber, in the deliver group if there is one.
    fn has_subscriber(&self, ctx: &Context<'_>) -> bool {
        ctx.outside.has_receiver(self.config.deliver_subject.as_bytes(), self.config.deliver_group.as_bytes())
    }

    /// Interest in the deliver subject changed.
    pub fn handle_interest(&mut self, ctx: &mut Context<'_>) {
        let (now, present) = (ctx.now(), self.has_subscriber(ctx));
        let Some(leader) = &mut self.leader else { return };
        let Some(push) = &mut leader.push else { return };
        if push.active == present {
            return;
        }
        push.active = present;
        // The subscriber has changed, so earlier requests will not be answered.
        if let Some(flow) = &mut push.flow {
            flow.forget_outstanding();
        }
        leader.ready |= present;
        self.arm_inactive(ctx, now);
    }

    /// Whether the deliver subject has a subscriber.
    pub fn is_push_bound(&self) -> bool {
        self.leader.as_ref().and_then(|leader| leader.push.as_ref()).is_some_and(|push| push.active)
    }

    /// Records a delivery for heartbeats and flow control.
    pub(super) fn push_sent(&mut self, ctx: &mut Context<'_>, size: u64, now: Timestamp) {
        let silence = self.config.idle_heartbeat.0;
        let Some(push) = self.leader.as_mut().and_then(|leader| leader.push.as_mut()) else { return };
        if silence > 0 {
            push.heartbeat_at = Some(Timestamp(now.0.saturating_add(silence)));
        }
        if push.flow.as_mut().is_some_and(|flow| flow.handle_sent(size)) {
            self.request_flow_control(ctx);
        }
    }

    /// Sends a flow control request.
    fn request_flow_control(&mut self, ctx: &mut Context<'_>) {
        let id = random_text(ctx, FLOW_ID_LENGTH);
        let subject = Bytes::from(format!("$JS.FC.{}.{}.{id}", ctx.stream_tokens(), self.name));
        let Some(push) = self.leader.as_mut().and_then(|leader| leader.push.as_mut()) else { return };
        let Some(flow) = &mut push.flow else { return };
        flow.handle_request(subject.clone(), ctx.now());
        let message = Send {
            subject: push.subject.clone(),
            reply: Some(subject),
            headers: Bytes::from_static(b"NATS/1.0 100 FlowControl Request\r\n\r\n"),
            payload: Bytes::new(),
        };
        ctx.effects.push(Effect::Send(message));
    }

    /// With ack policy `flow_control`, sends a request so that its response acknowledges the pending
    /// messages.
    pub(super) fn request_flow_control_for_acks(&mut self, ctx: &mut Context<'_>) {
        let Some(push) = self.leader.as_ref().and_then(|leader| leader.push.as_ref()) else { return };
        let silent = push.flow.as_ref().is_some_and(|flow| flow.request().is_none());
        if push.active && silent && self.settings.ack == AckPolicy::FlowControl {
            self.request_flow_control(ctx);
        }
    }

    /// Handles a flow control response. With ack policy `flow_control`, its headers acknowledge messages.
    pub fn handle_flow_control(&mut self, ctx: &mut Context<'_>, subject: &[u8], headers: &[u8]) {
        let Some(leader) = &mut self.leader else { return };
        let Some(flow) = leader.push.as_mut().and_then(|push| push.flow.as_mut()) else { return };
        if flow.request() != Some(subject) {
            return;
        }
        flow.handle_response(ctx.now(), ctx.outside.limits().server.queue_bytes_max);
        leader.ready = true;
        // A window that has shrunk may be full already, and only another response opens it.
        if !flow.is_open() {
            self.request_flow_control(ctx);
        }
        if self.settings.ack == AckPolicy::FlowControl
            && let Some(sequence) = header_number(headers, b"\r\nNats-Last-Stream:")
        {
            self.ack_up_to(ctx, sequence);
        }
    }

    /// Ends a pacing pause and sends a heartbeat, if they are due.
    pub(super) fn push_timeout(&mut self, ctx: &mut Context<'_>, now: Timestamp) {
        let silence = self.config.idle_heartbeat.0;
        let Some(leader) = &mut self.leader else { return };
        if leader.pace.not_before.is_some_and(|time| time <= now) {
            leader.pace.not_before = None;
            leader.ready = true;
        }
        let last =
            Position { consumer: self.state.delivered.consumer, stream: leader.next.saturating_sub(1) };
        let Some(push) = &mut leader.push else { return };
        if push.heartbeat_at.is_none_or(|due| due > now) {
            return;
        }
        push.heartbeat_at = (silence > 0).then(|| Timestamp(now.0.saturating_add(silence)));
        if push.active {
            let stalled = push.flow.as_ref().and_then(FlowControl::request);
            let headers = heartbeat(last, stalled);
            send_status(ctx, push.subject.clone(), headers);
            if !self.state.pending.is_empty() {
                self.request_flow_control_for_acks(ctx);
            }
        }
    }
}

/// Parses the number in a header. `name` includes the preceding line break and the colon.
fn header_number(headers: &[u8], name: &[u8]) -> Option<u64> {
    let start = headers.windows(name.len()).position(|part| part == name)? + name.len();
    let value = headers[start..].split(|byte| *byte == b'\r').next()?;
    std::str::from_utf8(value).ok()?.trim().parse().ok()
}
