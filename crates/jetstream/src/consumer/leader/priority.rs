//! The pinned client of a priority group.

use std::time::Duration;

use store::Timestamp;

use super::advisory;
use super::wire::random_text;
use crate::consumer::context::Context;
use crate::consumer::state::definition::Definition;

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
        let Some(pin) = &mut self.0 else { return true };
        if *pin.id != *id {
            return false;
        }
        pin.until = pin_end(ctx, definition);
        true
    }

    /// Pins a client and returns its new id.
    pub(super) fn assign(&mut self, ctx: &mut Context<'_>, definition: &Definition) -> String {
        let id = random_text(ctx, ID_LENGTH);
        let pin = Pin { id: id.as_str().into(), since: ctx.now(), until: pin_end(ctx, definition) };
        self.0 = Some(Box::new(pin));
        advisory::pinned(ctx, definition, id.clone());
        id
    }

    pub(super) fn remove(&mut self, ctx: &mut Context<'_>, definition: &Definition, reason: &str) {
        self.0 = None;
        advisory::unpinned(ctx, definition, reason.to_owned());
    }
}

fn pin_end(ctx: &Context<'_>, definition: &Definition) -> Timestamp {
    let timeout = definition.config.priority_timeout.duration();
    ctx.now().saturating_add(if timeout.is_zero() { TIMEOUT_DEFAULT } else { timeout })
}
