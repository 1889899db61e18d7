//! One reconcile of a NatsRestore, and its cancellation.

use std::sync::Arc;

use api::jetstream::backup::{Restore, Restored};
use crd::nats_backup::Phase;
use crd::nats_restore::Selection;
use crd::{NatsCluster, NatsRestore};
use k8s_openapi::jiff::Timestamp;
use kube::runtime::controller::Action;
use kube::{Api, ResourceExt};

use super::report::{self, Summary};
use crate::connection::backup_servers;
use crate::connection::problem::Problem;
use crate::context::Context;
use crate::error::Error;
use crate::nats::backup;
use crate::restore;

/// Polls an unfinished restore once, and reports the answer.
pub(super) async fn reconcile(cached: Arc<NatsRestore>, context: Arc<Context>) -> Result<Action, Error> {
    if cached.phase().is_final() {
        return Ok(Action::await_change());
    }
    let Some(object) = report::current(&context, cached.as_ref()).await?.filter(|it| !it.phase().is_final())
    else {
        return Ok(Action::await_change());
    };
    let mut status = object.status.clone().unwrap_or_default();
    status.progress.id = object.uid().ok_or(Error::Incomplete("uid"))?;
    let (old, now) = (&status.progress, Timestamp::now());
    let source = check_source(&context, &object).await?;
    let result = match source.and_then(|()| restore::request(&object.spec.selection, old, now)) {
        Ok(request) => {
            send(&context, &object, &request).await.map(|answer| restore::answered(old, answer, now))
        }
        Err(message) => Ok(restore::noted(old, Phase::Failed, message, now)),
    };
    let summary = match result {
        Ok(progress) => {
            status.progress = progress;
            Summary::new(status.progress.phase, restore::describe(&status.progress))
        }
        Err(Problem::Operator(error)) => return Err(error),
        Err(problem) => Summary::delayed(old.phase, &problem),
    };
    status.observed_generation = object.metadata.generation;
    let event = summary.merge(&context.settings, &object, &mut status.conditions, now);
    report::write(&context, &object, (object.status.as_ref(), &status), event).await?;
    Ok(summary.next_action())
}

/// A cluster that has lost all its volumes backs up into a new directory, whose latest points are those of empty
/// streams. A new restore of the latest state then has to name its source.
async fn check_source(context: &Context, object: &NatsRestore) -> Result<Result<(), String>, Error> {
    let Selection { source_cluster_id, time, backup_name, .. } = &object.spec.selection;
    if object.phase() != Phase::Pending
        || !source_cluster_id.is_empty()
        || time.is_some()
        || backup_name.is_some()
    {
        return Ok(Ok(()));
    }
    let clusters: Api<NatsCluster> =
        Api::namespaced(context.client.clone(), &object.namespace().unwrap_or_default());
    let backup = clusters.get_opt(&object.spec.cluster_ref.name).await?.and_then(|it| it.status?.backup);
    Ok(backup.and_then(|it| it.previous_cluster_id.zip(it.cluster_id)).map_or(Ok(()), |(before, since)| {
        let cause = match restore::is_same_store(&before, &since) {
            true => "left its backup to another writer",
            false => "lost all its volumes",
        };
        Err(format!(
            "the cluster once {cause}: create the NatsRestore again with sourceClusterId: \"{before}\" for \
             the data from before that, or \"{since}\" for the data since"
        ))
    }))
}

/// Stops the restore of a deleted resource. This needs no finalizer, because the servers also stop it once the polls end.
pub(super) async fn cancel(context: &Context, deleted: &NatsRestore) {
    if deleted.phase().is_final() || !context.settings.manages(deleted) {
        return;
    }
    if let Err(problem) =
        send(context, deleted, &restore::cancellation(&deleted.uid().unwrap_or_default())).await
    {
        tracing::info!(name = deleted.name_any(), %problem, "failed to cancel a restore; it stops within five minutes");
    }
}

async fn send(context: &Context, object: &NatsRestore, request: &Restore) -> Result<Restored, Problem> {
    let target = backup_servers::target(
        &context.client,
        &object.namespace().unwrap_or_default(),
        &object.spec.cluster_ref,
    )
    .await?;
    context.writer.checkpoint()?;
    backup::restore(&target, request).await.map_err(backup_servers::problem)
}
