//! Decides how a new `last_per_subject` consumer gets its initial values, and whether they fit into memory.
//!
//! A short listing is left to the command. For a long one, the request waits while the leader lists the subjects
//! between other commands, unless each subject has one message. The consumer then counts as created at that moment: the
//! pending messages have arrived after its request, and follow its initial values.

use std::collections::VecDeque;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::{ConsumerConfig, DeliverPolicy};
use store::stream::{Error as StoreError, Filter};

use crate::consumer::{Listing, Size, filter_of, is_ordered};
use crate::request::{Request, Token};
use crate::stream::context::Context;
use crate::waiting::check_initial_values;

/// Where the initial values of a new consumer are listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Plan {
    /// On every replica, if the deliver policy has any.
    Replicas,
    /// Nowhere, because every matching message from `start` on is one.
    Nowhere { start: u64 },
    /// Only here. The consumer ends with this leader, so no checkpoint needs them.
    Leader { start: u64 },
}

impl Plan {
    /// The first sequence of a consumer whose committed state has no list.
    pub(super) fn start(self) -> Option<u64> {
        match self {
            Self::Replicas => None,
            Self::Nowhere { start } | Self::Leader { start } => Some(start),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Watchers {
    /// The requests that wait for a listing, the oldest first. The API has charged their memory.
    pub(super) waiting: VecDeque<(Token, Request)>,
    /// Whether the oldest request has missed its turn because a change of the consumers was pending.
    pub(super) is_held_up: bool,
    /// The consumer with [`Plan::Leader`] whose creation is proposed.
    pub(super) proposed: Option<u64>,
}

impl Watchers {
    /// Takes a step of the listing. `None` means that the request has to wait.
    pub(super) fn plan(
        &mut self,
        ctx: &mut Context<'_>,
        config: &ConsumerConfig,
        has_pending_commands: bool,
    ) -> Result<Option<Plan>, ApiError> {
        if config.deliver_policy != DeliverPolicy::LastPerSubject {
            return Ok(Some(Plan::Replicas));
        }
        if !self.waiting.is_empty() || ctx.state.store.is_step_spent() {
            return Ok(None);
        }
        let mut listing = ctx.last_values().take(&filter_of(config));
        // It takes a whole step, because a shorter listing would not be kept.
        let is_complete =
            listing.step(&*ctx.state.store, ctx.limits().server.turn_items()).map_err(failed)?;
        if let Some(start) = start_without_list(ctx, &listing).map_err(failed)? {
            return Ok(Some(Plan::Nowhere { start }));
        }
        // A pending command may remove a subject's last message, and so put an older one on the list.
        let start = match has_pending_commands {
            true => ctx.state.store.state().first_sequence.max(1),
            false => first_or_next(ctx, &listing),
        };
        let size = is_complete.then(|| Size::of(&listing.found().compacted()));
        let is_long = listing.is_long(ctx.limits());
        ctx.keep_last_values(listing);
        let Some(size) = size else { return Ok(None) };
        let (stream, is_alone) =
            (ctx.state.config(), !ctx.state.facts.replicated && ctx.state.replicas() == 1);
        let (plan, bytes) = match is_long && is_alone && is_ordered(config, stream.retention) {
            true => (Plan::Leader { start }, size.memory),
            false => (Plan::Replicas, size.committed()),
        };
        check_initial_values(ctx.limits(), bytes).map(|()| Some(plan))
    }

    /// Gives a consumer that has just been created the list that [`Plan::Leader`] has promised.
    pub(super) fn consumer_configured(&mut self, ctx: &mut Context<'_>, id: u64) {
        let proposed = self.proposed.take_if(|own| *own == id).and_then(|id| ctx.state.consumers.get(id));
        let Some(filter) = proposed.map(|consumer| consumer.filter().clone()) else { return };
        let mut listing = ctx.last_values().take(&filter);
        // The listing is complete unless a read has failed since. If it fails again, the consumer skips no message.
        if listing.complete(&*ctx.state.store).is_ok() {
            ctx.call_consumer(id, |consumer, ctx| consumer.list_on_leader(ctx, &listing));
            ctx.keep_last_values(listing);
        }
    }
}

/// The plan for a durable that returns, which can neither wait nor be refused.
pub(super) fn plan_at_once(ctx: &Context<'_>, config: &ConsumerConfig) -> Plan {
    let is_watcher = config.deliver_policy == DeliverPolicy::LastPerSubject;
    let listing = is_watcher.then(|| first_step(ctx, &filter_of(config)).ok()).flatten();
    let start = listing.and_then(|listing| start_without_list(ctx, &listing).ok().flatten());
    start.map_or(Plan::Replicas, |start| Plan::Nowhere { start })
}

/// Refuses a reset or an import if the list that its command builds may not fit.
pub(super) fn check_listing(ctx: &Context<'_>, config: &ConsumerConfig) -> Result<(), ApiError> {
    if config.deliver_policy != DeliverPolicy::LastPerSubject {
        return Ok(());
    }
    let (listing, stored) = (first_step(ctx, &filter_of(config)).map_err(failed)?, ctx.state.store.state());
    let members = if listing.is_complete() { listing.found().len() as u64 } else { stored.subjects };
    let size = Size::at_most(members, stored.last_sequence.saturating_sub(stored.first_sequence));
    check_initial_values(ctx.limits(), size.committed())
}

fn first_step(ctx: &Context<'_>, filter: &Filter) -> Result<Listing, StoreError> {
    let mut listing = Listing::new(filter, 0..=u64::MAX);
    listing.step(&*ctx.state.store, ctx.limits().server.turn_items()).map(|_| listing)
}

/// The first sequence of a complete listing, or the stream's next one if it is empty.
fn first_or_next(ctx: &Context<'_>, listing: &Listing) -> u64 {
    listing.found().first().unwrap_or_else(|| ctx.state.store.state().last_sequence + 1)
}

/// The first matching message, if the listing is long, no message is superseded, and a short search finds it.
fn start_without_list(ctx: &Context<'_>, listing: &Listing) -> Result<Option<u64>, StoreError> {
    let (store, stored) = (&ctx.state.store, ctx.state.store.state());
    if !listing.is_long(ctx.limits()) || stored.messages != stored.subjects {
        return Ok(None);
    }
    if listing.is_complete() {
        return Ok(Some(first_or_next(ctx, listing)));
    }
    let found = store.search(listing.filter(), stored.first_sequence..=stored.last_sequence, 1)?;
    Ok(found.sequences.first().copied())
}

fn failed(error: StoreError) -> ApiError {
    ErrorCode::CONSUMER_CREATE.because(error)
}
