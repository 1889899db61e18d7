//! The pinned client of a priority group.

use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::advisory::{ConsumerGroupPinned, ConsumerGroupUnpinned};
use api::jetstream::consumer::PriorityPolicy;
use codec::base62;
use store::Timestamp;

use super::{Consumer, Context};
use crate::effect::{Advisory, Effect};

/// The default of `priority_timeout`.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(120);
/// Length of a pin id.
const ID_LENGTH: usize = 22;

/// The client that gets all messages.
#[derive(Debug)]
pub(super) struct Pin {
    pub(super) id: Box<str>,
    pub(super) since: Timestamp,
    pub(super) until: Timestamp,
}

/// Random letters and digits.
pub(super) fn random_text(ctx: &mut Context<'_>, length: usize) -> String {
    base62::text((0..length).map(|_| ctx.outside.random()))
}

impl Consumer {
    fn pin_timeout(&self) -> Duration {
        match self.config.priority_timeout.0 {
            nanos @ 1.. => Duration::from_nanos(nanos as u64),
            _ => TIMEOUT_DEFAULT,
        }
    }

    /// Extends the pin if it has this id. Returns false if another client is pinned.
    pub(super) fn refresh_pin(&mut self, ctx: &mut Context<'_>, id: &str) -> bool {
        let until = ctx.now().saturating_add(self.pin_timeout());
        let Some(pin) = self.leader.as_mut().and_then(|leader| leader.pin.as_mut()) else { return true };
        if *pin.id != *id {
            return false;
        }
        pin.until = until;
        true
    }

    /// Pins a client and returns its new id.
    pub(super) fn assign_pin(&mut self, ctx: &mut Context<'_>, now: Timestamp) -> String {
        let id = random_text(ctx, ID_LENGTH);
        let until = now.saturating_add(self.pin_timeout());
        if let Some(leader) = &mut self.leader {
            leader.pin = Some(Box::new(Pin { id: id.as_str().into(), since: now, until }));
        }
        let advisory = ConsumerGroupPinned {
            account: ctx.facts.account().to_owned(),
            stream: ctx.facts.name().to_owned(),
            consumer: self.name.to_string(),
            domain: ctx.facts.domain().unwrap_or_default().to_owned(),
            group: self.config.priority_groups.first().cloned().unwrap_or_default(),
            pinned_id: id.clone(),
        };
        ctx.effects.push(Effect::Advise(Box::new(Advisory::Pinned(advisory))));
        id
    }

    fn remove_pin(&mut self, ctx: &mut Context<'_>, reason: &str) {
        let Some(leader) = &mut self.leader else { return };
        leader.pin = None;
        leader.ready = true;
        let advisory = ConsumerGroupUnpinned {
            account: ctx.facts.account().to_owned(),
            stream: ctx.facts.name().to_owned(),
            consumer: self.name.to_string(),
            domain: ctx.facts.domain().unwrap_or_default().to_owned(),
            group: self.config.priority_groups.first().cloned().unwrap_or_default(),
            reason: reason.to_owned(),
        };
        ctx.effects.push(Effect::Advise(Box::new(Advisory::Unpinned(advisory))));
    }

    /// Removes the pin after its timeout.
    pub(super) fn expire_pin(&mut self, ctx: &mut Context<'_>, now: Timestamp) {
        let pin = self.leader.as_ref().and_then(|leader| leader.pin.as_ref());
        if pin.is_some_and(|pin| pin.until <= now) {
            self.remove_pin(ctx, "timeout");
        }
    }

    /// Whether a request to unpin names a group of this consumer.
    pub fn check_unpin(&self, group: &str) -> Result<(), ApiError> {
        let known = self.config.priority_groups.iter().any(|name| name == group);
        if known { Ok(()) } else { Err(ErrorCode::CONSUMER_INVALID_PRIORITY_GROUP.into()) }
    }

    /// Removes the pin on request, so that the next delivery pins a client.
    pub fn unpin(&mut self, ctx: &mut Context<'_>) {
        if self.settings.priority == PriorityPolicy::PinnedClient {
            self.remove_pin(ctx, "admin");
        }
    }
}
