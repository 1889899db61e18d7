//! One poll of an autoscaler: read the target and the sources, decide, scale and report.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crd::NatsAutoscaler;
use crd::conditions::{ConditionType, Reason};
use crd::nats_autoscaler::status::NatsAutoscalerStatus;
use futures::future::join_all;
use k8s_openapi::jiff::Timestamp;
use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use kube::runtime::events::Event;
use kube::runtime::watcher;
use kube::{Api, ResourceExt};
use parking_lot::Mutex;

use super::conflict::Others;
use super::decide::{self, Absence, Known};
use super::idle::{COST, Survey};
use super::listing::Listing;
use super::memory::Memory;
use super::plan::Plan;
use super::pods::{Refusals, Shortfall};
use super::report::{self, Outcome};
use super::siblings::Siblings;
use super::stale;
use super::target::{self, Kinds};
use crate::attempt;
use crate::connection::problem::Problem;
use crate::context::Context;
use crate::error::Error;
use crate::metrics::Metrics;
use crate::sources::read::{self, Link};

/// How long a listing of other controllers' autoscalers is shared.
const CONFLICT_AGE_MAX: Duration = Duration::from_secs(30);
/// The shortest interval between status writes that change only counters.
pub const NUMBERS_INTERVAL: Duration = Duration::from_secs(30);
/// The requeue delay of a stalled autoscaler.
const STALLED_INTERVAL: Duration = Duration::from_secs(30);

/// The state that all polls share.
pub struct State {
    /// Clients and settings.
    pub context: Arc<Context>,
    kinds: Kinds,
    polls: Mutex<HashMap<String, Arc<tokio::sync::Mutex<PollState>>>>,
    siblings: Mutex<Siblings>,
    /// By namespace. They end with its last autoscaler.
    listings: Mutex<HashMap<String, Weak<Listings>>>,
}

/// What the autoscalers of one namespace share.
#[derive(Default)]
struct Listings {
    others: Listing<Others>,
    refusals: Refusals,
}

/// The in-memory state of one autoscaler. After a restart it is rebuilt conservatively.
#[derive(Default)]
struct PollState {
    memory: Option<Memory>,
    links: Vec<Option<Link>>,
    /// The generation and `reconcile-at` annotation at the last poll.
    seen: Option<(Option<i64>, Option<String>)>,
    /// When the next poll is due.
    next: Option<Instant>,
    listings: Arc<Listings>,
    reported: Option<Instant>,
    series: Option<Series>,
}

/// An autoscaler's metrics, which are removed on drop.
struct Series {
    metrics: Metrics,
    namespace: String,
    name: String,
    sources: Vec<String>,
}

impl Drop for Series {
    fn drop(&mut self) {
        let Self { metrics, namespace, name, sources } = &*self;
        metrics.autoscaling.forget(namespace, name, sources.iter().map(String::as_str));
        let _ = metrics.ready.remove_label_values(&["NatsAutoscaler", namespace, name]);
    }
}

impl State {
    /// An empty state.
    #[must_use]
    pub fn new(context: Arc<Context>) -> Arc<Self> {
        let (kinds, polls, siblings, listings) = Default::default();
        Arc::new(Self { context, kinds, polls, siblings, listings })
    }

    fn poll(&self, uid: &str, namespace: &str) -> Arc<tokio::sync::Mutex<PollState>> {
        let new = || {
            let mut all = self.listings.lock();
            let listings = all.get(namespace).and_then(Weak::upgrade).unwrap_or_else(|| {
                let listings = Arc::default();
                all.retain(|_, others| others.strong_count() > 0);
                all.insert(namespace.to_owned(), Arc::downgrade(&listings));
                listings
            });
            Arc::new(PollState { listings, ..PollState::default() }.into())
        };
        Arc::clone(self.polls.lock().entry(uid.to_owned()).or_insert_with(new))
    }

    /// Follows an event of the controller's watch, and forgets the autoscalers that are gone.
    pub fn update(&self, event: &watcher::Event<DeserializeGuard<NatsAutoscaler>>) {
        let gone = self.siblings.lock().update(event);
        for uid in gone {
            self.polls.lock().remove(&uid);
        }
    }

    /// Describes another autoscaler of the target, if there is one. Those of other controllers come from a listing that is
    /// neither older than `age_max` nor than the spec.
    async fn conflict(
        &self,
        own: &NatsAutoscaler,
        poll: &PollState,
        age_max: Duration,
    ) -> Result<Option<String>, Error> {
        let namespace = own.namespace().ok_or(Error::Incomplete("namespace"))?;
        let age_max = age_max.min(self.siblings.lock().spec_age(own));
        let others =
            poll.listings.others.get(age_max, Box::pin(Others::read(&self.context, &namespace))).await?;
        let sibling =
            || Some(format!("NatsAutoscaler `{}`, which is older", self.siblings.lock().older(own)?));
        Ok(others.find(&own.spec.scale_target_ref).map(str::to_owned).or_else(sibling))
    }
}

/// Reconciles one object.
///
/// # Errors
/// If a retry may help. The error is in the status too.
pub async fn reconcile(object: Arc<NatsAutoscaler>, state: Arc<State>) -> Result<Action, Error> {
    attempt::run(&state.context, &*object, Box::pin(run(&object, &state))).await
}

async fn run(cached: &NatsAutoscaler, state: &State) -> Result<Action, Error> {
    let context = &*state.context;
    let namespace = cached.namespace().ok_or(Error::Incomplete("namespace"))?;
    if !context.settings.manages(cached) {
        return Ok(Action::await_change());
    }
    let uid = cached.uid().ok_or(Error::Incomplete("uid"))?;
    let poll = state.poll(&uid, &namespace);
    let mut poll = poll.lock().await;
    // A status write triggers a reconcile too. Sources are polled only when due, or after a change by the user.
    let seen =
        (cached.metadata.generation, cached.annotation(crd::annotation::RECONCILE_AT).map(str::to_owned));
    let left = poll.next.map(|next| next.saturating_duration_since(Instant::now()));
    if poll.seen.as_ref() == Some(&seen)
        && let Some(left) = left.filter(|left| !left.is_zero())
    {
        return Ok(Action::requeue(left));
    }
    // The cached object can be older than the last status write, and events are derived from that status.
    let api: Api<NatsAutoscaler> = Api::namespaced(context.client.clone(), &namespace);
    let is_same = |live: &NatsAutoscaler| live.metadata.uid.as_ref() == Some(&uid);
    let live = api.get_opt(&cached.name_any()).await?.filter(is_same);
    let Some(object) = live.filter(|live| live.metadata.deletion_timestamp.is_none()) else {
        // The watch may have shown the deletion before this reconcile added its state.
        state.polls.lock().remove(&uid);
        return Ok(Action::await_change());
    };
    if poll.seen.as_ref().is_none_or(|before| before.0 != seen.0) {
        // The sources may have changed.
        let sources = object.spec.sources.iter().map(|source| source.describe()).collect();
        poll.series =
            Some(Series { metrics: context.metrics.clone(), namespace, name: object.name_any(), sources });
        poll.links.clear();
    }
    poll.seen = Some(seen);
    let now = Timestamp::now();
    let mut outcome = Outcome::default();
    let pause = match Plan::of(&object.spec) {
        Err(error) => {
            outcome.stalled = Some((Reason::InvalidSpec, error.to_string()));
            STALLED_INTERVAL
        }
        Ok(plan) => {
            match poll_and_write(state, &object, &plan, &mut poll, (now, &mut outcome)).await {
                Ok(()) => {}
                Err(error @ Error::Stopped(_)) => return Err(error),
                Err(error) => outcome.failed = Some((error.reconciled_reason(), error.to_string())),
            }
            span(outcome.decision.map_or(plan.poll, |decision| plan.interval(decision.desired)))
        }
    };
    poll.next = Some(Instant::now() + pause);
    publish(context, &object, &outcome, &mut poll, now).await?;
    Ok(Action::requeue(pause))
}

fn span(span: k8s_openapi::jiff::SignedDuration) -> Duration {
    Duration::try_from(span).unwrap_or(Duration::from_secs(1)).max(Duration::from_secs(1))
}

/// Reads, decides and scales.
async fn poll_and_write(
    state: &State,
    object: &NatsAutoscaler,
    plan: &Plan,
    poll: &mut PollState,
    (now, outcome): (Timestamp, &mut Outcome),
) -> Result<(), Error> {
    let context = &*state.context;
    let namespace = object.namespace().ok_or(Error::Incomplete("namespace"))?;
    let reference = &object.spec.scale_target_ref;
    let found = match target::read(context, &state.kinds, &namespace, reference).await? {
        Ok(found) => found,
        Err(unscalable) => {
            outcome.unscalable = Some(unscalable);
            return Ok(());
        }
    };
    outcome.current = Some(found.wanted);
    let (names, refusals) = ((&*namespace, &*reference.name), &poll.listings.refusals);
    outcome.shortfall = Box::pin(Shortfall::read(&context.client, names, &found, refusals, now)).await;
    outcome.conflict = state.conflict(object, poll, CONFLICT_AGE_MAX).await?;

    read_and_decide(context, (object, &found), plan, poll, (now, outcome)).await?;
    if outcome.conflict.is_some() || object.paused() {
        return Ok(());
    }
    scale(state, (object, &found), plan, poll, (now, outcome)).await
}

/// Reads the sources, and decides the target's replicas.
async fn read_and_decide(
    context: &Context,
    (object, found): (&NatsAutoscaler, &target::Target),
    plan: &Plan,
    poll: &mut PollState,
    (now, outcome): (Timestamp, &mut Outcome),
) -> Result<(), Error> {
    let namespace = object.namespace().ok_or(Error::Incomplete("namespace"))?;
    let memory =
        poll.memory.get_or_insert_with(|| report::restore(object.status.as_ref(), now, found.wanted));
    poll.links.resize_with(object.spec.sources.len(), || None);
    let interval = plan.interval(found.wanted);
    let reader = context.sources();
    let read = object
        .spec
        .sources
        .iter()
        .zip(&mut poll.links)
        .map(|(source, link)| Box::pin(read::read(&reader, &namespace, source, link, span(interval))));
    let readings = join_all(read).await;
    let sources = &object.spec.sources;
    for ((source, followed), reading) in sources.iter().zip(memory.follow(now, sources)).zip(readings) {
        let (known, problem) = match reading {
            Ok(reading) => (
                Some(Known::of(source, &mut followed.track, &reading, outcome.shortfall.size(found))),
                reading.gap.map(|gap| Problem::transient(Reason::Unreachable, gap)),
            ),
            Err(Problem::Operator(error @ Error::Stopped(_))) => return Err(error),
            Err(problem) => (None, Some(problem)),
        };
        let (mut absence, mut text) = (Absence::Expected, String::new());
        if let Some(problem) = problem {
            let reason;
            (reason, text) =
                match Box::pin(read::planned_outage(&reader, &namespace, source, &problem, now)).await {
                    Some(outage) => (outage.reason(), outage.explain(&problem.to_string())),
                    None => {
                        let is_missing = problem.reason() == Reason::SourceMissing;
                        absence = if is_missing { Absence::Missing } else { Absence::Failed };
                        stale::judge(&problem, (followed.read_at(), Timestamp::now()), interval)
                    }
                };
            outcome.source_reason = outcome.source_reason.or(Some(reason));
        }
        outcome
            .sources
            .push(known.unwrap_or_else(|| Known::Unknown(absence, format!("{}: {text}", source.describe()))));
    }
    let decision = decide::decide(plan, now, found.wanted, &outcome.sources, memory);
    outcome.decision = Some(outcome.shortfall.restrict(decision, found, plan.limits(now)));
    Ok(())
}

/// Sets the target's replicas as decided, as far as running jobs allow.
async fn scale(
    state: &State,
    (object, found): (&NatsAutoscaler, &target::Target),
    plan: &Plan,
    poll: &mut PollState,
    (now, outcome): (Timestamp, &mut Outcome),
) -> Result<(), Error> {
    let context = &*state.context;
    let Some(decision) = &mut outcome.decision else { return Ok(()) };
    let (running, mut survey) = (decide::running(&outcome.sources), Survey::default());
    if decision.desired < found.wanted && Survey::is_needed(object, running) {
        survey = Box::pin(Survey::read(context, object, found, &poll.links)).await;
        outcome.unranked.clone_from(&survey.problem);
        *decision = survey.restrict(*decision, found, running, plan.limits(now));
    }
    let desired = decision.desired;
    if desired == found.wanted {
        return Ok(());
    }
    // Another autoscaler may have appeared since the cached check.
    outcome.conflict = state.conflict(object, poll, Duration::ZERO).await?;
    if outcome.conflict.is_some() {
        return Ok(());
    }
    let namespace = object.namespace().ok_or(Error::Incomplete("namespace"))?;
    for (pod, cost) in survey.changed_costs() {
        match context.writer.annotate_pod(&namespace, &pod, COST, &cost.to_string()).await {
            Ok(()) => {}
            // The costs are essential only if the decision relies on them.
            Err(error) if matches!(error, Error::Stopped(_)) || survey.removable(running).is_some() => {
                return Err(error);
            }
            Err(error) => outcome.unranked = Some(error.to_string()),
        }
    }
    let name = &object.spec.scale_target_ref.name;
    outcome.scaled = target::write(context, &namespace, name, found, desired).await?;
    if let Some(memory) = poll.memory.as_mut().filter(|_| outcome.scaled) {
        memory.changed(now, desired - found.wanted);
    }
    Ok(())
}

/// Writes the status, publishes the events for its changes, and updates the metrics.
async fn publish(
    context: &Context,
    object: &NatsAutoscaler,
    outcome: &Outcome,
    poll: &mut PollState,
    now: Timestamp,
) -> Result<(), Error> {
    let (status, transitions) = report::build(object, outcome, poll.memory.as_ref(), now);
    let due = poll.reported.is_none_or(|at| at.elapsed() >= NUMBERS_INTERVAL);
    let old = object.status.as_ref();
    let urgent = outcome.scaled || !transitions.is_empty() || differs(old, &status);
    if urgent || due && !report::is_equivalent(old, &status) {
        context.writer.status_of(object, crd::AUTOSCALER_MANAGER, &status).await?;
        poll.reported = Some(Instant::now());
    }
    let mut events: Vec<Event> = Vec::new();
    let old = old.map(|status| status.conditions.as_slice()).unwrap_or_default();
    for finding in &transitions {
        events.extend(report::of_transition(crd::conditions::find(old, finding.type_), finding));
    }
    if outcome.scaled {
        events.extend(report::scaled(object, outcome));
    }
    for event in &events {
        crate::events::publish(context, object, event).await;
    }
    record(context, object, outcome, &status);
    Ok(())
}

/// Whether the status has changed in more than its counters.
fn differs(old: Option<&NatsAutoscalerStatus>, new: &NatsAutoscalerStatus) -> bool {
    let Some(old) = old else { return true };
    (old.observed_generation, old.current_replicas, old.desired_replicas, &old.last_handled_reconcile_at)
        != (
            new.observed_generation,
            new.current_replicas,
            new.desired_replicas,
            &new.last_handled_reconcile_at,
        )
        || old.limited_by != new.limited_by
        || old.message.is_empty() != new.message.is_empty()
        || old.sources.len() != new.sources.len()
        || old.sources.iter().zip(&new.sources).any(|(old, new)| old.error != new.error)
}

fn record(context: &Context, object: &NatsAutoscaler, outcome: &Outcome, status: &NatsAutoscalerStatus) {
    let metrics = &context.metrics;
    let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
    let labels = [namespace.as_str(), name.as_str()];
    let ready = crd::conditions::find(&status.conditions, ConditionType::Ready)
        .is_some_and(|ready| ready.status == "True");
    metrics.ready.with_label_values(&["NatsAutoscaler", &namespace, &name]).set(i64::from(ready));
    if let Some(current) = outcome.current {
        metrics.autoscaling.current.with_label_values(&labels).set(i64::from(current));
    }
    let Some(decision) = outcome.decision else { return };
    metrics.autoscaling.desired.with_label_values(&labels).set(i64::from(decision.desired));
    for (source, known) in object.spec.sources.iter().zip(&outcome.sources) {
        if let Some(need) = known.need() {
            let source = source.describe();
            metrics.autoscaling.value.with_label_values(&[&namespace, &name, &source]).set(need.value);
        }
    }
    let direction = match outcome.current {
        Some(current) if outcome.scaled && decision.desired > current => "up",
        Some(_) if outcome.scaled => "down",
        _ => "none",
    };
    metrics.autoscaling.decisions.with_label_values(&[direction]).inc();
}
