//! Delivery of one message: writes it to the buffers of those whom the plan names.
//!
//! A message that crosses an import is dispatched again in the other account; see [`imports`].

pub(super) mod api_guard;
mod forward;
pub(super) mod imports;
mod mqtt_copy;
mod traced;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use protocol::client::encode;
use routing::deliver::{self, Deliver};
use routing::interest::Count;
use routing::random::Random;

use self::imports::{import, import_for_leaf, link_of};
use super::congestion::{Congestion, Stall, paces_consumer};
use super::reply_prefix::Prefix;
use super::routed_replies::INTERNAL;
use super::sink::{Account, Sink, Subscription};
use super::{Bus, Client, Delivery, Handler, Link, Message, Origin, latency, request_info, trace};
use crate::base::Tally;
use crate::transport::flush::DirtySet;
use crate::transport::outbound::Appended;

/// Subscriptions that got their last message and have to be removed once the delivery is over.
pub(super) type Finished = Vec<Arc<Subscription>>;

/// Delivery of one message.
#[derive(Debug)]
pub(super) struct Dispatch<'a> {
    /// The message.
    pub(super) message: Message<'a>,
    /// The subject used to find receivers. For a stored message, this is the consumer's inbox.
    pub(super) routed_by: &'a [u8],
    /// The address of the server that a response is for. See [`super::routed_replies`].
    pub(super) subject_prefix: Option<&'a Prefix>,
    /// The address that came with the reply subject. Only other servers see it.
    pub(super) reply_prefix: Option<&'a Prefix>,
    /// The account it is in.
    pub(super) account: &'a Account,
    /// Where the message entered this server.
    pub(super) origin: Origin<'a>,
    pub(super) bus: &'a Arc<Bus>,
    /// The publisher's connection, if it disabled echo.
    pub(super) skip: Option<u64>,
    /// Leave slow receivers out instead of slowing the publisher.
    pub(super) drop_for_slow: bool,
    /// Connections to flush.
    pub(super) dirty: &'a mut DirtySet,
    /// Counters.
    pub(super) tally: &'a mut Tally,
    /// Subscriptions at their end.
    pub(super) finished: &'a mut Finished,
    /// Set when a receiver is slow.
    pub(super) stall: &'a mut Stall,
}

impl Dispatch<'_> {
    /// The same delivery with other headers.
    pub(super) fn with_payload<'b>(&'b mut self, payload: &'b [u8], header_len: usize) -> Dispatch<'b> {
        Dispatch {
            message: Message { header_len, payload, ..self.message },
            routed_by: self.routed_by,
            subject_prefix: self.subject_prefix,
            reply_prefix: self.reply_prefix,
            account: self.account,
            origin: self.origin,
            bus: self.bus,
            skip: self.skip,
            drop_for_slow: self.drop_for_slow,
            dirty: self.dirty,
            tally: self.tally,
            finished: self.finished,
            stall: self.stall,
        }
    }

    /// Publishes a latency measurement. It is flushed together with this message.
    #[cold]
    pub(super) fn publish(&mut self, report: &latency::Report) {
        self.publish_in(&report.account, &report.subject, &report.payload);
    }

    /// Publishes a message of the server's own. It is flushed together with this message.
    #[cold]
    pub(super) fn publish_in(&mut self, account: &Account, subject: &[u8], payload: &[u8]) {
        self.send_in(account, Message { subject, reply: None, header_len: 0, payload });
    }

    /// Like [`Self::publish_in`], for any message. Returns whether it had a receiver.
    #[cold]
    pub(super) fn send_in(&mut self, account: &Account, message: Message<'_>) -> bool {
        let (_, plan) = account.interest.plan(message.subject);
        let mut dispatch = Dispatch {
            message,
            routed_by: message.subject,
            subject_prefix: None,
            reply_prefix: None,
            account,
            origin: Origin::Internal,
            skip: None,
            ..self.with_payload(b"", 0)
        };
        deliver::from_client(&plan, &mut Random::new(rand::random()), &mut dispatch) > 0
    }

    /// Records that `owner` must address its response to the requester's server, if the request asks for that.
    #[inline]
    pub(super) fn remember_prefix(&self, owner: u64) {
        if let (Some(prefix), Some(reply)) = (self.reply_prefix, self.message.reply) {
            self.bus.replies.remember(self.account, owner, (prefix, reply));
        }
    }

    /// Sends the message to the requester's server alone, if it is `owner`'s response to such a request.
    #[inline]
    pub(super) fn send_as_response(&mut self, owner: u64) -> bool {
        self.bus
            .replies
            .find(self.account, owner, self.routed_by)
            .is_some_and(|prefix| self.send_to_requester(&prefix))
    }

    /// Whether this is a stored message that crossed a service import on another server. Imports always add
    /// the request info header, and streams remove it before they store a message.
    fn was_imported_by_peer(&self) -> bool {
        self.origin.link().is_some()
            && self.routed_by != self.message.subject
            && request_info::is_present(&self.message)
    }

    /// Whether the subscriber's deny rules withhold the message. A stored message shows another subject than
    /// the one that routes it, and both count.
    #[inline]
    pub(super) fn is_denied_to(&self, subscription: &Subscription) -> bool {
        subscription.denies(self.routed_by, self.message.subject)
    }

    /// Asks the publisher to wait for a receiver. Services inside the server check before they send instead.
    #[cold]
    pub(super) fn wait_for(&mut self, sink: Sink, subject: &[u8]) {
        if self.drop_for_slow || matches!(self.origin, Origin::Internal) || self.stall.congestion.is_some() {
            return;
        }
        let congestion = Congestion { account: self.account.name().into(), subject: subject.into(), sink };
        *self.stall = Stall { is_set: true, congestion: Some(Box::new(congestion)) };
    }

    /// Offers the message to a handler.
    pub(super) fn offer(&self, handler: &dyn Handler, imported: bool) -> bool {
        self.remember_prefix(INTERNAL);
        handler.deliver(&Delivery {
            message: self.message,
            routed_by: self.routed_by,
            origin: self.origin,
            imported,
        })
    }

    /// Writes the message for one subscription of a client.
    #[inline]
    fn write_to(&mut self, client: &Arc<Client>, sid: &[u8]) -> bool {
        let Message { subject, reply, header_len, payload } = self.message;
        if self.drop_for_slow && client.out.is_slow() {
            return false;
        }
        let headers = header_len > 0 && client.headers();
        let payload = if headers { payload } else { &payload[header_len..] };
        let header_len = headers.then_some(header_len);
        if trace::is_on() {
            trace::sent(client, subject, sid, reply, payload.len());
        }
        let appended = match &client.mqtt {
            None => client.out.append_message(payload, |buffer| {
                encode::msg_header(buffer, subject, sid, reply, header_len, payload.len());
            }),
            Some(mqtt) => match mqtt.deliver(&client.out, sid, &self.message, self.tally) {
                Some(appended) => appended,
                None => return false,
            },
        };
        if appended == Appended::Stall {
            // Writing now returns memory before a wide fan-out can use up the budget.
            client.out.flush();
        }
        match appended {
            Appended::Ok => {}
            // Only clients are stalled, and never with `drop_for_slow`.
            Appended::Stall if self.drop_for_slow || self.origin.client().is_none() => {}
            Appended::Stall => {
                client.stalls.fetch_add(1, Relaxed);
                self.stall.is_set = true;
            }
            Appended::Closed => return false,
            Appended::Overflow => {
                self.account.traffic.slow_consumers.fetch_add(1, Relaxed);
                return false;
            }
        }
        self.dirty.mark(&client.out);
        if let Some(reply) = reply {
            client.note_reply(reply);
        }
        self.tally.sent.add(payload.len());
        true
    }
}

impl Deliver<Sink> for Dispatch<'_> {
    #[inline]
    fn local(&mut self, subscription: &Arc<Subscription>) -> bool {
        if self.is_denied_to(subscription) {
            return false;
        }
        match &subscription.sink {
            Sink::Client(client) => {
                if self.skip == Some(client.id) || client.out.is_closing() {
                    return false;
                }
                match subscription.count() {
                    Count::Deliver => {}
                    Count::Last => self.finished.push(Arc::clone(subscription)),
                    // An UNSUB that races with the last message may have left it in place.
                    Count::Over => {
                        self.finished.push(Arc::clone(subscription));
                        return false;
                    }
                }
                // Only stored messages wait for a client of another server.
                if self.origin.link().is_some()
                    && client.out.is_backlogged()
                    && self.routed_by != self.message.subject
                    && paces_consumer(subscription)
                {
                    self.wait_for(Sink::Client(Arc::clone(client)), self.routed_by);
                }
                self.remember_prefix(client.id);
                self.write_to(client, &subscription.sid)
            }
            Sink::Handler(_) if subscription.is_withdrawn() && self.origin.link().is_none() => false,
            Sink::Handler(handler) => {
                let is_accepted = self.offer(&**handler, self.was_imported_by_peer());
                if handler.is_congested() {
                    self.wait_for(Sink::Handler(Arc::clone(handler)), &subscription.subject);
                }
                is_accepted
            }
            Sink::Import(taken) => import(self, taken, &subscription.subject),
            Sink::Link(_) => false,
        }
    }

    fn route(&mut self, route: &Sink, queues: &[&[u8]]) -> bool {
        match route {
            Sink::Link(link) if self.message.header_len > 0 && self.origin.client().is_none() => {
                self.forward_untraced(link, queues)
            }
            Sink::Link(link) => self.forward(link, queues),
            Sink::Import(shadow) => import_for_leaf(self, shadow, queues),
            Sink::Client(_) | Sink::Handler(_) => false,
        }
    }

    #[inline]
    fn accepts(&self, route: &Sink, queue: &[u8]) -> bool {
        let accepts =
            |link: &Link, subject: &[u8]| !link.out.is_closing() && link.may_send(subject, Some(queue));
        match route {
            Sink::Link(link) => accepts(link, self.routed_by),
            Sink::Import(shadow) => {
                link_of(shadow, self.routed_by).is_some_and(|(link, subject)| accepts(&link, &subject))
            }
            Sink::Client(_) | Sink::Handler(_) => false,
        }
    }

    #[inline]
    fn is_silent(&self, route: &Sink) -> bool {
        matches!(route, Sink::Link(link) if self.bus.silent_routes.contains(link))
    }

    fn distance(&self, route: &Sink) -> Duration {
        let Sink::Link(link) = route else { return Duration::MAX };
        link.rtt().unwrap_or(Duration::MAX)
    }
}

/// Removes subscriptions that reached their message limit. They may belong to importing accounts.
pub(super) fn remove_finished(account: &Account, finished: &mut Finished) {
    for subscription in finished.drain(..) {
        if let Sink::Client(client) = &subscription.sink {
            let binding = client.binding();
            let account = binding.as_ref().map_or(account, |binding| &binding.account);
            client.subscriptions.lock().finished(account, &subscription);
        }
    }
}
