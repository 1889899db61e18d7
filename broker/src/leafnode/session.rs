//! Handles the operations of a registered leafnode connection.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::time::Duration;

use config::options::Options;
use protocol::client::encode;
use protocol::error::{self, CloseReason, ParseError};
use protocol::info::Info;
use protocol::peer::{Message, PeerLimits, PeerOp as Op};
use routing::leaf_permission::is_unfiltered;
use routing::permission::Permissions;

use super::remote::Remote;
use super::{LeafService, checks, label, limits};
use crate::auth::Expiry;
use crate::bus::leafnodes::Leaf;
use crate::bus::rate_limit::Throttle;
use crate::bus::{Congestion, DeniedSubject, Publisher, Rejected, Remote as Interest, Role};
use crate::peer::{Context, Driver};
use crate::transport::Flow;

/// The pause after a read whose receivers are slow.
const STALL: Duration = Duration::from_millis(5);
/// Pauses per read, so that PINGs and the peer's other subjects still get through.
const STALLS_MAX: u8 = 4;
/// The interval at which a throttled connection checks whether it was closed or its limit has changed.
const THROTTLE_POLL: Duration = Duration::from_millis(250);

/// The leafnode part of a session. Dropping it removes the connection, also after a panic.
pub(super) struct LeafDriver {
    pub(super) service: Arc<LeafService>,
    pub(super) leaf: Arc<Leaf>,
    /// Set if this server dialled.
    remote: Option<Arc<Remote>>,
    /// The receiver that this connection waits for, and the pauses so far.
    stall: Option<(Box<Congestion>, u8)>,
    /// The publish rate limits of an accepted connection.
    throttle: Option<Box<Throttle>>,
    /// The messages received until the last PING.
    messages_seen: u64,
    _expiry: Option<Expiry>,
}

impl LeafDriver {
    pub(super) fn new(service: Arc<LeafService>, leaf: Arc<Leaf>, remote: Option<Arc<Remote>>) -> Self {
        let expiry = leaf.binding().expires.map(|at| {
            let leaf = Arc::clone(&leaf);
            Expiry::start(at, move || {
                leaf.refuse(error::USER_AUTHENTICATION_EXPIRED, CloseReason::AuthenticationExpired)
            })
        });
        Self { service, leaf, remote, stall: None, throttle: None, messages_seen: 0, _expiry: expiry }
    }

    fn subscribe(&self, context: &mut Context, interest: &Interest<'_>, weight: u32) -> Flow {
        let Err(rejected) = context.link.subscribe(&self.leaf.account, interest, weight) else {
            return Flow::Continue;
        };
        let text = match rejected {
            Rejected::Loop => {
                self.delay_reconnect(checks::MISCONFIGURED_DELAY);
                let text = checks::loop_error(self.leaf.account.name());
                return context.violation(&text, &text);
            }
            Rejected::Denied
                if !is_unfiltered(interest.subject)
                    && self.violates(|user| !may_receive(user, interest.subject)) =>
            {
                let text = error::subscription_violation(interest.subject, None);
                return context.violation(describe_violation("Subscription", interest.subject), &text);
            }
            Rejected::Denied => return Flow::Continue,
            Rejected::Limit => error::SUBSCRIPTIONS_EXCEEDED,
            Rejected::InvalidSubject => "Invalid Subscription",
        };
        tracing::debug!("{} - {text}: {}", context.label, error::quote(interest.subject));
        context.link.out.append(&encode::err(text));
        context.publisher.mark_dirty(&context.link.out);
        Flow::Continue
    }

    #[cold]
    fn refuse_publish(&self, context: &mut Context, denied: &DeniedSubject) -> Flow {
        let (DeniedSubject::Message(subject) | DeniedSubject::Trace(subject)) = denied;
        if !self.violates(|user| !user.can_publish(subject)) {
            return Flow::Continue;
        }
        let (problem, text) = (describe_violation("Publish", subject), error::publish_violation(subject));
        if matches!(denied, DeniedSubject::Message(_)) {
            if is_unfiltered(subject) {
                tracing::debug!("{} - {problem}", context.label);
                return Flow::Continue;
            }
            return context.violation(problem, &text);
        }
        // The leafnode does not filter by a trace's destination, so any of its clients could close the link.
        tracing::error!("{} - {problem}", context.label);
        context.link.out.append(&encode::err(&text));
        context.publisher.mark_dirty(&context.link.out);
        Flow::Continue
    }

    fn is_hub(&self) -> bool {
        self.leaf.link.leafnode().is_some_and(|leafnode| leafnode.role() == Role::Hub)
    }

    /// Whether a denial is a violation. Only the user's permissions make it one, because the peer was told them. Deny
    /// lists and JetStream boundaries just drop traffic, and so does a spoke, because a nats-server hub announces
    /// its mappings and imports without checking them.
    fn violates(&self, is_denied: impl FnOnce(&Permissions) -> bool) -> bool {
        self.is_hub() && self.leaf.binding().permissions.as_deref().is_some_and(is_denied)
    }

    fn delay_reconnect(&self, delay: Duration) {
        if let Some(remote) = &self.remote {
            remote.delay(delay);
        }
    }

    /// A later INFO. It is trusted only from a hub that this server dialled.
    fn info(&self, context: &Context, json: &[u8]) -> Flow {
        let info = serde_json::from_slice::<Info>(json);
        if let Ok(info) = &info
            && let Err((text, _)) = checks::check_cluster_name(&info.cluster)
        {
            return context.violation(&text, &text);
        }
        let Some(remote) = &self.remote else { return Flow::Continue };
        match info {
            Ok(info) => remote.update(&context.bus, &self.leaf, &info),
            Err(error) => {
                return context.violation(format_args!("malformed INFO: {error}"), error::UNKNOWN_OPERATION);
            }
        }
        Flow::Continue
    }

    /// The peer closes the connection itself after a fatal error.
    fn peer_error(&self, context: &Context, text: &[u8]) -> Flow {
        let text = checks::printable(&String::from_utf8_lossy(text));
        tracing::error!("{} - Leafnode Error {text}", context.label);
        let Some(delay) = checks::delay_after(&text) else { return Flow::Continue };
        self.delay_reconnect(delay);
        context.link.out.finish(b"", CloseReason::ProtocolViolation);
        Flow::Close
    }
}

fn describe_violation(action: &str, subject: &[u8]) -> String {
    format!("{action} Violation on {} - check the permissions of the leafnode's user", error::quote(subject))
}

/// Whether the user may subscribe to a subject in some way. Queue names do not restrict a leafnode.
fn may_receive(user: &Permissions, subject: &[u8]) -> bool {
    let rules = &user.subscribe;
    rules.allow.as_ref().is_none_or(|allow| allow.any_covering(subject, |_| true))
        && !rules.deny.any_covering(subject, |rule| rule.queue.is_none())
}

impl Driver for LeafDriver {
    fn ping_settings(&self, options: &Options) -> (Duration, u32) {
        let websocket = options.websocket.as_ref().filter(|_| self.leaf.link.out.is_websocket());
        let interval =
            websocket.and_then(|websocket| websocket.ping_interval).or(options.leafnodes.ping_interval);
        let limits = &options.limits;
        (interval.unwrap_or(limits.ping_interval), options.leafnodes.ping_max.unwrap_or(limits.ping_max))
    }

    #[inline]
    fn admits(&mut self, message: &Message<'_>) -> bool {
        self.throttle.as_mut().is_none_or(|throttle| throttle.admit(message.payload.len()))
    }

    #[inline]
    fn message(&mut self, context: &mut Context, message: &Message<'_>) -> Flow {
        match context.publisher.send_from_leaf(&context.link, message) {
            Ok(()) => Flow::Continue,
            Err(denied) => self.refuse_publish(context, &denied),
        }
    }

    fn operation(&mut self, context: &mut Context, op: &Op<'_>) -> Flow {
        match *op {
            Op::Subscribe { subject, queue, .. } => {
                let interest = Interest { origin: None, subject, queue: queue.map(|(name, _)| name) };
                self.subscribe(context, &interest, queue.map_or(1, |(_, weight)| weight))
            }
            Op::Unsubscribe { subject, queue, .. } => {
                context.link.unsubscribe(&self.leaf.account, &Interest { origin: None, subject, queue });
                Flow::Continue
            }
            Op::Info(json) => self.info(context, json),
            Op::Err(text) => self.peer_error(context, text),
            // nats-server tolerates it too. The login and the account stay as they are.
            Op::Connect(_) => Flow::Continue,
            _ => context.violation("unexpected operation after the handshake", error::UNKNOWN_OPERATION),
        }
    }

    fn parse_error(&mut self, context: &Context, error: ParseError) -> Flow {
        tracing::error!("{} - {error}", context.label);
        context
            .link
            .out
            .finish(&error.wire_error().map(encode::err).unwrap_or_default(), error.close_reason());
        Flow::Close
    }

    fn rtt_measured(&mut self, context: &mut Context) {
        match &self.remote {
            Some(remote) => limits::adjust_compression(&self.leaf, &remote.settings().options.compression),
            None => limits::adjust_compression(&self.leaf, &context.bus.options().leafnodes.compression),
        }
    }

    fn update_limits(&mut self, context: &Context, limits: &mut PeerLimits) {
        if !context.link.solicited && self.leaf.has_new_limits.swap(false, Acquire) {
            self.throttle = context.bus.rate_limits.throttle(&self.leaf.binding(), self.throttle.as_deref());
        }
        limits.payload_max = Some(self.leaf.payload_max.load(Relaxed));
    }

    fn pause(&mut self, context: &mut Context) -> Option<Duration> {
        if let Some(throttle) = self.throttle.as_mut().filter(|throttle| throttle.is_paused()) {
            // The peer's PONGs queue up behind its messages, so the pause does not count as silence.
            context.link.count_pings(0);
            return throttle
                .resume()
                .filter(|_| !context.link.out.is_closing())
                .map(|wait| wait.min(THROTTLE_POLL));
        }
        if context.publisher.take_stalled() {
            self.stall = context.publisher.take_congestion().map(|congestion| (congestion, 1));
            return Some(STALL);
        }
        let (congestion, count) = self.stall.take()?;
        (count < STALLS_MAX && congestion.persists()).then(|| {
            self.stall = Some((congestion, count + 1));
            STALL
        })
    }

    fn on_ping_timer(&mut self, context: &mut Context) {
        let messages = context.link.received.messages.load(Relaxed);
        if std::mem::replace(&mut self.messages_seen, messages) == messages && !context.publisher.has_queued()
        {
            // Frees the cached delivery plans of an idle connection.
            context.publisher = Publisher::new(Arc::clone(&context.bus));
        }
    }

    fn closed(&mut self, _: &mut Context) {}
}

impl Drop for LeafDriver {
    fn drop(&mut self) {
        let (bus, link) = (&self.service.bus, &self.leaf.link);
        if !link.out.is_closing() {
            tracing::error!("{} - Leafnode connection closed: its task ended", label(link.id, link.peer));
            link.out.abort(CloseReason::ReadError);
        }
        bus.detach(link);
        let snapshot = self.leaf.snapshot();
        bus.closed.take_over(snapshot.clone(), || {
            bus.leafnodes.remove(link.id);
            true
        });
        self.service.notify(|observer| observer.leaf_disconnected(&self.leaf, &snapshot));
    }
}
