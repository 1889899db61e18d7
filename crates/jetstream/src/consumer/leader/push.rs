//! The subscriber of a push consumer: its interest, flow control requests and heartbeats.

use api::jetstream::consumer::{AckPolicy, ConsumerConfig};
use bytes::Bytes;
use store::Timestamp;

use super::flow_control::FlowControl;
use super::receiver::{Idle, Receiver};
use super::wire::{LEADERSHIP_CHANGE, heartbeat, random_text, send_status};
use crate::consumer::context::Context;
use crate::consumer::state::definition::Definition;
use crate::consumer::state::progress::{Holder, Position};
use crate::effect::{Effect, Send};

/// Length of the random token of a flow control request.
const FLOW_ID_LENGTH: usize = 4;

/// The leader's state of a push consumer.
#[derive(Debug)]
pub(super) struct Push {
    /// The deliver subject.
    subject: Bytes,
    /// The deliver subject has a subscriber.
    active: bool,
    /// The subscriber gets nothing but the notice that it has to ask for the consumer again.
    is_dismissed: bool,
    /// The last turn in which the receiver was checked for congestion.
    seen: u64,
    pub(super) heartbeat_at: Option<Timestamp>,
    flow: Option<FlowControl>,
}

/// What the next leader takes over.
#[derive(Debug)]
pub(super) struct PushTimers {
    pub(super) heartbeat_at: Option<Timestamp>,
    /// The flow control window; zero without flow control.
    pub(super) window_bytes: u64,
}

impl Push {
    /// Begins to watch the deliver subject. `None` for a pull consumer.
    pub(super) fn start(ctx: &mut Context<'_>, config: &ConsumerConfig) -> Option<Box<Self>> {
        if config.is_pull() {
            return None;
        }
        let subject = Bytes::copy_from_slice(config.deliver_subject.as_bytes());
        ctx.effects.push(Effect::Watch(subject.clone()));
        Some(Box::new(Self {
            subject,
            active: has_subscriber(ctx, config),
            is_dismissed: false,
            seen: 0,
            heartbeat_at: next_heartbeat(config, ctx.now()),
            flow: config.flow_control.then(FlowControl::default),
        }))
    }

    pub(super) fn stop(&self, ctx: &mut Context<'_>) {
        ctx.effects.push(Effect::Unwatch(self.subject.clone()));
    }

    /// Ends the deliveries to this subject. The subscriber is told at once, and then in place of each heartbeat.
    pub(super) fn dismiss(&mut self, now: Timestamp) {
        (self.is_dismissed, self.heartbeat_at, self.flow) = (true, Some(now), None);
    }

    pub(super) fn is_bound(&self) -> bool {
        self.active
    }

    /// Whether a message may be sent to the subject now.
    pub(super) fn is_open(&self) -> bool {
        self.active && !self.is_dismissed && self.flow.as_ref().is_none_or(FlowControl::is_open)
    }

    /// Returns true if the subscriber has come or gone.
    pub(super) fn handle_interest(&mut self, ctx: &Context<'_>, config: &ConsumerConfig) -> bool {
        let present = has_subscriber(ctx, config);
        let has_changed = std::mem::replace(&mut self.active, present) != present;
        if has_changed && let Some(flow) = &mut self.flow {
            flow.forget_outstanding();
        }
        has_changed
    }

    pub(super) fn receiver(&mut self, ctx: &Context<'_>, turn: u64) -> Result<Receiver, Idle> {
        if std::mem::replace(&mut self.seen, turn) != turn && ctx.outside.is_congested(&self.subject) {
            return Err(Idle::Congested);
        }
        Ok(Receiver { to: self.subject.clone(), after: None, holder: Holder::ANONYMOUS })
    }

    /// Records a delivery for heartbeats and flow control.
    pub(super) fn sent(&mut self, ctx: &mut Context<'_>, definition: &Definition, size: u64, now: Timestamp) {
        self.heartbeat_at = next_heartbeat(&definition.config, now);
        if self.flow.as_mut().is_some_and(|flow| flow.handle_sent(size)) {
            self.request_flow_control(ctx, definition);
        }
    }

    /// Sends a flow control request.
    fn request_flow_control(&mut self, ctx: &mut Context<'_>, definition: &Definition) {
        let id = random_text(ctx, FLOW_ID_LENGTH);
        let subject = Bytes::from(format!("$JS.FC.{}.{}.{id}", ctx.stream_tokens(), definition.name));
        let Some(flow) = &mut self.flow else { return };
        flow.handle_request(subject.clone(), ctx.now());
        let message = Send {
            subject: self.subject.clone(),
            reply: Some(subject),
            headers: Bytes::from_static(b"NATS/1.0 100 FlowControl Request\r\n\r\n"),
            payload: Bytes::new(),
        };
        ctx.effects.push(Effect::Send(message));
    }

    /// With ack policy `flow_control`, sends a request so that its response acknowledges the pending messages.
    pub(super) fn request_acks(&mut self, ctx: &mut Context<'_>, definition: &Definition) {
        let silent = self.flow.as_ref().is_some_and(|flow| flow.request().is_none());
        if self.active && silent && definition.settings.ack == AckPolicy::FlowControl {
            self.request_flow_control(ctx, definition);
        }
    }

    /// Returns false unless the response is for the open flow control request.
    pub(super) fn handle_response(
        &mut self,
        ctx: &mut Context<'_>,
        definition: &Definition,
        subject: &[u8],
    ) -> bool {
        let Some(flow) = self.flow.as_mut().filter(|flow| flow.request() == Some(subject)) else {
            return false;
        };
        flow.handle_response(ctx.now(), ctx.outside.limits().server.queue_bytes_max);
        // A window that has shrunk may be full already, and only another response opens it.
        if !flow.is_open() {
            self.request_flow_control(ctx, definition);
        }
        true
    }

    /// Sends a heartbeat if one is due, and returns whether it did.
    pub(super) fn handle_timeout(
        &mut self,
        ctx: &mut Context<'_>,
        consumer: &Definition,
        last: Position,
    ) -> bool {
        if self.heartbeat_at.is_none_or(|due| due > ctx.now()) {
            return false;
        }
        self.heartbeat_at = next_heartbeat(&consumer.config, ctx.now());
        if self.active && self.is_dismissed {
            send_status(ctx, self.subject.clone(), LEADERSHIP_CHANGE);
        } else if self.active {
            let stalled = self.flow.as_ref().and_then(FlowControl::request);
            send_status(ctx, self.subject.clone(), heartbeat(last, stalled));
        }
        self.active
    }

    pub(super) fn export(&self) -> PushTimers {
        PushTimers {
            heartbeat_at: self.heartbeat_at,
            window_bytes: self.flow.as_ref().map_or(0, FlowControl::window_bytes),
        }
    }

    pub(super) fn import(&mut self, carried: &PushTimers) {
        self.heartbeat_at = self.heartbeat_at.map(|at| at.min(carried.heartbeat_at.unwrap_or(at)));
        if let Some(flow) = &mut self.flow {
            flow.continue_with(carried.window_bytes);
        }
    }
}

fn next_heartbeat(config: &ConsumerConfig, now: Timestamp) -> Option<Timestamp> {
    let silence = config.idle_heartbeat.0;
    (silence > 0).then(|| Timestamp(now.0.saturating_add(silence)))
}

/// Whether the deliver subject has a subscriber, in the deliver group if there is one.
fn has_subscriber(ctx: &Context<'_>, config: &ConsumerConfig) -> bool {
    ctx.outside.has_receiver(config.deliver_subject.as_bytes(), config.deliver_group.as_bytes())
}
