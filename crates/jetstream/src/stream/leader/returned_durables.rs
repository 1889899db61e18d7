//! Creates the durables again that have lost their state, at the start of a term.
//!
//! A program may count on the loss, and create its durable with another inbox or start after each restart. A returned
//! durable therefore gives way to the first request that conflicts with it, unless a client has used it.

use std::collections::BTreeSet;

use api::jetstream::consumer::{Admission, ConsumerAction, ConsumerConfig, Extension};
use api::jetstream::stream::Retention;

use super::consumer_requests::{NewConsumer, admit_consumer, admit_replacement, keeps_filters};
use super::pending::PendingCommand;
use super::proposer::Proposer;
use super::watchers::plan_at_once;
use crate::command::{Command, encode_consumer};
use crate::consumer::{Consumer, Identity, Leader};
use crate::request::Token;
use crate::stream::context::Context;

#[derive(Debug, Default)]
pub(super) struct ReturnedDurables {
    /// The id after theirs. Their creation may not be applied yet.
    next_id: u64,
    /// The ids of those that no request has created or updated since.
    undeclared: BTreeSet<u64>,
}

impl ReturnedDurables {
    /// Creates a durable without state. Returns its id, which is at least `id_min`.
    pub(super) fn create(
        &mut self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
        id_min: u64,
        config: &ConsumerConfig,
        identity: Option<Identity>,
    ) -> Option<u64> {
        let id = id_min.max(ctx.state.consumers.next_id()).max(self.next_id);
        let new = NewConsumer::new(&config.durable_name, config, plan_at_once(ctx, config)).ok()?;
        propose_creation(ctx, proposer, (id, &new), identity, None);
        self.next_id = id + 1;
        self.undeclared.insert(id);
        Some(id)
    }

    /// Handles a `CONSUMER.CREATE` that only an unused returned durable stands in the way of. Returns false for any other.
    pub(super) fn replace(
        &mut self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
        token: Token,
        (config, action, pedantic): (&ConsumerConfig, ConsumerAction, bool),
    ) -> bool {
        let (stream, consumers, name) = (ctx.state.config(), &ctx.state.consumers, &*config.durable_name);
        let Some(old) = consumers.find(name).filter(|id| self.undeclared.contains(id)) else { return false };
        if admit_consumer(stream, consumers, ctx.env.outside, config, action, pedantic).is_ok() {
            self.undeclared.remove(&old);
            return false;
        }
        let (Some(present), Ok(Admission::Create(mut config))) =
            (consumers.get(old), admit_replacement(ctx, old, config, action, pedantic))
        else {
            return false;
        };
        name.clone_into(&mut config.name);
        let is_interest = stream.retention == Retention::Interest;
        if !may_give_way(present, &config, is_interest) {
            return false;
        }
        let Ok(new) = NewConsumer::new(name, &config, plan_at_once(ctx, &config)) else { return false };
        let (id, identity) = (consumers.next_id(), Identity::of(present.committed()));
        self.undeclared.remove(&old);
        // An interest stream keeps its messages, even those before the new consumer's start.
        proposer.propose_consumer_change(ctx, &Command::ForgetConsumer { id: old }, None);
        propose_creation(ctx, proposer, (id, &new), identity, Some(token));
        true
    }
}

/// Whether no client uses the durable, and `new` keeps its options and the subjects that an interest stream holds for it.
fn may_give_way(present: &Consumer, new: &ConsumerConfig, is_interest: bool) -> bool {
    let old = present.config();
    present.delivered().consumer == 0
        && present.replayed_jobs() == 0
        && !present.leader().is_some_and(Leader::is_waited_for)
        && !old.is_internal()
        && !new.is_internal()
        && Extension::ALL.into_iter().all(|option| option.is_set(new) || !option.is_set(old))
        && (!is_interest || keeps_filters(old, new))
}

/// The key follows in the same entry, so no replica leads the consumer without it.
fn propose_creation(
    ctx: &mut Context<'_>,
    proposer: &mut Proposer,
    (id, new): (u64, &NewConsumer<'_>),
    identity: Option<Identity>,
    token: Option<Token>,
) {
    let now = ctx.now();
    let created = identity.map_or(now, |own| own.created());
    new.propose(ctx, proposer, id, created, token);
    let proposal = &mut ctx.env.effects.proposal;
    if identity.is_some_and(|own| encode_consumer(id, proposal, |out| own.write_key(now, out))) {
        proposer.pending.push(PendingCommand::ConsumerChange(None));
    }
}
