//! The Kubernetes side of one reconcile: the Stream, Consumer or bucket resource, with its finalizer, status and events.
//!
//! A new resource costs a status write, an event, and a finalizer if it deletes its data. During a bulk apply, a new
//! Consumer waits up to about a minute for its namespace's Streams, and starts once its stream is created.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::jetstream::account::AccountStats;
use crd::conditions::{ConditionType, Finding, Reason};
use crd::jetstream::FIELD_MANAGER;
use crd::jetstream::options::{DeletionProtection, DriftPolicy};
use crd::jetstream::status::Retained;
use crd::{annotation, conditions};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use kube::runtime::controller::Action;
use kube::runtime::events::Event;
use kube::{Api, ResourceExt};

use super::asset::{Asset, Found, Status, Target};
use super::index::{Entry, ObjectKey};
use super::maintenance;
use super::owner::Mark;
use super::plan::Rules;
use super::pool::Shared;
use super::report::{self, Decision, Outcome, ReadOnly};
use super::state::{State, label};
use crate::connection::dependency::Dependency;
use crate::connection::problem::Problem;
use crate::connection::resolver::Key;
use crate::error::Error;
use crate::kubernetes::renames;
use crate::lag;
use crate::owners::Holder;

/// The requeue delay of a stalled resource.
const STALLED_PAUSE: Duration = Duration::from_secs(300);
/// The longest requeue delay while waiting for servers or a stream. Their arrival triggers a reconcile too.
const WAITING_PAUSE: Duration = Duration::from_secs(60);
/// The longest requeue delay while `Stalled` is deferred. Not every resource in the way triggers a reconcile when it goes.
const DEFERRED_PAUSE: Duration = Duration::from_secs(5);
/// How long a confirmation that the object is current lasts.
const CONFIRMED_AGE_MAX: Duration = Duration::from_secs(2);
/// Pause before the next step when there is one.
pub(super) const NEXT_STEP: Duration = Duration::from_millis(200);

/// The outcome after the deletion that begins a recreation.
pub(super) const RECREATED: Outcome = Outcome::Done(Reason::Recreated);

/// The input of one reconcile.
pub struct Reconciler<'a, K: Asset> {
    /// The object.
    pub object: &'a K,
    /// Its name in the index.
    pub key: ObjectKey,
    /// Its uid.
    pub uid: String,
    /// Shared by all reconciles.
    pub state: &'a State,
    /// The reasons not to write to the server.
    pub read_only: ReadOnly,
    /// When the reconcile began.
    pub now: Timestamp,
    /// When the API server last confirmed that the object is current.
    pub confirmed: Option<Instant>,
    /// Whether to query the server instead of using a cached listing.
    pub bypass_cache: bool,
}

impl<K: Asset> Reconciler<'_, K> {
    /// The status as it was last written.
    #[must_use]
    pub fn status(&self) -> K::Status {
        self.state.memory(&self.uid).status().or_else(|| self.object.status().cloned()).unwrap_or_default()
    }

    /// Names on the server.
    ///
    /// # Errors
    /// If a name is missing or invalid.
    pub fn target(&self) -> Result<Target, Problem> {
        self.object.target().ok_or_else(|| {
            Problem::stalled(Reason::InvalidSpec, "the stream or consumer name is missing or invalid")
        })
    }

    /// The resource's connection and request timeout. Records its dependencies in the index.
    ///
    /// # Errors
    /// When something is missing or not allowed.
    pub async fn connect(&self, target: &Target) -> Result<(Arc<Shared>, Duration), Problem> {
        let (result, depends) = self.state.resolve(&self.key.namespace, self.object.options()).await;
        self.note(target, result.as_ref().ok().map(|connection| connection.key), depends);
        let connection = result?;
        let shared = self.state.pool.get(&connection)?;
        let connections = i64::try_from(self.state.pool.len()).unwrap_or(i64::MAX);
        self.state.context.metrics.connections.set(connections);
        Ok((shared, connection.request_timeout))
    }

    /// Updates the index. If resolving failed, the previous connection is kept, because the finalizer may need it.
    fn note(&self, target: &Target, session: Option<Key>, depends: Vec<Dependency>) {
        let named = self.named();
        let mut all = depends;
        all.extend(named.into_iter().filter(|dependency| !all.contains(dependency)).collect::<Vec<_>>());
        let session = session.or_else(|| self.state.index.session_of(&self.key));
        let entry =
            Entry { session, stream: target.stream.clone(), consumer: target.consumer.clone(), depends: all };
        self.state.index.record(&self.key, entry);
    }

    /// The objects that the spec refers to directly.
    fn named(&self) -> Vec<Dependency> {
        use crate::connection::dependency::Dependency;
        let (options, own) = (self.object.options(), &self.key.namespace);
        let or_own = |namespace: &str| if namespace.is_empty() { own.clone() } else { namespace.to_owned() };
        let mut named = Vec::new();
        if !options.account.is_empty() {
            named.push(Dependency::account(own, &options.account));
        }
        if let Some(reference) = &options.account_ref {
            let of = if reference.is_nats_account() { Dependency::nats_account } else { Dependency::account };
            named.push(of(&or_own(&reference.namespace), &reference.name));
        }
        if let Some(reference) = &options.cluster_ref {
            named.push(Dependency::cluster(&or_own(&reference.namespace), &reference.name));
        }
        named
    }

    /// The resource's owner mark; `None` if marks are disabled.
    ///
    /// # Errors
    /// When the API server does not answer.
    pub async fn mark(&self) -> Result<Option<Mark>, Problem> {
        if !self.state.context.settings.owner_mark {
            return Ok(None);
        }
        Ok(Some(Mark {
            cluster: self.state.context.cluster_id().await?.to_owned(),
            namespace: self.key.namespace.clone(),
            kind: K::KIND,
            name: self.key.name.clone(),
            uid: self.uid.clone(),
        }))
    }

    /// Whether the resource named in the stream's owner mark is gone, or declares another stream, of which this one is a
    /// copy. An owner that cannot be read counts as existing. One that is being deleted is triggered, because it may be
    /// waiting for this resource.
    pub(super) async fn is_abandoned(&self, mark: &Mark, found: &Found) -> Result<bool, Problem> {
        let Some(owner) = found.metadata().and_then(|metadata| mark.other_here(metadata)) else {
            return Ok(false);
        };
        let (kind, holder) = match owner.find(&self.state.context.client).await? {
            Holder::Present(kind, holder) => (kind, holder),
            other => return Ok(matches!(other, Holder::Gone)),
        };
        let name = |field: &str| holder.data["status"][field].as_str();
        let declared = name("streamName").map(|stream| Target::new(stream, name("consumerName")));
        if declared.is_some() && declared != self.object.target() {
            return Ok(true);
        }
        if holder.metadata.deletion_timestamp.is_some() {
            self.state.remember(owner.uid, |memory| memory.claimed = Some(Timestamp::now()));
            self.state.wake([ObjectKey::of(kind, &*holder)]);
        }
        Ok(false)
    }

    /// Whether the resource's namespace is being deleted.
    pub(super) async fn is_namespace_ending(&self) -> Result<bool, Error> {
        let api: Api<Namespace> = Api::all(self.state.context.client.clone());
        let found = api.get_metadata_opt(&self.key.namespace).await?;
        Ok(found.is_none_or(|namespace| namespace.metadata.deletion_timestamp.is_some()))
    }

    /// The policies and history that the plan must respect.
    pub(super) async fn rules(
        &self,
        status: &K::Status,
        hash: &str,
        found: Option<&Found>,
    ) -> Result<Rules, Problem> {
        let options = self.object.options();
        let memory = self.state.memory(&self.uid);
        let last = status.report().last_applied_hash.as_str();
        let mark = self.mark().await?;
        let abandoned = match mark.as_ref().zip(found) {
            Some((mark, found)) => self.is_abandoned(mark, found).await?,
            None => false,
        };
        Ok(Rules {
            mark,
            abandoned,
            adoption: options.adoption_policy,
            drift: options.drift(),
            recreate: options.recreate_policy.unwrap_or_default(),
            prevent_update: options.prevent_update && options.drift() != DriftPolicy::Correct,
            strategy: options.update_strategy,
            protected: options.deletion_protection == DeletionProtection::NonEmpty,
            spec_changed: !last.is_empty() && last != hash,
            applied: !last.is_empty(),
            existed: status.existed(),
            kept: if memory.kept_for == hash { memory.kept } else { Vec::new() },
        })
    }

    /// Checks, before a write to a server, that the resource has not changed since the plan was made. A recent
    /// confirmation is reused.
    ///
    /// # Errors
    /// [`Problem::Outdated`] if it has changed.
    pub async fn confirm(&self) -> Result<(), Problem> {
        if self.confirmed.is_none_or(|at| at.elapsed() > CONFIRMED_AGE_MAX) {
            self.compare_with_live().await?;
        }
        self.state.context.writer.checkpoint()?;
        Ok(())
    }

    async fn compare_with_live(&self) -> Result<(), Problem> {
        let api: Api<K> = Api::namespaced(self.state.context.client.clone(), &self.key.namespace);
        let live = api.get_metadata_opt(&self.key.name).await?.ok_or(Problem::Outdated)?;
        let (own, live) = (self.object.meta(), live.metadata);
        let same = live.uid == own.uid
            && live.generation == own.generation
            && live.deletion_timestamp.is_some() == own.deletion_timestamp.is_some();
        let set = |key: &str| {
            live.annotations.as_ref().and_then(|all| all.get(key)).map(String::as_str) == Some("true")
        };
        if !same || set(annotation::PAUSED) || set(annotation::DRY_RUN) {
            return Err(Problem::Outdated);
        }
        Ok(())
    }

    /// Writes the status if it changed, publishes events, and schedules the next reconcile.
    pub(super) async fn report(
        &self,
        mut status: K::Status,
        result: &Result<Decision, Problem>,
        found: Option<&Found>,
        account: Option<&AccountStats>,
    ) -> Result<Action, Error> {
        let before = self.status();
        if let Some(target) = self.object.target() {
            // After a failure, the status keeps its last known values.
            if result.is_ok() || found.is_some() {
                status.observe(&target, found);
            }
        }
        let was_paused = conditions::find(&before.report().conditions, ConditionType::Paused).is_some();
        let mut findings = report::findings(result, found, account, self.read_only, was_paused);
        if lag::is_brief(conditions::find(&before.report().conditions, ConditionType::Healthy), self.now) {
            let lagging = findings.iter_mut().filter(|finding| finding.reason == Reason::ReplicasLagging);
            lagging.for_each(|finding| finding.reason = Reason::CatchingUp);
        }
        Box::pin(maintenance::excuse(self.state, &self.key, &mut findings, self.now)).await;
        let acknowledged = self.object.annotations().get(annotation::ACKNOWLEDGE_DATA_LOSS);
        report::keep_data_loss(&mut findings, &status.report().conditions, acknowledged.map(String::as_str));
        if let Ok(decision) = result {
            findings.extend(conditions::plausibility(&before.report().conditions, decision.mistake.clone()));
        }
        let deferred = self.defer_stall(&before.report().conditions, &mut findings, found).await;
        let generation = self.object.meta().generation.unwrap_or_default();
        let inner = status.report_mut();
        inner.observed_generation = Some(generation);
        inner.message = report::message(&findings, found);
        inner.last_handled_reconcile_at = self.object.annotations().get(annotation::RECONCILE_AT).cloned();
        match result {
            Ok(decision) => {
                inner.plan = decision.shown();
                inner.last_error.clear();
            }
            Err(problem) => inner.last_error = problem.to_string(),
        }
        let mut events = report::merge(&mut inner.conditions, &findings, generation, self.now);
        events.extend(result.as_ref().ok().and_then(Decision::event));
        self.adjust_consumer_events(&mut events, before.existed());
        events.extend(self.state.take_other_writer(&self.uid).as_deref().map(report::other_controller_event));
        self.write(&before, &status).await?;
        let drift = events.iter().find_map(|event| report::drift_of(&event.reason, before.existed()));
        if let Some(result) = drift {
            self.state.context.metrics.drift.with_label_values(&[K::KIND, result]).inc();
        }
        let ready = conditions::find(&status.report().conditions, ConditionType::Ready)
            .is_some_and(|ready| ready.status == "True");
        let metrics = &self.state.context.metrics;
        metrics
            .ready
            .with_label_values(&[K::KIND, &self.key.namespace, &self.key.name])
            .set(i64::from(ready));
        for event in events {
            self.state.publish(&self.object.object_ref(&()), &event).await;
        }
        if let Some(until) = deferred {
            let pause = self.state.context.backoff(&label(&self.key)).min(DEFERRED_PAUSE);
            return Ok(Action::requeue(until.duration_since(self.now).unsigned_abs().min(pause)));
        }
        // No advisory announces that a replica has caught up or that a move has finished.
        let converging = findings.iter().any(|found| is_converging(found.reason));
        if converging && result.is_ok() {
            return Ok(Action::requeue(waiting(self.state.context.backoff(&label(&self.key)))));
        }
        Ok(self.next(result))
    }

    /// Defers `Stalled` during a deployment, and returns until when. Meanwhile a resource that waits for another's
    /// stream or consumer says so in `Ready`.
    async fn defer_stall(
        &self,
        old: &[Condition],
        findings: &mut [Finding],
        found: Option<&Found>,
    ) -> Option<Timestamp> {
        let settings = &self.state.context.settings;
        let until = renames::defer_stall(settings, self.object, (old, findings), self.now)?;
        if findings.iter().any(|it| it.reason == Reason::OwnedByOther)
            && let Ok(Some(mark)) = self.mark().await
            && found.and_then(Found::metadata).is_some_and(|metadata| mark.other_here(metadata).is_some())
            && let Some(ready) = findings.iter_mut().find(|it| it.type_ == ConditionType::Ready)
        {
            ready.reason = Reason::AwaitingHandover;
        }
        Some(until)
    }

    /// Warns of a consumer that had to be created again, but not of one that waits for a Stream resource.
    fn adjust_consumer_events(&self, events: &mut Vec<Event>, existed: bool) {
        if self.object.target().is_none_or(|target| target.consumer.is_none()) {
            return;
        }
        let is_waiting = events.iter().any(|event| event.reason == Reason::StreamNotFound.as_str());
        if is_waiting && self.state.index.has_managed_stream(&self.key) {
            events.retain(|event| event.reason != Reason::StreamNotFound.as_str());
        }
        if existed && events.iter().any(|event| event.reason == Reason::Created.as_str()) {
            events.push(report::vanished_consumer_event());
        }
    }

    /// Writes a changed status. A change of counters alone is rate-limited.
    pub async fn write(&self, before: &K::Status, status: &K::Status) -> Result<(), Error> {
        if before == status {
            return Ok(());
        }
        let important = before.report() != status.report()
            || before.existed() != status.existed()
            || before.resume_at() != status.resume_at()
            || before.config() != status.config()
            || !Retained::have_same_names(before.retained(), status.retained());
        if !important
            && !self.state.may_write_numbers(
                before.consumers() != status.consumers() || before.leader() != status.leader(),
            )
        {
            return Ok(());
        }
        self.write_now(status).await
    }

    /// Writes the status regardless of the rate limit.
    pub async fn write_now(&self, status: &K::Status) -> Result<(), Error> {
        let writer = &self.state.context.writer;
        writer.status_of(self.object, FIELD_MANAGER, status).await?;
        self.state.remember(&self.uid, |memory| memory.wrote(status));
        Ok(())
    }

    /// Schedules the next reconcile.
    fn next(&self, result: &Result<Decision, Problem>) -> Action {
        let name = label(&self.key);
        let interval = self.state.context.settings.sync_interval.mul_f64(rand::random_range(0.8..1.2));
        match result {
            Ok(decision) => {
                self.state.context.succeeded(&name);
                Action::requeue(match decision.outcome {
                    Outcome::Refused(_) => STALLED_PAUSE,
                    RECREATED => NEXT_STEP,
                    _ => interval,
                })
            }
            Err(problem) => {
                if problem.is_unreachable()
                    && let Some(key) = self.state.index.session_of(&self.key)
                {
                    self.state.doubt(key);
                }
                tracing::debug!(object = name, %problem, "reconcile ended early");
                Action::requeue(match problem {
                    // No trigger follows the removal of a stream or consumer without a resource that was in the way.
                    Problem::Stalled { reason, .. } if *reason != Reason::Refused => STALLED_PAUSE,
                    _ => waiting(self.state.context.backoff(&name)),
                })
            }
        }
    }

    /// Whether deleting the resource deletes its stream or consumer.
    pub(super) fn deletes_data(&self) -> bool {
        self.object.options().deletes_data(self.state.context.settings.default_deletion_policy)
    }
}

/// Whether a `Healthy` reason is expected to clear by itself, so that cached listings are too old for it.
pub(super) fn is_converging(reason: Reason) -> bool {
    matches!(reason, Reason::CatchingUp | Reason::ReplicasLagging | Reason::NoLeader | Reason::Moving)
}

/// Caps the backoff while waiting for servers or a stream, so that recovery is prompt after a long outage.
fn waiting(backoff: Duration) -> Duration {
    backoff.min(WAITING_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tries_during_an_outage_become_rarer_up_to_a_bound() {
        let read = crate::settings::parse(Vec::new(), |_| None);
        let Ok(crate::settings::Command::Run(settings)) = read else { panic!("settings") };
        let config = kube::Config::new("http://127.0.0.1:1".parse().unwrap());
        let metrics = crate::metrics::Metrics::new().unwrap();
        let client = kube::Client::try_from(config).unwrap();
        let context = crate::context::Context::new(client, settings, metrics, None);
        let pauses: Vec<_> = (0..1_000).map(|_| waiting(context.backoff("x"))).collect();
        assert!(pauses[0] < Duration::from_secs(2), "{:?}", pauses[0]);
        assert!(pauses.windows(2).take(5).all(|two| two[1] > two[0]), "{:?}", &pauses[..6]);
        assert!(pauses.iter().all(|pause| *pause <= WAITING_PAUSE));
        // Ten minutes are fewer than twenty tries.
        let mut sum = Duration::ZERO;
        let tries = pauses.iter().take_while(|pause| {
            sum += **pause;
            sum < Duration::from_secs(600)
        });
        assert!((10..20).contains(&tries.count()));
        context.succeeded("x");
        assert!(waiting(context.backoff("x")) < Duration::from_secs(2));
    }
}
