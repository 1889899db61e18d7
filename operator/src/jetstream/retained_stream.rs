//! Decides whether a deleted Consumer without a `deletionPolicy` stays, because its stream has outlived its own resource.
//!
//! A tool deletes both resources in any order, and may apply them again before the operator has seen either deletion.

use std::time::Duration;

use api::jetstream::stream::Retention;
use crd::conditions::Reason;
use crd::jetstream::metadata::OWNER;

use super::asset::{Asset, Status, Target};
use super::holder::{self, Holder};
use super::reconciler::Reconciler;
use super::tombstones::{self, Displacement};
use crate::connection::jetstream::Js;
use crate::connection::problem::Problem;
use crate::kubernetes::renames::PruneOrder;

/// The time between the deletions of one `kubectl delete`, for which a consumer of a retained stream waits.
const COMMAND_GAP: Duration = Duration::from_secs(2);
/// The same between two waves of Argo CD, which waits for whole rollouts and for pods to stop. It is bounded, because an interest
/// stream keeps every message for a consumer that was removed on purpose. It must end before `MyelinResourceNotReady` fires.
const WAVE_GAP: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The stream does not keep the consumer.
    Goes,
    /// It would, if its resource were deleted too, at most this long after the consumer's.
    MayStay(Duration),
    Stays,
}

/// Judges a consumer that would be deleted now. That removes messages of an interest stream, so this fails while the stream's
/// own tombstone waits, or its fate cannot be read.
pub(super) async fn judge<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    js: &Js<'_>,
    target: &Target,
    displacement: Option<Displacement>,
) -> Result<Verdict, Problem> {
    let is_asked = target.consumer.is_some()
        && reconciler.object.options().deletion_policy.is_none()
        && displacement != Some(Displacement::Filter);
    let Some(mark) = reconciler.mark().await?.filter(|_| is_asked) else { return Ok(Verdict::Goes) };
    let status = reconciler.status();
    let stream = match js.stream(&target.stream).await {
        Err(problem @ Problem::Stalled { .. }) if status.stream_owner().is_some() => return Err(problem),
        Err(Problem::Stalled { .. }) | Ok(None) => return Ok(Verdict::Goes),
        Ok(Some(stream)) => stream,
        Err(problem) => return Err(problem),
    };
    let Some(owner) = mark.other_here(&stream.config.metadata) else {
        // Only `Retain` removes a mark.
        let was_retained = status.stream_owner().is_some() && !stream.config.metadata.contains_key(OWNER);
        return Ok(if was_retained { Verdict::Stays } else { Verdict::Goes });
    };
    let holder = match holder::find(&reconciler.state.context, owner).await? {
        Holder::Gone => return Ok(Verdict::Stays),
        Holder::Present(holder) if holder.target == Some(Target::new(&target.stream, None)) => holder,
        Holder::Unknown if stream.config.retention == Retention::Interest && stream.state.messages > 0 => {
            let text =
                format!("the operator may not read the resource that manages stream `{}`", target.stream);
            return Err(Problem::stalled(Reason::PermissionDenied, text));
        }
        Holder::Present(_) | Holder::Unknown => return Ok(Verdict::Goes),
    };
    let is_replaced = status.stream_owner().is_some_and(|known| known != owner.uid);
    if holder.keeps_data {
        if holder.is_deleted || is_replaced {
            return Ok(Verdict::Stays);
        }
        let is_ending = reconciler.is_namespace_ending().await?;
        if is_ending && holder.key.namespace == reconciler.key.namespace {
            return Ok(Verdict::Stays);
        }
        // A long wait on the resource itself would block the tool. On a tombstone, it blocks only a terminating namespace.
        let can_wait = tombstones::origin(reconciler.object).is_some() && !is_ending;
        // A work queue keeps its jobs anyway, and the old consumer would block a new one with the same filter.
        let should_wait = stream.config.retention != Retention::WorkQueue
            && PruneOrder::of(reconciler.object).may_precede(holder.prune_order);
        return Ok(Verdict::MayStay(if can_wait && should_wait { WAVE_GAP } else { COMMAND_GAP }));
    }
    if holder.uid != owner.uid {
        let text = format!("waiting until stream `{}` is deleted or adopted", target.stream);
        return Err(Problem::transient(Reason::Deleting, text));
    }
    // Both resources have returned, and the stream was kept.
    Ok(if is_replaced && displacement == Some(Displacement::Name) { Verdict::Stays } else { Verdict::Goes })
}
