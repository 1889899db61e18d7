//! The NatsAutoscaler controller, triggered by changes to autoscalers and by their poll intervals.

use std::sync::Arc;
use std::time::Duration;

use crd::NatsAutoscaler;
use futures::future::{Shared, join_all};
use futures::{StreamExt, TryStreamExt};
use kube::core::DeserializeGuard;
use kube::runtime::controller::{Config, Controller};
use kube::runtime::{WatchStreamExt, reflector, watcher};

use super::reconcile::{self, State};
use crate::context::Context;
use crate::kubernetes::scope::{api, scopes};
use crate::{attempt, undecodable};

/// The most concurrent polls.
const CONCURRENCY: u16 = 32;
/// Changes within this time trigger one poll.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// Runs the controller until `stop` completes and the running polls have finished.
pub async fn run<F>(context: Arc<Context>, stop: Shared<F>)
where
    F: Future<Output = ()> + Send + Sync + 'static,
    F::Output: Clone + Send + Sync,
{
    let scopes = scopes(&context.settings);
    join_all(scopes.into_iter().map(|scope| run_in(State::new(Arc::clone(&context)), scope, stop.clone())))
        .await;
}

async fn run_in<F>(state: Arc<State>, scope: Option<String>, stop: Shared<F>)
where
    F: Future<Output = ()> + Send + Sync + 'static,
    F::Output: Clone + Send + Sync,
{
    let api = api::<DeserializeGuard<NatsAutoscaler>>(&state.context.client, scope.as_deref());
    let ((store, writer), watching) = (reflector::store(), Arc::clone(&state));
    let events = watcher(api, watcher::Config::default()).inspect_ok(move |event| watching.update(event));
    Controller::for_stream(events.reflect(writer).applied_objects(), store)
        .with_config(Config::default().concurrency(CONCURRENCY).debounce(DEBOUNCE))
        .graceful_shutdown_on(stop)
        .run(
            |object, state: Arc<State>| {
                undecodable::reconcile(object, Arc::clone(&state.context), |object| {
                    reconcile::reconcile(object, state)
                })
            },
            |object, error, state| attempt::retry(&state.context, &*object, error),
            Arc::clone(&state),
        )
        .for_each(attempt::log)
        .await;
}
