//! One reconcile of a stream, consumer or bucket: observe, plan, apply one step, report.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::Time;
use api::jetstream::account::AccountStats;
use api::jetstream::consumer::{ConsumerConfig, Extension};
use api::jetstream::metadata as level;
use api::jetstream::stream::{PersistMode, Storage, StreamConfig, StreamInfo};
use crd::conditions;
use crd::conditions::{ConditionType, Reason};
use crd::jetstream::FIELD_MANAGER;
use crd::jetstream::options::UpdateStrategy;
use crd::jetstream::status::EffectiveConfig;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::runtime::controller::Action;
use sha2::{Digest, Sha256};

use super::apply::{self, Site};
use super::asset::{Asset, Found, Status, Target};
use super::compare::{Change, fields};
use super::data_loss;
use super::desired::{Desired, DesiredConsumer};
use super::index::ObjectKey;
use super::plan::{self, ConsumerFacts, Plan, Step};
use super::report::{self, Decision, Outcome, ReadOnly};
use super::resource::{NEXT_STEP, RECREATED, Reconciler, is_converging};
use super::state::State;
use super::{diagnosis, recreation, removal, restores, retention};
use crate::connection::backup_servers;
use crate::connection::problem::Problem;
use crate::error::Error;

/// The deadline of a reconcile.
const RECONCILE_DEADLINE: Duration = Duration::from_secs(30);
/// The requeue delay while a namespace has no free slot. A freed slot triggers the next reconcile, so this only covers
/// lost triggers.
const CROWDED_PAUSE: Duration = Duration::from_secs(60);
/// The most replicas of a new stream whose spec omits them.
const DEFAULT_REPLICAS_MAX: i64 = 3;

/// Reconciles one object.
///
/// # Errors
/// If a Kubernetes request fails, or a test stops the operator.
pub async fn reconcile<K: Asset>(object: Arc<K>, state: Arc<State>) -> Result<Action, Error> {
    let started = Instant::now();
    let result = Box::pin(run(object.as_ref(), &state)).await;
    state.context.metrics.record_reconcile(K::KIND, started, result.is_ok());
    result
}

async fn run<K: Asset>(object: &K, state: &State) -> Result<Action, Error> {
    let annotations = object.annotations();
    if !state.context.settings.manages(object) {
        return Ok(Action::await_change());
    }
    let mut reconciler = Reconciler {
        object,
        key: ObjectKey::of(K::KIND, object),
        uid: object.uid().ok_or(Error::Incomplete("uid"))?,
        state,
        read_only: ReadOnly::of(|key| annotations.get(key).cloned(), object.options().mode),
        now: Timestamp::now(),
        confirmed: None,
        bypass_cache: false,
    };
    if object.meta().deletion_timestamp.is_some() {
        return removal::run(&reconciler).await;
    }
    let mut status = reconciler.status();
    let Some(mut entered) = state.enter(&reconciler.key, !status.existed()) else {
        return Ok(Action::requeue(CROWDED_PAUSE.mul_f64(rand::random_range(0.5..1.5))));
    };
    let health = conditions::reason(&status.report().conditions, ConditionType::Healthy);
    // Recreating depends on the current message count and ack floor, which a cached listing lacks.
    let may_recreate = object.options().update_strategy != UpdateStrategy::InPlace;
    reconciler.bypass_cache = entered.is_notified() || may_recreate || health.is_some_and(is_converging);
    if !reconciler.read_only.any() {
        let writer = &state.context.writer;
        match writer.set_finalizer_of(object, K::FINALIZER, FIELD_MANAGER, reconciler.deletes_data()).await {
            Ok(is_changed) => reconciler.confirmed = is_changed.then(Instant::now),
            // The cached object is outdated, and the watch will deliver the new one.
            Err(error) if is_conflict(&error) => return Ok(Action::requeue(NEXT_STEP)),
            Err(error) => return Err(error),
        }
    }
    let (mut found, mut account) = (None, None);
    let result =
        tokio::time::timeout(RECONCILE_DEADLINE, advance(&reconciler, &mut status, &mut found, &mut account))
            .await;
    let result = result.unwrap_or_else(|_| {
        Err(Problem::transient(
            Reason::Timeout,
            format!("the servers took longer than {} s", RECONCILE_DEADLINE.as_secs()),
        ))
    });
    match result {
        Err(Problem::Operator(error @ Error::Stopped(_))) => Err(error),
        Err(Problem::Outdated) => Ok(Action::requeue(NEXT_STEP)),
        result => {
            if !is_unfinished(&result) {
                entered.mark_fetched();
            }
            let result = match result {
                Err(problem) => Err(Box::pin(state.explain(&reconciler.key, problem)).await),
                decision => decision,
            };
            reconciler.report(status, &result, found.as_ref(), account.as_ref()).await
        }
    }
}

/// Whether the server was unreachable, or a recreation is half done.
fn is_unfinished(result: &Result<Decision, Problem>) -> bool {
    match result {
        Ok(decision) => decision.outcome == RECREATED,
        Err(problem) => problem.is_unreachable(),
    }
}

fn is_conflict(error: &Error) -> bool {
    matches!(error, Error::Kube(kube::Error::Api(status)) if status.code == 409)
}

/// Connects, plans and applies one step.
async fn advance<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    status: &mut K::Status,
    found: &mut Option<Found>,
    account: &mut Option<AccountStats>,
) -> Result<Decision, Problem> {
    // Independent of the server, so that the hash changes only with the spec.
    let desired = reconciler.object.desired(EffectiveConfig::default())?;
    let target = reconciler.target()?;
    let (shared, timeout) = reconciler.connect(&target).await?;
    let js = shared.js(timeout, &reconciler.state.context.metrics);
    let site = Site { shared: &shared, js };
    let account = account.insert(shared.account(&js).await?);
    let server = shared.server().await?;
    status.report_mut().server = Some(report::server_status(&server, account.api.level));
    let result = compare(reconciler, &site, (&target, &desired), account, (&mut *found, status)).await;
    if let Some(found) = found {
        found.settle_leader(shared.answering(&server));
    }
    result
}

/// Compares the server with the spec and applies one step.
async fn compare<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    site: &Site<'_>,
    (target, desired): (&Target, &Desired),
    account: &AccountStats,
    (found, status): (&mut Option<Found>, &mut K::Status),
) -> Result<Decision, Problem> {
    let fetch = async |target| {
        site.shared.fetch(&site.js, &reconciler.state.index, target, reconciler.bypass_cache).await
    };
    let of = Target::new(&target.stream, None);
    let stream = fetch(&of).await?;
    match desired {
        Desired::Stream(config) => {
            check_level(level::stream_level(config), account.api.level)?;
            *found = stream;
            let storage = wanted_stream(reconciler.object, found.as_ref(), status)?.storage;
            if found.is_none() {
                Box::pin(await_restore(reconciler, site, (target, storage), found)).await?;
            }
            Box::pin(data_loss::check(reconciler, site, (target, storage), (&mut *found, &mut *status)))
                .await?;
            let num_replicas = if reconciler.object.has_replicas() { config.num_replicas } else { 0 };
            let hash = hash(&StreamConfig { num_replicas, ..*config.clone() });
            let mut decision =
                Box::pin(advance_stream(reconciler, site, (target, &hash), (&mut *found, &mut *status)))
                    .await?;
            // The consumers of another resource's stream are that resource's to report.
            if let Some(info) = stream_of(found.as_ref())
                .filter(|_| decision.outcome != Outcome::Refused(Reason::OwnedByOther))
            {
                let held = Box::pin(retention::check_consumers(reconciler, &site.js, info, status)).await;
                decision.mistake =
                    held.or(Box::pin(diagnosis::find_single_copy(reconciler, &info.config)).await);
            }
            Ok(decision)
        }
        Desired::Consumer(consumer) => {
            check_level(level::consumer_level(&consumer.config), account.api.level)?;
            let stream = stream_of(stream.as_ref()).ok_or_else(|| {
                let text = format!("waiting for stream `{}` to be created", target.stream);
                Problem::transient(Reason::StreamNotFound, text)
            })?;
            *found = fetch(target).await?;
            let hash = consumer_hash(consumer);
            let Desired::Consumer(asked) = wanted(reconciler.object, found.as_ref(), status)? else {
                unreachable!("a kind is a stream or a consumer")
            };
            let completed = asked.complete(&stream.config, &account.limits)?;
            let goal = ConsumerGoal { asked: &asked, completed: &completed, stream: &stream.config };
            advance_consumer(reconciler, site, (target, &goal, &hash), (found, status)).await
        }
    }
}

/// The spec, in which omitted settings have the server's values, or else the last known ones.
fn wanted<K: Asset>(object: &K, found: Option<&Found>, status: &mut K::Status) -> Result<Desired, Problem> {
    status.set_config(match found {
        Some(found) => found.config(),
        None if status.managed() => status.config(),
        // Any known values are those of another resource's stream.
        None => EffectiveConfig::default(),
    });
    Ok(object.desired(status.config())?)
}

fn wanted_stream<K: Asset>(
    object: &K,
    found: Option<&Found>,
    status: &mut K::Status,
) -> Result<StreamConfig, Problem> {
    match wanted(object, found, status)? {
        Desired::Stream(config) => Ok(*config),
        Desired::Consumer(_) => unreachable!("a kind is a stream or a consumer"),
    }
}

/// The fewest and the most replicas of a new stream whose spec omits them. Unless the number of suitable servers is
/// known, the servers' answers decide.
async fn default_replicas<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    site: &Site<'_>,
    config: &StreamConfig,
) -> Result<(i64, i64), Problem> {
    if config.persist_mode == PersistMode::Async {
        return Ok((1, 1));
    }
    let server = site.shared.server().await?;
    if config.placement.is_some() || site.shared.answering(&server).is_none() {
        return Ok((1, DEFAULT_REPLICAS_MAX));
    }
    Ok(match reconciler.state.cluster_of(&reconciler.key).await {
        // Servers that have yet to join count too.
        Some(cluster) => {
            let count = i64::from(cluster.spec.replicas).clamp(1, DEFAULT_REPLICAS_MAX);
            (count, count)
        }
        None if server.cluster.is_empty() => (1, 1),
        None => (1, DEFAULT_REPLICAS_MAX),
    })
}

/// Fails while a restore wants a stream that is missing, before that counts as a loss or the stream is created.
async fn await_restore<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    site: &Site<'_>,
    (target, storage): (&Target, Storage),
    found: &mut Option<Found>,
) -> Result<(), Problem> {
    let state = reconciler.state;
    let (connection, _) = state.resolve(&reconciler.key.namespace, reconciler.object.options()).await;
    let Some(place) = connection?.backed_up else { return Ok(()) };
    let status = reconciler.status();
    let mut result = restores::check_unwanted(&state.context.client, &place, &target.stream).await;
    if result.is_ok() && status.existed() && place.bootstrap.is_some() {
        result = backup_servers::check_not_starting_over(&state.context.client, &place.cluster).await;
    }
    // A restore may have created the stream since the cached listing was read.
    *found = site.shared.fetch(&site.js, &state.index, target, true).await?;
    if found.is_some() {
        return Ok(());
    }
    result?;
    // A resource that has had its stream in this cluster reports the loss itself.
    if storage == Storage::Memory
        || status.managed() && restores::was_seen_since_bootstrap(&status.report().conditions, &place)
    {
        return Ok(());
    }
    restores::check_not_omitted(reconciler.object, &place, &target.stream)
}

/// The wanted configuration of a stream, the step towards it, and the most replicas with which it is created.
async fn plan_stream<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    site: &Site<'_>,
    hash: &str,
    (found, status): (Option<&Found>, &mut K::Status),
) -> Result<(StreamConfig, Plan<StreamConfig>, i64), Problem> {
    let mut config = wanted_stream(reconciler.object, found, status)?;
    let mut replicas_max = config.num_replicas;
    if !reconciler.object.has_replicas() && status.config().replicas.is_none() {
        (config.num_replicas, replicas_max) = Box::pin(default_replicas(reconciler, site, &config)).await?;
    }
    let plan = plan::stream(&config, stream_of(found), &reconciler.rules(status, hash, found).await?);
    Ok((config, plan, replicas_max))
}

/// Plans and applies one step for a stream, then checks whether the response leaves anything to do.
async fn advance_stream<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    site: &Site<'_>,
    (target, hash): (&Target, &str),
    (found, status): (&mut Option<Found>, &mut K::Status),
) -> Result<Decision, Problem> {
    let (mut config, mut plan, mut replicas_max) =
        plan_stream(reconciler, site, hash, (found.as_ref(), status)).await?;
    let result = async {
        let is_recreated = plan.step == Step::Recreate;
        let is_outdated = is_recreated || matches!(plan.step, Step::Update(_)) && !reconciler.bypass_cache;
        if let Some(present) =
            stream_of(found.as_ref()).filter(|_| is_outdated && !reconciler.read_only.any())
        {
            if is_recreated {
                reconciler.confirm().await?;
                Box::pin(recreation::check_stream(&site.js, &present.config, &config, &reconciler.uid))
                    .await?;
            }
            // An empty stream may have received messages, and an omitted setting must not get a cached value.
            *found = target.fetch(&site.js).await?;
            (config, plan, replicas_max) =
                plan_stream(reconciler, site, hash, (found.as_ref(), status)).await?;
        }
        apply::stream(reconciler, site, (target, plan, replicas_max), (&mut *found, &mut *status), hash).await
    };
    let mut decision = match result.await {
        Ok(decision) => decision,
        Err(problem) => {
            let configs = (&config, stream_of(found.as_ref()).map(|info| &info.config));
            return Err(Box::pin(diagnosis::explain_refusal(reconciler, &site.js, configs, problem)).await);
        }
    };
    if decision.applied.is_some() && found.is_some() {
        decision.settle(&plan_stream(reconciler, site, hash, (found.as_ref(), status)).await?.1);
    }
    Ok(decision)
}

fn stream_of(found: Option<&Found>) -> Option<&StreamInfo> {
    match found {
        Some(Found::Stream(info)) => Some(info.as_ref()),
        _ => None,
    }
}

/// The desired state of a consumer.
struct ConsumerGoal<'a> {
    asked: &'a DesiredConsumer,
    /// The configuration with the stream's defaults.
    completed: &'a ConsumerConfig,
    stream: &'a StreamConfig,
}

impl ConsumerGoal<'_> {
    fn facts<'a>(
        &'a self,
        found: Option<&'a Found>,
        resume_at: Option<u64>,
        now: Timestamp,
    ) -> ConsumerFacts<'a> {
        ConsumerFacts {
            desired: self.completed,
            pause_until: self.asked.pause_until,
            stream: self.stream,
            observed: match found {
                Some(Found::Consumer(info)) => Some(info.as_ref()),
                _ => None,
            },
            resume_at: resume_at.filter(|_| self.asked.preserve_position),
            now: Time::from_unix_nanos(now.as_nanosecond()),
        }
    }
}

/// The same for a consumer.
async fn advance_consumer<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    site: &Site<'_>,
    (target, goal, hash): (&Target, &ConsumerGoal<'_>, &str),
    (found, status): (&mut Option<Found>, &mut K::Status),
) -> Result<Decision, Problem> {
    let rules = reconciler.rules(status, hash, found.as_ref()).await?;
    check_kept(&rules.kept)?;
    let mut facts = goal.facts(found.as_ref(), status.resume_at(), reconciler.now);
    let mut plan = plan::consumer(&facts, &rules);
    if plan.step == Step::Recreate {
        Box::pin(recreation::check_consumer(&site.js, goal.stream, goal.completed)).await?;
        // The consumer may have moved on during the check.
        *found = target.fetch(&site.js).await?;
        recreation::check_interest(goal.stream, found.as_ref())?;
        facts = goal.facts(found.as_ref(), status.resume_at(), reconciler.now);
        plan = plan::consumer(&facts, &rules);
    }
    let resume = match facts.observed {
        Some(info) => plan::resume_at(goal.completed, info, goal.asked.preserve_position),
        None => None,
    };
    let mut decision =
        apply::consumer(reconciler, site, (target, plan, resume), (&mut *found, &mut *status), hash).await?;
    if decision.applied.is_some() && found.is_some() {
        let rules = reconciler.rules(status, hash, found.as_ref()).await?;
        check_kept(&rules.kept)?;
        let facts = goal.facts(found.as_ref(), status.resume_at(), reconciler.now);
        decision.settle(&plan::consumer(&facts, &rules));
    }
    decision.mistake =
        Box::pin(diagnosis::find_mistake(&site.js, goal.completed, goal.stream, found.as_ref())).await;
    Ok(decision)
}

/// Features that a server does not know would be dropped silently.
fn check_level(needed: i64, offered: i64) -> Result<(), Problem> {
    if needed <= offered {
        return Ok(());
    }
    Err(Problem::stalled(
        Reason::ServerTooOld,
        format!(
            "the spec uses features of API level {needed}, and the server offers level {offered}: update the servers, or remove them (level 1: message TTLs, pauses, priority groups; 2: counters, atomic batches, schedules, async persistence; 4: batches, flow control acknowledgement)"
        ),
    ))
}

/// Fails if the server has dropped one of Myelin's extensions, as nats-server silently does.
fn check_kept(kept: &[Change]) -> Result<(), Problem> {
    let dropped =
        Extension::ALL.into_iter().find(|own| kept.iter().any(|change| change.field == own.field()));
    match dropped.map(Extension::crd_field) {
        Some(field) => Err(Problem::stalled(
            Reason::ServerTooOld,
            format!("the server does not support {field}: remove it, or use Myelin servers"),
        )),
        None => Ok(()),
    }
}

/// The hash of the desired configuration, which tells a spec change from drift.
fn hash(config: &impl serde::Serialize) -> String {
    let text = serde_json::to_vec(&fields(config)).unwrap_or_default();
    crate::digest::hex(&Sha256::digest(text)[..8])
}

fn consumer_hash(consumer: &DesiredConsumer) -> String {
    let paused = consumer.pause_until.map(|until| until.to_string()).unwrap_or_default();
    hash(&serde_json::json!({ "config": fields(&consumer.config), "pause": paused }))
}
