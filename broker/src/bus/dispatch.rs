//! Delivery of one message: writes it to the buffers of those whom the plan names.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use protocol::client::encode;
use routing::deliver::Deliver;
use routing::interest::Count;

use super::client::Client;
use super::congestion::{Congestion, Stall, paces_consumer};
use super::sink::{Account, Sink, Subscription};
use super::{Bus, Delivery, Handler, Message, Origin, trace};
use crate::base::Tally;
use crate::bus::accounts::deliver::import;
use crate::bus::accounts::request_info;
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
    /// The account it is in.
    pub(super) account: &'a Account,
    /// Where the message entered this server.
    pub(super) origin: Origin<'a>,
    pub(super) bus: &'a Bus,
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
    /// Whether this is a stored message that crossed a service import on another server. Imports always add
    /// the request info header, and streams remove it before they store a message.
    fn was_imported_by_peer(&self) -> bool {
        matches!(self.origin, Origin::Route(_))
            && self.routed_by != self.message.subject
            && request_info::is_present(&self.message)
    }

    /// Asks the publisher to wait for a receiver. Services inside the server check before they send instead.
    #[cold]
    fn wait_for(&mut self, sink: Sink, subject: &[u8]) {
        if self.drop_for_slow || matches!(self.origin, Origin::Internal) || self.stall.congestion.is_some() {
            return;
        }
        let congestion = Congestion { account: self.account.name().into(), subject: subject.into(), sink };
        *self.stall = Stall { is_set: true, congestion: Some(Box::new(congestion)) };
    }

    /// Offers the message to a handler.
    pub(super) fn offer(&self, handler: &dyn Handler, imported: bool) -> bool {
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
        let appended = client.out.append_message(payload, |buffer| {
            encode::msg_header(buffer, subject, sid, reply, header_len, payload.len());
        });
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
        if subscription.denies(self.routed_by) {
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
                    Count::Over => return false,
                }
                // Only stored messages wait for a client of another server.
                if matches!(self.origin, Origin::Route(_))
                    && client.out.is_backlogged()
                    && self.routed_by != self.message.subject
                    && paces_consumer(subscription)
                {
                    self.wait_for(Sink::Client(Arc::clone(client)), self.routed_by);
                }
                self.write_to(client, &subscription.sid)
            }
            Sink::Handler(handler) => {
                let is_accepted = self.offer(&**handler, self.was_imported_by_peer());
                if handler.is_congested() {
                    self.wait_for(Sink::Handler(Arc::clone(handler)), &subscription.subject);
                }
                is_accepted
            }
            Sink::Import(taken) => import(self, taken),
            Sink::Link(_) => false,
        }
    }

    fn route(&mut self, route: &Sink, queues: &[&[u8]]) -> bool {
        let Sink::Link(route) = route else { return false };
        let appended = route.send(self.account.name(), &self.message, self.routed_by, queues);
        if appended == Appended::Stall || route.is_paused(self.account.name(), self.routed_by) {
            self.wait_for(Sink::Link(Arc::clone(route)), self.routed_by);
        }
        let sent = matches!(appended, Appended::Ok | Appended::Stall);
        if sent {
            self.dirty.mark(&route.out);
            self.tally.routed.add(self.message.payload.len());
        }
        sent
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
