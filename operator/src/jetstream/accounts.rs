//! Passes over Accounts: whether one can log in, what it finds there, and who uses it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::jetstream::account::AccountStats;
use api::jetstream::stream::StreamInfo;
use crd::annotation;
use crd::conditions::{self, ConditionType, Finding, Reason, finding};
use crd::jetstream::status::{AccountStatus, AccountUsage, LIST_MAX, RETAINED_MAX, Retained, Server};
use crd::jetstream::{Account, FIELD_MANAGER, finalizer};
use k8s_openapi::jiff::Timestamp;
use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};

use super::index::{Entry, ObjectKey};
use super::maintenance;
use super::report;
use super::state::{State, label};
use crate::connection::problem::Problem;
use crate::connection::resolver::Resolver;
use crate::error::Error;
use crate::kubernetes::renames;
use crate::retained;
use crate::status_value::count;

/// Name of the kind.
pub const KIND: &str = "Account";
/// Pause between looks while objects still use an Account that is being deleted; their end wakes it as well.
const DEPENDANTS_PAUSE: Duration = Duration::from_secs(5);
/// Longest pause after a failure.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Entry from the controller.
///
/// # Errors
/// When the API server is in the way, or a test stops the operator.
pub async fn reconcile(account: Arc<Account>, state: Arc<State>) -> Result<Action, Error> {
    let started = Instant::now();
    let result = Box::pin(run(&account, &state)).await;
    state.context.metrics.record_reconcile(KIND, started, result.is_ok());
    result
}

/// What an Account was found to be.
struct Login {
    server: Server,
    stats: AccountStats,
    /// `None` if the streams were not listed this time.
    retained: Option<Vec<Retained>>,
}

async fn run(account: &Account, state: &State) -> Result<Action, Error> {
    if !state.context.settings.manages(account) {
        return Ok(Action::await_change());
    }
    let key = ObjectKey::of(KIND, account);
    let uid = account.uid().ok_or(Error::Incomplete("uid"))?;
    let dependants = state.dependants(&key.namespace, &key.name);
    let ending = account.metadata.deletion_timestamp.is_some();
    let paused = account.annotations().get(annotation::PAUSED).map(String::as_str) == Some("true");
    if ending && dependants.is_empty() {
        state.context.writer.set_finalizer_of(account, finalizer::ACCOUNT, FIELD_MANAGER, false).await?;
        state.forget(&key, &uid);
        return Ok(Action::await_change());
    }
    if !ending && !paused {
        state.context.writer.set_finalizer_of(account, finalizer::ACCOUNT, FIELD_MANAGER, true).await?;
    }
    let started = Timestamp::now();
    let remembered = state.memory(&uid).status();
    let before: AccountStatus = remembered.or_else(|| account.status.clone()).unwrap_or_default();
    let result = match Box::pin(log_in(account, &key, state, &before.retained)).await {
        Err(Problem::Operator(error @ Error::Stopped(_))) => return Err(error),
        Err(problem) => Err(Box::pin(state.explain(&key, problem)).await),
        login => login,
    };
    let mut status = before.clone();
    fill(&mut status, &result);
    status.dependants = dependants.iter().take(LIST_MAX).cloned().collect();
    let generation = account.metadata.generation.unwrap_or_default();
    let mut findings = findings(&result, ending.then_some(dependants.len()));
    Box::pin(maintenance::excuse(state, &key, &mut findings, started)).await;
    let old = &before.report.conditions;
    renames::defer_stall(&state.context.settings, account, (old, &mut findings), started);
    status.report.observed_generation = Some(generation);
    status.report.last_handled_reconcile_at = account.annotations().get(annotation::RECONCILE_AT).cloned();
    let mut events = report::merge(&mut status.report.conditions, &findings, generation, Timestamp::now());
    events.extend(state.take_other_writer(&uid).as_deref().map(report::other_controller_event));
    let important = status.report != before.report
        || status.dependants != before.dependants
        || !Retained::have_same_names(&status.retained, &before.retained);
    if status != before && (important || state.may_write_numbers(false)) {
        state.context.writer.status_of(account, FIELD_MANAGER, &status).await?;
        state.remember(&uid, |memory| memory.wrote(&status));
    }
    for event in events {
        state.publish(&account.object_ref(&()), &event).await;
    }
    let ready = conditions::find(&status.report.conditions, ConditionType::Ready)
        .is_some_and(|ready| ready.status == "True");
    state.context.metrics.ready.with_label_values(&[KIND, &key.namespace, &key.name]).set(i64::from(ready));
    Ok(next(&key, state, &result, ending))
}

fn next(key: &ObjectKey, state: &State, result: &Result<Login, Problem>, ending: bool) -> Action {
    if ending {
        return Action::requeue(DEPENDANTS_PAUSE);
    }
    match result {
        Ok(_) => {
            state.context.succeeded(&label(key));
            Action::requeue(state.context.settings.sync_interval.mul_f64(rand::random_range(0.8..1.2)))
        }
        Err(_) => Action::requeue(state.context.backoff(&label(key)).min(PAUSE_MAX)),
    }
}

async fn log_in(
    account: &Account,
    key: &ObjectKey,
    state: &State,
    known: &[Retained],
) -> Result<Login, Problem> {
    let mut resolver = Resolver::new(&state.context.client, &state.context.settings, &key.namespace);
    let result = resolver.resolve_account(account).await;
    let session = result.as_ref().ok().map(|connection| connection.key);
    state.index.record(key, Entry { session, depends: resolver.depends.clone(), ..Entry::default() });
    let connection = result?;
    let shared = state.pool.get(&connection)?;
    let js = shared.js(connection.request_timeout, &state.context.metrics);
    let server = shared.server().await?;
    let stats = shared.account(&js).await?;
    let server = report::server_status(&server, stats.api.level);
    let streams = async {
        let mut all = Vec::new();
        for StreamInfo { config, state, .. } in js.streams(|_| true).await? {
            if retained::has_unwatched_consumers(&config, &state) {
                let consumers = js.consumers(&config.name, |_| true).await?;
                all.extend(consumers.into_iter().map(|it| retained::consumer("", &config, it)));
            }
            all.push((retained::stream("", &config, &state), Some(config.metadata)));
        }
        Ok(all)
    };
    let retained = Box::pin(retained::survey(&state.context, account, (known, stats.streams), streams)).await;
    Ok(Login { server, stats, retained })
}

fn fill(status: &mut AccountStatus, result: &Result<Login, Problem>) {
    match result {
        Ok(Login { server, stats, retained }) => {
            if let Some(retained) = retained {
                status.retained = retained.iter().take(RETAINED_MAX).cloned().collect();
            }
            status.report.last_error.clear();
            status.report.server = Some(server.clone());
            status.usage = Some(AccountUsage {
                memory: count(stats.memory),
                storage: count(stats.storage),
                streams: stats.streams,
                consumers: stats.consumers,
                max_memory: stats.limits.max_memory,
                max_storage: stats.limits.max_storage,
                max_streams: stats.limits.max_streams,
                max_consumers: stats.limits.max_consumers,
            });
        }
        Err(problem) => status.report.last_error = problem.to_string(),
    }
}

fn findings(result: &Result<Login, Problem>, deleting: Option<usize>) -> Vec<Finding> {
    let (reason, text) = match result {
        Ok(login) => (Reason::LoginOk, format!("logged in to {}", login.server.name)),
        Err(Problem::LoginRefused(text)) => (Reason::LoginRefused, text.clone()),
        Err(problem) => (problem.reason(), problem.to_string()),
    };
    let ready = match (deleting, result) {
        (Some(count), _) => {
            let text = format!(
                "{count} resource(s) still use this Account: delete them, or point them to another Account"
            );
            finding(ConditionType::Ready, false, Reason::Deleting, text)
        }
        (None, Ok(_)) => finding(ConditionType::Ready, true, Reason::Ready, &text),
        (None, Err(_)) => finding(ConditionType::Ready, false, Reason::Errored, &text),
    };
    let [reconciled, stalled] = report::progress(result.as_ref().err());
    vec![ready, reconciled, stalled, finding(ConditionType::Connected, result.is_ok(), reason, text)]
}
