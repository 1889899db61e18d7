//! The watches of NatsBackups and NatsRestores.

use std::sync::Arc;
use std::time::Duration;

use crd::NatsRestore;
use futures::StreamExt;
use futures::future::{Shared, join_all};
use kube::ResourceExt;
use kube::core::DeserializeGuard;
use kube::runtime::WatchStreamExt;
use kube::runtime::controller::{Action, Config, Controller};
use kube::runtime::watcher::{self, Event, watcher};

use super::{create, restore};
use crate::context::Context;
use crate::error::Error;
use crate::kubernetes::scope::{api, scopes};
use crate::kubernetes::writer::Object;
use crate::{attempt, undecodable};

/// The most concurrent polls of one kind, and the most concurrent cancellations.
const CONCURRENCY: u16 = 16;
/// Changes within this time trigger one poll.
const DEBOUNCE: Duration = Duration::from_millis(300);
/// The delay after a failed Kubernetes request. It does not grow, because a restore stops if it is not polled.
const RETRY: Duration = Duration::from_secs(10);

/// Runs both controllers until `stop` completes and the running polls have finished.
pub async fn run<F>(context: Arc<Context>, stop: Shared<F>)
where
    F: Future<Output = ()> + Send + Sync + 'static,
{
    let scopes = scopes(&context.settings);
    let in_scope = async |scope: Option<&str>| {
        tokio::join!(
            poll(&context, scope, create::reconcile, stop.clone()),
            poll(&context, scope, restore::reconcile, stop.clone()),
            cancel_deleted(&context, scope, stop.clone()),
        )
    };
    let mut tasks = Vec::new();
    for scope in &scopes {
        tasks.push(in_scope(scope.as_deref()));
    }
    join_all(tasks).await;
}

async fn poll<K, R, F>(
    context: &Arc<Context>,
    scope: Option<&str>,
    reconcile: fn(Arc<K>, Arc<Context>) -> R,
    stop: Shared<F>,
) where
    K: Object + 'static,
    R: Future<Output = Result<Action, Error>> + Send + 'static,
    F: Future<Output = ()> + Send + Sync + 'static,
{
    let measured = move |object: Arc<K>, context: Arc<Context>| async move {
        attempt::run(&context, &*object, Box::pin(reconcile(Arc::clone(&object), Arc::clone(&context)))).await
    };
    Controller::new(api::<DeserializeGuard<K>>(&context.client, scope), watcher::Config::default())
        .with_config(Config::default().concurrency(CONCURRENCY).debounce(DEBOUNCE))
        .graceful_shutdown_on(stop)
        .run(
            move |object, context: Arc<Context>| {
                undecodable::reconcile(object, Arc::clone(&context), move |object| measured(object, context))
            },
            |object, error, _| {
                tracing::warn!(kind = %K::kind(&()), name = object.name_any(), %error, "reconcile failed");
                Action::requeue(RETRY)
            },
            Arc::clone(context),
        )
        .for_each(attempt::log)
        .await;
}

async fn cancel_deleted(context: &Context, scope: Option<&str>, stop: impl Future<Output = ()>) {
    watcher(api::<DeserializeGuard<NatsRestore>>(&context.client, scope), watcher::Config::default())
        .default_backoff()
        .take_until(stop)
        .for_each_concurrent(usize::from(CONCURRENCY), |event| async move {
            match event {
                Ok(Event::Delete(DeserializeGuard(Ok(deleted)))) => restore::cancel(context, &deleted).await,
                Ok(_) => {}
                Err(error) => tracing::debug!(%error, "restarting a watch"),
            }
        })
        .await;
}
