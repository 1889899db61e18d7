//! Finds the hold that a message waits for while its stream changes its leader as planned.
//!
//! The stream may be in the sender's account, or in one that service imports lead to. A stream import is not followed,
//! because an importer must not slow its exporter's publishers.

use std::sync::Arc;
use std::time::Duration;

use routing::interest::{HoldScope, has_any_hold};
use routing::random::Random;

use super::Publisher;
use crate::bus::accounts::deliver::{HOPS_MAX, Import};
use crate::bus::{Account, Client, Message, Sink, Subscription};

/// How often a message that waits for its stream's next leader is tried again.
pub const HOLD_POLL: Duration = Duration::from_millis(10);
/// Its longest wait. The shortest default timeout for a publish ack is the 2 s of nats.java.
pub const HOLD_MAX: Duration = Duration::from_millis(1500);
/// The memory for the held messages of one sender, or of one account on a link.
pub const HELD_BYTES_MAX: usize = 16 << 20;

/// The reason why a message waits.
#[derive(Debug)]
pub struct Hold {
    /// The account in which the message was published.
    pub sender: Arc<Account>,
    /// The account of the stream.
    receiver: Arc<Account>,
}

impl Hold {
    /// Ends the holds of the stream's account, because this one has lasted too long.
    pub fn lift(&self) {
        self.receiver.interest.lift_holds();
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
        client: &Client,
        message: Message<'_>,
    ) -> Result<u32, Hold> {
        self.publish_to(account, Some(client), message, message.subject)
    }

    /// The entry for the messages that originate on this server.
    #[inline(always)]
    pub(super) fn publish_to(
        &mut self,
        account: &Arc<Account>,
        client: Option<&Client>,
        message: Message<'_>,
        to: &[u8],
    ) -> Result<u32, Hold> {
        if let Some(hold) = self.find_hold(account, to, HoldScope::All) {
            return Err(hold);
        }
        match self.send_from(account, client, message, to) {
            // A hold may have begun during the delivery.
            0 => self.find_hold(account, to, HoldScope::All).map_or(Ok(0), Err),
            receivers => Ok(receivers),
        }
    }

    /// The hold on a message with this mapped subject, if there is one.
    #[inline]
    pub fn find_hold(&mut self, account: &Arc<Account>, subject: &[u8], scope: HoldScope) -> Option<Hold> {
        if has_any_hold() { self.search_holds(account, subject, scope) } else { None }
    }

    #[cold]
    #[inline(never)]
    fn search_holds(&mut self, account: &Arc<Account>, subject: &[u8], scope: HoldScope) -> Option<Hold> {
        let receiver = if account.interest.is_held(subject, scope) {
            Arc::clone(account)
        } else {
            self.select(account);
            let services = &self.plans.get(&account.interest, subject).services;
            Search { scope, random: &mut self.random, imports_left: HOPS_MAX }.follow(services, subject)?
        };
        Some(Hold { sender: Arc::clone(account), receiver })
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
            let Sink::Import(import) = &subscription.sink else { return None };
            let Import::Service(service) = &**import else { return None };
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
