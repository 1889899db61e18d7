//! Decides whether a deleted Consumer without a `deletionPolicy` stays, because its stream has outlived its own resource.
//!
//! A tool deletes both resources in any order, and may apply them again before the operator has seen either deletion.

use std::time::Duration;

use crd::conditions::Reason;
use crd::jetstream::metadata::OWNER;

use super::asset::{Asset, Status, Target};
use super::holder::{self, Holder};
use super::reconciler::Reconciler;
use crate::connection::jetstream::Js;
use crate::connection::problem::Problem;

/// The time between the deletions of one `kubectl delete`, for which a consumer of a retained stream waits.
pub(super) const COMMAND_GAP: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The stream does not keep the consumer.
    Goes,
    /// It would, if its resource were deleted too.
    MayStay,
    Stays,
}

/// `is_final` says that the consumer would be deleted now. That removes messages of an interest stream, so it waits while
/// the stream's own tombstone does.
pub(super) async fn judge<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    js: &Js<'_>,
    target: &Target,
    is_final: bool,
) -> Result<Verdict, Problem> {
    let is_asked = target.consumer.is_some() && reconciler.object.options().deletion_policy.is_none();
    let Some(mark) = reconciler.mark().await?.filter(|_| is_asked) else { return Ok(Verdict::Goes) };
    let stream = match js.stream(&target.stream).await {
        // Without that permission, the resource has never created the consumer.
        Err(Problem::Stalled { .. }) | Ok(None) => return Ok(Verdict::Goes),
        Ok(Some(stream)) => stream,
        Err(problem) => return Err(problem),
    };
    let status = reconciler.status();
    let Some(owner) = mark.other_here(&stream.config.metadata) else {
        // Only `Retain` removes a mark.
        let was_retained = status.stream_owner().is_some() && !stream.config.metadata.contains_key(OWNER);
        return Ok(if was_retained { Verdict::Stays } else { Verdict::Goes });
    };
    Ok(match holder::find(&reconciler.state.context, owner).await? {
        // A renamed resource may be about to adopt the stream.
        Holder::Gone if is_final => Verdict::Stays,
        Holder::Present(holder)
            if holder.keeps_data && holder.target == Some(Target::new(&target.stream, None)) =>
        {
            let is_replaced = status.stream_owner().is_some_and(|known| known != owner.uid);
            let is_beside = holder.key.namespace == reconciler.key.namespace;
            let has_gone =
                holder.is_deleted || is_replaced || is_beside && reconciler.is_namespace_ending().await?;
            if has_gone { Verdict::Stays } else { Verdict::MayStay }
        }
        Holder::Present(holder) if is_final && holder.uid != owner.uid => {
            let text = format!("waiting until stream `{}` is deleted or adopted", target.stream);
            return Err(Problem::transient(Reason::Deleting, text));
        }
        Holder::Gone | Holder::Present(_) | Holder::Unknown => Verdict::Goes,
    })
}
