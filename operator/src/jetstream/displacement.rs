//! Makes the data of deleted resources give way to a declared one, instead of holding it up for the rename window.

use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::stream::{Retention, StreamConfig, StreamInfo};
use crd::conditions::{self, ConditionType, Reason};
use k8s_openapi::jiff::Timestamp;
use serde_json::json;

use super::apply::Site;
use super::asset::{Asset, Found, Status, Target};
use super::reconciler::Reconciler;
use super::tombstones::{self, Displacement, Tombstone};
use crate::connection::problem::Problem;

/// Fails while the tombstone of an earlier resource of this name has the same stream or consumer, and ends its wait.
pub(super) fn await_namesake<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    target: &Target,
) -> Result<(), Problem> {
    if reconciler.read_only.any() || reconciler.status().managed() {
        return Ok(());
    }
    let mut key = reconciler.key.clone();
    key.name = tombstones::name_for(&key.name);
    let found = reconciler.state.tombstones.matching(|own| own.key == key && own.target == *target);
    let Some(tombstone) = found.first() else { return Ok(()) };
    reconciler.state.displace(tombstone, Displacement::Name);
    let text = format!(
        "waiting for the deletion of the previous resource of this name: see {} `{}`",
        key.kind, key.name
    );
    Err(Problem::transient(Reason::Deleting, text))
}

/// Takes this stream's subjects from the streams of tombstones, which would acknowledge its messages and then delete them.
pub(super) async fn take_subjects<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    site: &Site<'_>,
    config: &StreamConfig,
) -> Result<(), Problem> {
    let is_in_the_way = |own: &Tombstone| {
        own.target.consumer.is_none()
            && own.target.stream != config.name
            && own.subjects.iter().any(|it| overlaps(it, &config.subjects))
    };
    for tombstone in reconciler.state.tombstones.matching(is_in_the_way) {
        let result = async {
            let Some(Found::Stream(info)) = claimable(reconciler, site, &tombstone).await? else {
                return Ok(());
            };
            let (taken, mut left): (Vec<_>, Vec<_>) =
                info.config.subjects.iter().cloned().partition(|own| overlaps(own, &config.subjects));
            if taken.is_empty() {
                return Ok(());
            }
            if left.is_empty() {
                // A stream without subjects would listen to its name.
                left.push(format!("_MYELIN.DELETED.{}", tombstone.origin_uid));
            }
            let mut fields = site.js.stream_fields(&info.config.name).await?;
            fields.insert("subjects".to_owned(), json!(left));
            reconciler.confirm().await?;
            site.shared.wrote(&tombstone.target);
            site.js.update_stream(&info.config.name, &fields).await?;
            tracing::info!(
                stream = info.config.name,
                to = config.name,
                "a deleted stream gave up its subjects"
            );
            Ok(())
        };
        tolerate(result.await)?;
    }
    Ok(())
}

/// Prepares a new consumer. It waits while its stream belongs to a tombstone, with which it would vanish. On a work queue it ends
/// the wait of the tombstones whose filter it needs; their jobs stay in the stream.
pub(super) async fn prepare_consumer<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    site: &Site<'_>,
    (target, config): (&Target, &ConsumerConfig),
    (stream, stream_owner): (&StreamInfo, Option<&str>),
) -> Result<(), Problem> {
    let tombstones = &reconciler.state.tombstones;
    let is_doomed = !tombstones.matching(|own| Some(&*own.origin_uid) == stream_owner).is_empty();
    if is_doomed && !reconciler.status().existed() {
        let text =
            format!("waiting for stream `{}` to be declared again: its resource was deleted", target.stream);
        return Err(Problem::transient(Reason::Deleting, text));
    }
    let filters = config.filters();
    let is_in_the_way = |own: &Tombstone| {
        stream.config.retention == Retention::WorkQueue
            && own.target.stream == target.stream
            && own.target.consumer.is_some()
            && own.target != *target
            && (filters.is_empty()
                || own.subjects.is_empty()
                || own.subjects.iter().any(|it| overlaps(it, filters)))
    };
    for tombstone in tombstones.matching(is_in_the_way) {
        let found = claimable(reconciler, site, &tombstone).await;
        if matches!(found, Ok(Some(_))) {
            reconciler.state.displace(&tombstone, Displacement::Filter);
        }
        tolerate(found.map(drop))?;
    }
    Ok(())
}

/// The tombstone's stream or consumer, if this resource may displace it. The gap of a rename must not hand it to a resource that
/// was refused long before, so a stalled one may not, and neither may any while a successor is declared.
async fn claimable<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    site: &Site<'_>,
    tombstone: &Tombstone,
) -> Result<Option<Found>, Problem> {
    let (state, status) = (reconciler.state, reconciler.status());
    let is_stalled =
        conditions::find(&status.report().conditions, ConditionType::Stalled).is_some_and(|own| {
            own.status == "True" && own.observed_generation == reconciler.object.meta().generation
        });
    let Some(mark) = reconciler.mark().await?.filter(|_| !is_stalled) else { return Ok(None) };
    // Equal names may be in different accounts.
    let is_held =
        |own: &Found| own.metadata().and_then(|all| mark.uid_here(all)) == Some(&tombstone.origin_uid);
    let Some(found) = tombstone.target.fetch(&site.js).await?.filter(is_held) else { return Ok(None) };
    let now = (&*tombstone.uid, Some(Timestamp::now()));
    let successors = state.declarations.of(&state.context, &tombstone.target, now).await?;
    Ok(successors.iter().all(|own| own.is_ready).then_some(found))
}

/// If a server refuses, as for a sealed stream or a user with few permissions, the resource waits for the deletion instead.
fn tolerate(result: Result<(), Problem>) -> Result<(), Problem> {
    match result {
        Err(problem @ Problem::Stalled { .. }) => {
            tracing::info!(%problem, "a deleted resource cannot give way");
            Ok(())
        }
        result => result,
    }
}

fn overlaps(subject: &str, others: &[String]) -> bool {
    others.iter().any(|other| subject::overlaps(subject.as_bytes(), other.as_bytes()))
}
