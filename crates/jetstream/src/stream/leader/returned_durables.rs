//! Creates the durables again that have lost their state, at the start of a term.

use api::jetstream::consumer::ConsumerConfig;

use super::pending::PendingCommand;
use super::proposer::Proposer;
use crate::Feature;
use crate::command::{Command, encode_consumer};
use crate::consumer::Identity;
use crate::request::Token;
use crate::stream::context::Context;

#[derive(Debug, Default)]
pub(super) struct ReturnedDurables {
    /// The id after theirs. Their creation may not be applied yet.
    next_id: u64,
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
        let encoded = serde_json::to_vec(config).ok()?;
        propose_creation(ctx, proposer, (id, &config.durable_name, &encoded), identity, None);
        self.next_id = id + 1;
        Some(id)
    }
}

/// The key follows in the same entry, so no replica leads the consumer without it.
fn propose_creation(
    ctx: &mut Context<'_>,
    proposer: &mut Proposer,
    (id, name, config): (u64, &str, &[u8]),
    identity: Option<Identity>,
    token: Option<Token>,
) {
    let identity = identity.filter(|_| ctx.env.outside.cluster_version().allows(Feature::Replays));
    let now = ctx.now();
    let created = identity.map_or(now, |own| own.created());
    proposer.propose_consumer_change(ctx, &Command::CreateConsumer { id, created, name, config }, token);
    let proposal = &mut ctx.env.effects.proposal;
    if identity.is_some_and(|own| encode_consumer(id, proposal, |out| own.write_key(now, out))) {
        proposer.pending.push(PendingCommand::ConsumerChange(None));
    }
}
