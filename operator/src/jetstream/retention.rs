//! What a stream's or consumer's own resource says about [retained data](crate::retained).

use std::sync::Arc;

use api::jetstream::stream::{Retention, StreamInfo};
use kube::runtime::events::EventType;

use super::asset::{Asset, Status};
use super::resource::Reconciler;
use super::state::State;
use crate::connection::jetstream::Js;
use crate::events;
use crate::retained::{command, consumer, describe, survey};

/// Updates the retained consumers in a stream's status. Describes one of them, if they hold or block messages.
pub(super) async fn check_consumers<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    js: &Js<'_>,
    stream: &StreamInfo,
    status: &mut K::Status,
) -> Option<String> {
    let config = &stream.config;
    let consumers = async {
        if stream.state.consumer_count == 0 {
            return Ok(Vec::new());
        }
        let all = js.consumers(&config.name, |_| true).await?;
        Ok(all.into_iter().map(|it| consumer("", config, it)).collect())
    };
    let known = (status.retained(), stream.state.consumer_count);
    if let Some(found) = survey(&reconciler.state.context, reconciler.object, known, consumers).await {
        status.set_retained(found);
    }
    status.retained().first().filter(|_| config.retention != Retention::Limits).map(describe)
}

/// Publishes an event on a resource that is gone and has left its data.
pub(super) fn announce<K: Asset>(state: &Arc<State>, object: &K) {
    let settings = &state.context.settings;
    let has_left_data = settings.manages(object)
        && !object.options().deletes_data(settings.default_deletion_policy)
        && object.status().is_some_and(|status| status.existed() && status.managed());
    let Some(target) = object.target().filter(|_| has_left_data) else { return };
    let note = format!(
        "{target} stays on the server for the next resource that declares it; to delete it, run `{}`",
        command(&target.stream, target.consumer.as_deref().unwrap_or_default())
    );
    let (state, reference) = (Arc::clone(state), object.object_ref(&()));
    tokio::spawn(async move {
        state.publish(&reference, &events::event(EventType::Normal, "Retained", "Delete", note)).await;
    });
}
