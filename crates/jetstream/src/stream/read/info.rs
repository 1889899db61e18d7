//! `STREAM.INFO`: the configuration and state of a stream as API documents.

use api::Time;
use api::jetstream::metadata::LINEAGE;
use api::jetstream::request::StreamInfoDetails;
use api::jetstream::stream::{StreamInfo, StreamState};
use store::Timestamp;
use store::stream::StreamStore;

use crate::clock::api_time;
use crate::stream::health::Health;
use crate::stream::state::ReplicatedState;

/// Most deleted sequences that an info lists.
const DELETED_MAX: usize = 1_000_000;

/// The info without the mirror and the sources, which the leader adds.
pub(crate) fn stream_info(state: &ReplicatedState, health: &Health, now: Timestamp) -> StreamInfo {
    let mut config = state.config().clone();
    // A restore shows in the creation time. A later branch shows only here.
    if let Some(own) = state.lineages.after_fault(&state.facts) {
        config.metadata.insert(LINEAGE.to_owned(), own.ancestors());
    }
    StreamInfo {
        config,
        created: api_time(state.facts.created()),
        state: StreamState { lost: health.lost_messages(), ..stream_state(state) },
        domain: state.facts.domain().unwrap_or_default().to_owned(),
        ts: api_time(now),
        ..StreamInfo::default()
    }
}

/// The counters, without the lists of subjects and of deleted or lost messages.
pub(crate) fn stream_state(state: &ReplicatedState) -> StreamState {
    let stored = state.store.state();
    StreamState {
        messages: stored.messages,
        bytes: stored.bytes,
        first_seq: if state.has_first_sequence() { stored.first_sequence } else { 0 },
        first_ts: state.store.first_timestamp().map_or(Time::ZERO, api_time),
        last_seq: stored.last_sequence,
        last_ts: stored.last_timestamp.map_or(Time::ZERO, api_time),
        num_subjects: stored.subjects as i64,
        num_deleted: stored.deleted as i64,
        consumer_count: state.consumers.visible_count() as i64,
        ..StreamState::default()
    }
}

/// Adds the deleted sequences, if the request asks for them.
pub(super) fn with_deleted(
    mut info: StreamInfo,
    store: &dyn StreamStore,
    request: &StreamInfoDetails,
) -> StreamInfo {
    if request.deleted_details {
        info.state.deleted = store.deleted(0, DELETED_MAX).into_iter().flatten().take(DELETED_MAX).collect();
    }
    info
}
