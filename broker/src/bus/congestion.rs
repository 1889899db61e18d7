//! Backpressure: the receivers that a publisher should wait for.
//!
//! A client waits by not reading its socket. A route must keep reading, because it also carries Raft frames
//! and other accounts, so it asks the peer to pause the publishers of the congested subject.

use super::{Sink, Subscription};

/// The backpressure that a publisher has met.
#[derive(Debug, Default)]
pub(super) struct Stall {
    pub(super) is_set: bool,
    /// The first congested receiver.
    pub(super) congestion: Option<Box<Congestion>>,
}

/// A receiver whose queue is too long.
#[derive(Debug)]
pub struct Congestion {
    /// The receiver's account.
    pub account: Box<str>,
    /// The subject that leads to the receiver. It may have wildcards, unless the receiver is a route.
    pub subject: Box<[u8]>,
    pub(super) sink: Sink,
}

impl Congestion {
    /// Whether the receiver is on this server. Pauses are not passed on, or two servers could keep each other
    /// paused.
    pub fn is_local(&self) -> bool {
        !matches!(self.sink, Sink::Link(_))
    }

    /// Whether the receiver is a route. A gateway may pass that pause on, since routes never wait for gateways.
    pub fn is_route(&self) -> bool {
        matches!(&self.sink, Sink::Link(link) if matches!(link.kind, super::Kind::Route))
    }

    /// Whether the receiver is still congested.
    pub fn persists(&self) -> bool {
        // Only publishers wait for credit. They can overdraw it, which would stop the consumers of all accounts.
        is_congested(&self.sink, &self.account, &self.subject)
            || matches!(&self.sink, Sink::Link(link) if !link.out.is_closing() && link.out.lacks_credit())
    }
}

pub(super) fn is_congested(sink: &Sink, account: &str, subject: &[u8]) -> bool {
    match sink {
        Sink::Client(client) => client.out.is_backlogged(),
        Sink::Handler(handler) => handler.is_congested(),
        Sink::Link(link) => {
            !link.out.is_closing() && (link.is_paused(account, subject) || link.out.is_stalled())
        }
        Sink::Import(_) => false,
    }
}

/// Whether a consumer waits for this subscriber. One queue member, or an observer of `>`, must not hold up the
/// other receivers.
pub(super) fn paces_consumer(subscription: &Subscription) -> bool {
    subscription.queue.is_none() && !subscription.subject.ends_with(b">")
}
