//! Turns requests that create, change or delete consumers into commands.
//!
//! A request waits while another change of the consumers is pending, so each is decided against the applied state.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::{
    Admission, ConsumerAction, ConsumerConfig, DeliverPolicy, StreamView, admit, upgrade_sourcing,
};
use api::jetstream::limits::{AccountLimits, ServerLimits, tier_name};
use api::jetstream::stream::{Retention, StreamConfig};
use api::jetstream::{MQTT_MESSAGES, account, metadata};
use codec::base62;
use store::Timestamp;

use super::pending::PendingCommand;
use super::proposer::Proposer;
use super::watchers::{Plan, Watchers, check_listing};
use crate::command::Command;
use crate::consumer::Consumer;
use crate::limits::{self, Limits};
use crate::outside::Outside;
use crate::request::{Response, Token};
use crate::stream::context::Context;
use crate::stream::read::find_consumer;
use crate::stream::state::Consumers;

/// Length of a generated name.
const NAME_LENGTH: usize = 8;
/// The multiple of `default_max_consumers` for MQTT, where every session needs a consumer of the same stream.
const MQTT_CONSUMERS_FACTOR: i64 = 100;

/// The immediate answer to a request; `None` if it is answered when its command is applied.
pub(super) type Handled = Result<Option<Response>, ApiError>;

/// What has become of a `CONSUMER.CREATE`.
pub(super) enum Creation {
    Proposed,
    /// The consumer with this id needs no command.
    Unchanged(u64),
    /// The request has to be repeated until its initial values are listed.
    Waits,
}

/// `CONSUMER.CREATE`, which also updates.
pub(super) fn create(
    ctx: &mut Context<'_>,
    proposer: &mut Proposer,
    watchers: &mut Watchers,
    token: Token,
    (config, action, pedantic): (&ConsumerConfig, ConsumerAction, bool),
) -> Result<Creation, ApiError> {
    let mut config = config.clone();
    if !upgrade_sourcing(&mut config, ctx.state.config()) {
        // A source uses the same name for all its attempts.
        config.name = format!("{}-{}", config.name, unused_name(ctx));
    }
    if config.sourcing && !config.direct {
        // A reader may ask for a start in another history. The stream would then drop the messages before it unread.
        config.opt_start_seq = config.opt_start_seq.min(ctx.state.store.state().last_sequence + 1);
    }
    let (stream, consumers) = (ctx.state.config(), &ctx.state.consumers);
    let mut config = match admit_consumer(stream, consumers, ctx.env.outside, &config, action, pedantic)? {
        Admission::Create(config) => config,
        Admission::Update(config) => return update(ctx, proposer, token, config),
    };
    if config.name.is_empty() {
        config.name.clone_from(&config.durable_name);
    }
    // A generated name is not part of the configuration.
    let name = if config.name.is_empty() { unused_name(ctx) } else { config.name.clone() };
    let Some(plan) = watchers.plan(ctx, &config, !proposer.pending.is_empty())? else {
        return Ok(Creation::Waits);
    };
    if config.is_internal() {
        proposer.propose_job_record(ctx);
    }
    let (id, created) = (ctx.state.consumers.next_id(), ctx.now());
    NewConsumer::new(&name, &config, plan)?.propose(ctx, proposer, id, created, Some(token));
    watchers.proposed = matches!(plan, Plan::Leader { .. }).then_some(id);
    Ok(Creation::Proposed)
}

/// The commands that create a consumer.
pub(super) struct NewConsumer<'a> {
    name: &'a str,
    config: Vec<u8>,
    /// A `last_per_subject` consumer without a committed list is created with a start sequence, and gets its own
    /// configuration in the same entry. Every release applies those two commands alike.
    from_start: Option<Vec<u8>>,
}

impl<'a> NewConsumer<'a> {
    pub(super) fn new(name: &'a str, config: &ConsumerConfig, plan: Plan) -> Result<Self, ApiError> {
        let deliver_policy = DeliverPolicy::ByStartSequence;
        let from =
            |opt_start_seq| encode(&ConsumerConfig { deliver_policy, opt_start_seq, ..config.clone() });
        Ok(Self { name, config: encode(config)?, from_start: plan.start().map(from).transpose()? })
    }

    pub(super) fn propose(
        &self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
        id: u64,
        created: Timestamp,
        token: Option<Token>,
    ) {
        let create = |config| Command::CreateConsumer { id, created, name: self.name, config };
        let last = match &self.from_start {
            Some(from_start) => {
                proposer.propose_consumer_change(ctx, &create(from_start), None);
                Command::ConfigureConsumer { id, config: &self.config }
            }
            None => create(&self.config),
        };
        proposer.propose_consumer_change(ctx, &last, token);
    }
}

fn update(
    ctx: &mut Context<'_>,
    proposer: &mut Proposer,
    token: Token,
    mut config: ConsumerConfig,
) -> Result<Creation, ApiError> {
    config.name = config.effective_name().to_owned();
    let id = find_consumer(&ctx.state, &config.name)?;
    if ctx.state.consumers.get(id).is_some_and(|existing| **existing.config() == config) {
        return Ok(Creation::Unchanged(id));
    }
    if config.dead_letter_subject.is_empty() {
        return_replayed_jobs(ctx, id, "dead-letter subject removed")?;
    }
    // A source that asks again counts deliveries from one, and has lost the messages that it has not acknowledged.
    if config.sourcing
        && let Some(Ok(sequence)) = ctx.call_consumer(id, |consumer, ctx| consumer.check_reset(ctx, 0))
    {
        proposer.propose_consumer_change(ctx, &Command::ResetConsumer { id, sequence }, None);
    }
    let encoded = encode(&config)?;
    let command = match ctx.state.consumers.get(id) {
        Some(existing) if keeps_filters(existing.config(), &config) => {
            Command::ConfigureConsumer { id, config: &encoded }
        }
        _ => Command::UpdateConsumer { id, time: ctx.now(), config: &encoded },
    };
    ctx.call_consumer(id, |consumer, ctx| consumer.on_leader(|leader| leader.announce(ctx, &config)));
    proposer.propose_consumer_change(ctx, &command, Some(token));
    Ok(Creation::Proposed)
}

/// Whether an update at most adds filters.
pub(super) fn keeps_filters(old: &ConsumerConfig, new: &ConsumerConfig) -> bool {
    let (old, new) = (old.filters(), BTreeSet::from_iter(new.filters()));
    new.is_empty() || !old.is_empty() && old.iter().all(|filter| new.contains(filter))
}

/// Updates the consumers whose `num_replicas` the stream's configuration no longer allows.
pub(super) fn align_replicas(ctx: &mut Context<'_>, proposer: &mut Proposer) {
    let (replicas, retention) = (ctx.state.replicas() as i64, ctx.state.config().retention);
    let allowed = if retention == Retention::Limits { 1 } else { replicas }..=replicas;
    let updates = ctx.state.consumers.iter_with_ids().filter_map(|(id, consumer)| {
        let config = Some(consumer.config())
            .filter(|own| own.num_replicas > 0 && !allowed.contains(&own.num_replicas))?;
        Some((id, encode(&ConsumerConfig { num_replicas: replicas, ..(**config).clone() }).ok()?))
    });
    for (id, config) in Vec::from_iter(updates) {
        let command = Command::ConfigureConsumer { id, config: &config };
        proposer.propose_consumer_change(ctx, &command, None);
    }
}

/// `CONSUMER.DELETE`.
pub(super) fn delete(ctx: &mut Context<'_>, proposer: &mut Proposer, token: Token, name: &str) -> Handled {
    let id = find_consumer(&ctx.state, name)?;
    return_replayed_jobs(ctx, id, "consumer deleted")?;
    let command = deletion(ctx, id);
    proposer.propose_consumer_change(ctx, &command, Some(token));
    Ok(None)
}

/// A consumer has the only copy of its replayed jobs. It and its dead-letter subject therefore stay until a stream has
/// stored them again, which this begins. The error becomes the answer only if that takes too long.
fn return_replayed_jobs(ctx: &mut Context<'_>, id: u64, reason: &str) -> Result<(), ApiError> {
    let left = ctx.call_consumer(id, |consumer, ctx| {
        (consumer.on_leader(|leader| leader.give_up_replayed(ctx, reason)), Arc::clone(consumer.config()))
    });
    let Some((jobs @ 1.., config)) = left else { return Ok(()) };
    Err(ErrorCode::CONSUMER_HAS_REPLAYED_JOBS.because(format_args!(
        "{jobs} now return to {:?} as dead letters; create a stream for that subject or make room in it, and repeat \
         this request",
        config.dead_letter_subject
    )))
}

/// The command that deletes a consumer. Only that of a mirror or source shares a work queue's jobs with a worker.
pub(super) fn deletion(ctx: &Context<'_>, id: u64) -> Command<'static> {
    let keeps_messages = match ctx.state.config().retention {
        Retention::WorkQueue => ctx
            .state
            .consumers
            .get(id)
            .is_some_and(|consumer| consumer.config().is_internal() && lags_behind_others(ctx, consumer)),
        retention => retention == Retention::Interest,
    };
    if keeps_messages { Command::DeleteReader { id } } else { Command::DeleteConsumer { id } }
}

/// Whether a work queue may keep a job only for this reader. If not, the jobs that no consumer needs are those that a
/// reset has skipped, and stay.
fn lags_behind_others(ctx: &Context<'_>, reader: &Consumer) -> bool {
    let (first, last) = (reader.first_needed(), ctx.state.store.state().last_sequence);
    ctx.state.consumers.iter().filter(|other| other.name() != reader.name()).any(|other| {
        // A position beyond the stored messages comes from a reset, unless its delivery has yet to commit.
        let passed = other.delivered().stream;
        let is_committed = passed == other.committed().state().delivered.stream;
        first <= if is_committed { passed.min(last) } else { passed }
    })
}

/// `CONSUMER.PAUSE`. The zero time resumes.
pub(super) fn pause(
    ctx: &mut Context<'_>,
    proposer: &mut Proposer,
    token: Token,
    name: &str,
    until: api::Time,
) -> Handled {
    let id = find_consumer(&ctx.state, name)?;
    let consumer = ctx.state.consumers.get(id).ok_or(ErrorCode::CONSUMER_NOT_FOUND)?;
    let mut config = (**consumer.config()).clone();
    config.pause_until = (!until.is_zero()).then_some(until);
    let level = metadata::consumer_level(&config);
    metadata::set_required_level(&mut config.metadata, level);
    let encoded = encode(&config)?;
    let command = Command::ConfigureConsumer { id, config: &encoded };
    proposer.propose_consumer_states(ctx);
    proposer.propose(ctx, &command, PendingCommand::ConsumerPause(token, until));
    Ok(None)
}

/// `CONSUMER.UNPIN`. Pins are leader state, so it needs no command.
pub(super) fn unpin(ctx: &mut Context<'_>, name: &str, group: &str) -> Handled {
    let id = find_consumer(&ctx.state, name)?;
    let unpinned = ctx.call_consumer(id, |consumer, ctx| {
        consumer
            .committed()
            .definition()
            .check_unpin(group)
            .map(|()| consumer.on_leader(|leader| leader.unpin(ctx)))
    });
    unpinned.ok_or(ErrorCode::CONSUMER_NOT_FOUND)??;
    Ok(Some(Response::Done))
}

/// `CONSUMER.RESET`.
pub(super) fn reset(
    ctx: &mut Context<'_>,
    proposer: &mut Proposer,
    token: Token,
    name: &str,
    sequence: u64,
) -> Handled {
    let id = find_consumer(&ctx.state, name)?;
    let start = ctx.call_consumer(id, |consumer, ctx| consumer.check_reset(ctx, sequence));
    let sequence = start.ok_or(ErrorCode::CONSUMER_NOT_FOUND)??;
    ctx.state.consumers.get(id).map_or(Ok(()), |consumer| check_listing(ctx, consumer.config()))?;
    // As on nats-server, only a reset within the stream gives up the messages before it.
    let is_beyond_end = sequence > proposer.pending.last_sequence() + 1;
    let command = if is_beyond_end && ctx.state.config().retention == Retention::Interest {
        Command::SeekConsumer { id, sequence }
    } else {
        Command::ResetConsumer { id, sequence }
    };
    proposer.propose_consumer_change(ctx, &command, Some(token));
    Ok(None)
}

/// Validates a consumer's configuration against its stream, the other consumers and the limits.
pub(crate) fn admit_consumer(
    stream: &StreamConfig,
    consumers: &Consumers,
    outside: &dyn Outside,
    config: &ConsumerConfig,
    action: ConsumerAction,
    pedantic: bool,
) -> Result<Admission, ApiError> {
    admit_beside(stream, &Existing { consumers, outside, replaced: None }, config, action, pedantic)
}

/// The same, as if the consumer with this id did not exist.
pub(super) fn admit_replacement(
    ctx: &Context<'_>,
    id: u64,
    config: &ConsumerConfig,
    action: ConsumerAction,
    pedantic: bool,
) -> Result<Admission, ApiError> {
    let existing = Existing { consumers: &ctx.state.consumers, outside: ctx.env.outside, replaced: Some(id) };
    admit_beside(ctx.state.config(), &existing, config, action, pedantic)
}

fn admit_beside(
    stream: &StreamConfig,
    existing: &Existing<'_>,
    config: &ConsumerConfig,
    action: ConsumerAction,
    pedantic: bool,
) -> Result<Admission, ApiError> {
    let Existing { consumers, outside, .. } = *existing;
    let view = StreamView {
        config: stream,
        consumers: existing,
        server: &server_limits(outside.limits(), stream),
        limits: &account_limits(outside.limits()),
    };
    let admission = admit(config, action, view, pedantic)?;
    let (limits, Admission::Create(new) | Admission::Update(new)) = (outside.limits(), &admission);
    let old = consumers.find(new.effective_name()).and_then(|id| consumers.get(id));
    limits.check_config(
        limits.account_usage.consumers().max(0) as usize,
        limits::CONSUMER_BYTES,
        new,
        old.map(|old| &**old.config()),
    )?;
    Ok(admission)
}

fn encode(config: &ConsumerConfig) -> Result<Vec<u8>, ApiError> {
    serde_json::to_vec(config).map_err(|error| ErrorCode::CONSUMER_CREATE.because(error))
}

fn unused_name(ctx: &mut Context<'_>) -> String {
    loop {
        let digits = base62::digits::<NAME_LENGTH>(ctx.env.outside.random());
        let name = String::from_iter(digits.map(char::from));
        if ctx.state.consumers.find(&name).is_none() {
            return name;
        }
    }
}

/// The consumers in the form that admission takes.
struct Existing<'a> {
    consumers: &'a Consumers,
    outside: &'a dyn Outside,
    /// The id of a consumer that is left out. It is not that of a mirror or source.
    replaced: Option<u64>,
}

impl api::jetstream::consumer::Consumers for Existing<'_> {
    fn consumer(&self, name: &str) -> Option<&ConsumerConfig> {
        let id = self.consumers.find(name).filter(|id| Some(*id) != self.replaced)?;
        self.consumers.get(id).map(|consumer| &**consumer.config())
    }

    fn visit(&self, function: &mut dyn FnMut(&str, &ConsumerConfig)) {
        let others = self.consumers.iter_with_ids().filter(|(id, _)| Some(*id) != self.replaced);
        others.for_each(|(_, consumer)| function(consumer.name(), consumer.config()));
    }

    fn count(&self) -> i64 {
        self.consumers.counted() as i64 - i64::from(self.replaced.is_some())
    }

    fn has_interest(&self, subject: &str) -> bool {
        self.outside.has_interest(subject.as_bytes())
    }
}

/// The server's limits in the form that admission takes.
fn server_limits(limits: &Limits, stream: &StreamConfig) -> ServerLimits {
    let server = &limits.server;
    let factor = if stream.name == MQTT_MESSAGES { MQTT_CONSUMERS_FACTOR } else { 1 };
    ServerLimits {
        max_ack_pending: server.ack_pending_max.unwrap_or(0),
        max_request_batch: server.request_batch_max.unwrap_or(0),
        default_max_consumers: server.consumers_default.unwrap_or(0).saturating_mul(factor),
        clustered: server.clustered,
        ..ServerLimits::default()
    }
}

/// The account's limits in the form that admission takes.
fn account_limits(limits: &Limits) -> AccountLimits {
    let one = |tier: &limits::TierLimits| account::Limits {
        max_consumers: tier.consumers_max,
        max_ack_pending: tier.ack_pending_max,
        ..account::Limits::UNLIMITED
    };
    match &limits.account {
        limits::AccountLimits::Flat(tier) => AccountLimits::Flat(one(tier)),
        limits::AccountLimits::Tiered(tiers) => {
            let tiers = tiers
                .iter()
                .zip(1..)
                .filter_map(|(tier, replicas)| tier.as_ref().map(|tier| (tier_name(replicas), one(tier))));
            AccountLimits::Tiered(tiers.collect())
        }
    }
}
