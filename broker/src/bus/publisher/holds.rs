//! The one entry for publishes, which holds a message while its stream changes its leader as planned.
//!
//! The stream may be in the sender's account, or in one that service imports lead to. Only messages from routes pass
//! this entry by: their first server has checked its holds, and they cannot be sent on to the next leader.

use std::sync::Arc;
use std::time::Duration;

use routing::interest::{HoldScope, has_any_hold};
use routing::random::Random;

use super::Publisher;
use super::arrival::Addressing;
use crate::bus::dispatch::imports::HOPS_MAX;
use crate::bus::message_trace::Trace;
use crate::bus::rights::service_of;
use crate::bus::{Account, Client, Link, Message, Origin, Role, Subscription};

/// How often a message that waits for its stream's next leader is tried again.
pub const HOLD_POLL: Duration = Duration::from_millis(10);
/// Its longest wait. The shortest default timeout for a publish ack is the 2 s of nats.java.
pub const HOLD_MAX: Duration = Duration::from_millis(1500);

/// The origins of publishes. The test `every_origin_is_stored_during_stepdowns` needs a row for each.
#[derive(Clone, Copy)]
pub(super) enum Sender<'a> {
    /// A service inside the server, such as a stream that republishes.
    Service,
    /// A NATS or MQTT client.
    Client(&'a Arc<Client>),
    /// A gateway or leafnode connection.
    Link(&'a Arc<Link>, Addressing<'a>),
}

/// A message that has passed mappings and permissions.
#[derive(Clone, Copy)]
pub(super) struct Publication<'a> {
    pub(super) account: &'a Arc<Account>,
    pub(super) sender: Sender<'a>,
    pub(super) message: Message<'a>,
    /// The subject that finds the receivers.
    pub(super) to: &'a [u8],
}

impl Publication<'_> {
    fn scope(&self) -> HoldScope {
        match self.sender {
            Sender::Service | Sender::Client(_) => HoldScope::All,
            Sender::Link(link, _) if link.leafnode().is_some_and(|leaf| leaf.role() == Role::Hub) => {
                HoldScope::All
            }
            Sender::Link(..) => HoldScope::Cluster,
        }
    }
}

/// The reason why a message waits.
#[derive(Debug)]
pub struct Hold {
    /// The account that has the hold.
    account: Arc<Account>,
}

impl Hold {
    /// Ends the holds of the account, because this one has lasted too long.
    pub fn lift(&self) {
        self.account.interest.lift_holds();
    }
}

impl Publisher {
    /// Delivers a client's message, which has passed mappings and permissions, and returns the number of receivers.
    ///
    /// # Errors
    /// The message is held, and the caller has to try again.
    #[inline(always)]
    pub fn publish(
        &mut self,
        account: &Arc<Account>,
        client: &Arc<Client>,
        message: Message<'_>,
    ) -> Result<u32, Hold> {
        self.enter(
            Publication { account, sender: Sender::Client(client), message, to: message.subject },
            &mut None,
        )
    }

    /// Delivers a message unless it is held. `trace` is that of a link's message, and ends with its delivery.
    #[inline(always)]
    pub(super) fn enter(
        &mut self,
        publication: Publication<'_>,
        trace: &mut Option<Box<Trace>>,
    ) -> Result<u32, Hold> {
        self.check_holds(publication)?;
        // A message that only asks for a trace must not be tried again without it.
        let may_repeat = trace.is_none();
        match self.send_unheld(publication, trace.take()) {
            // A hold may have begun during the delivery.
            0 if may_repeat => self.check_holds(publication).map(|()| 0),
            receivers => Ok(receivers),
        }
    }

    /// Delivers a message regardless of holds, and returns the number of receivers.
    #[inline(always)]
    pub(super) fn send_unheld(&mut self, publication: Publication<'_>, trace: Option<Box<Trace>>) -> u32 {
        let Publication { account, sender, message, to } = publication;
        match sender {
            Sender::Service => self.dispatch(account, message, to, Origin::Internal),
            Sender::Client(client) => self.send_from_client(account, client, message),
            Sender::Link(link, addressing) => {
                self.send_from_link(account, link, addressing.of(message, to), trace)
            }
        }
    }

    #[inline(always)]
    pub(super) fn check_holds(&mut self, publication: Publication<'_>) -> Result<(), Hold> {
        if has_any_hold() {
            self.find_hold(publication.account, publication.to, publication.scope()).map_or(Ok(()), Err)
        } else {
            Ok(())
        }
    }

    #[cold]
    #[inline(never)]
    fn find_hold(&mut self, account: &Arc<Account>, subject: &[u8], scope: HoldScope) -> Option<Hold> {
        let account = if account.interest.is_held(subject, scope) {
            Arc::clone(account)
        } else {
            self.select(account);
            let services = &self.plans.get(&account.interest, subject).services;
            Search { scope, random: &mut self.random, imports_left: HOPS_MAX }.follow(services, subject)?
        };
        Some(Hold { account })
    }
}

/// A depth-first search through service imports.
struct Search<'a> {
    scope: HoldScope,
    random: &'a mut Random,
    /// Imports may branch and form cycles.
    imports_left: usize,
}

impl Search<'_> {
    /// The account that holds the message after it has crossed one or more imports.
    fn follow(&mut self, services: &[Arc<Subscription>], subject: &[u8]) -> Option<Arc<Account>> {
        services.iter().find_map(|subscription| {
            let service = service_of(subscription)?;
            self.imports_left = self.imports_left.checked_sub(1)?;
            let exporter = service.exporter()?;
            let subject = service.target(&exporter, subject, self.random)?;
            if exporter.interest.is_held(&subject, self.scope) {
                return Some(exporter);
            }
            self.follow(&exporter.interest.plan(&subject).1.services, &subject)
        })
    }
}
