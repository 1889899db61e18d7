//! `CONSUMER.INFO`, `CONSUMER.LIST` and `CONSUMER.NAMES`.

use std::ops::Range;

use api::ApiError;
use api::error::jetstream::ErrorCode;

use crate::request::Response;
use crate::stream::state::ReplicatedState;

/// The id of the consumer with this name.
pub(crate) fn find_consumer(state: &ReplicatedState, name: &str) -> Result<u64, ApiError> {
    state.consumers.find(name).ok_or_else(|| ErrorCode::CONSUMER_NOT_FOUND.into())
}

/// One page of the consumers, sorted by name, and the ids of those whose infos it needs.
pub(super) fn list(
    state: &ReplicatedState,
    page: Range<usize>,
    with_infos: bool,
    with_hidden: bool,
) -> (Response, Vec<u64>) {
    let all = state.consumers.names(with_hidden);
    let names: Vec<String> = all.iter().take(page.end).skip(page.start).map(ToString::to_string).collect();
    let ids = names.iter().filter(|_| with_infos).filter_map(|name| state.consumers.find(name)).collect();
    (Response::Consumers { total: all.len(), infos: Vec::new(), names }, ids)
}
