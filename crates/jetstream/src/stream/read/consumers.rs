//! `CONSUMER.INFO`, `CONSUMER.LIST` and `CONSUMER.NAMES`.

use std::ops::Range;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::ConsumerInfo;

use crate::request::Response;
use crate::stream::context::Context;
use crate::stream::state::ReplicatedState;

/// The id of the consumer with this name.
pub(crate) fn find_consumer(state: &ReplicatedState, name: &str) -> Result<u64, ApiError> {
    state.consumers.find(name).ok_or_else(|| ErrorCode::CONSUMER_NOT_FOUND.into())
}

pub(crate) fn consumer_info(ctx: &mut Context<'_>, id: u64) -> Result<Box<ConsumerInfo>, ApiError> {
    let info = ctx.call_consumer(id, |consumer, ctx| consumer.info(ctx));
    info.map(Box::new).ok_or_else(|| ErrorCode::CONSUMER_NOT_FOUND.into())
}

/// One page of the consumers, sorted by name.
pub(super) fn list(
    ctx: &mut Context<'_>,
    page: Range<usize>,
    with_infos: bool,
    with_hidden: bool,
) -> Response {
    let all = ctx.state.consumers.names(with_hidden);
    let names: Vec<String> = all.iter().take(page.end).skip(page.start).map(ToString::to_string).collect();
    let infos = names.iter().filter(|_| with_infos).filter_map(|name| {
        let id = ctx.state.consumers.find(name)?;
        ctx.call_consumer(id, |consumer, ctx| consumer.info(ctx))
    });
    Response::Consumers { total: all.len(), infos: infos.collect(), names }
}
