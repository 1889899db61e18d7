//! The pinned client of a priority group.

use std::time::Duration;

use api::jetstream::advisory::{ConsumerGroupPinned, ConsumerGroupUnpinned};
use store::Timestamp;

use super::advisory;
use super::wire::random_text;
use crate::consumer::context::Context;
use crate::consumer::state::definition::Definition;
use crate::effect::Advisory;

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

#[derive(Debug, Default)]
pub(super) struct Pinning(Option<Box<Pin>>);

impl Pinning {
    pub(super) fn get(&self) -> Option<&Pin> {
        self.0.as_deref()
    }

    /// Takes over the previous leader's pin, unless a client has been pinned since.
    pub(super) fn import(&mut self, pin: Option<Box<Pin>>) {
        self.0 = self.0.take().or(pin);
    }

    /// Extends the pin if it has this id. Returns false if another client is pinned.
    pub(super) fn refresh(&mut self, ctx: &Context<'_>, definition: &Definition, id: &str) -> bool {
        let until = ctx.now().saturating_add(pin_timeout(definition));
        let Some(pin) = &mut self.0 else { return true };
        if *pin.id != *id {
            return false;
        }
        pin.until = until;
        true
    }

    /// Pins a client and returns its new id.
    pub(super) fn assign(
        &mut self,
        ctx: &mut Context<'_>,
        definition: &Definition,
        now: Timestamp,
    ) -> String {
        let id = random_text(ctx, ID_LENGTH);
        let until = now.saturating_add(pin_timeout(definition));
        self.0 = Some(Box::new(Pin { id: id.as_str().into(), since: now, until }));
        let advisory = ConsumerGroupPinned {
            account: ctx.facts.account().to_owned(),
            stream: ctx.facts.name().to_owned(),
            consumer: definition.name.to_string(),
            domain: advisory::domain(ctx),
            group: definition.config.priority_groups.first().cloned().unwrap_or_default(),
            pinned_id: id.clone(),
        };
        advisory::advise(ctx, Advisory::Pinned(advisory));
        id
    }

    pub(super) fn remove(&mut self, ctx: &mut Context<'_>, definition: &Definition, reason: &str) {
        self.0 = None;
        let advisory = ConsumerGroupUnpinned {
            account: ctx.facts.account().to_owned(),
            stream: ctx.facts.name().to_owned(),
            consumer: definition.name.to_string(),
            domain: advisory::domain(ctx),
            group: definition.config.priority_groups.first().cloned().unwrap_or_default(),
            reason: reason.to_owned(),
        };
        advisory::advise(ctx, Advisory::Unpinned(advisory));
    }
}

fn pin_timeout(definition: &Definition) -> Duration {
    match definition.config.priority_timeout.0 {
        nanos @ 1.. => Duration::from_nanos(nanos as u64),
        _ => TIMEOUT_DEFAULT,
    }
}
