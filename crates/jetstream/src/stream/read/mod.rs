//! Answers the requests that change nothing. Any replica can serve them from its applied state.

mod consumers;
pub(super) mod direct;
mod get;
mod health;
pub(super) mod info;
mod parked;

use api::error::jetstream::ErrorCode;
use api::jetstream::stream::StreamInfo;

pub(super) use consumers::{consumer_info, find_consumer};
use direct::PendingGets;

use super::context::Context;
use super::state::{Notes, ReplicatedState};
use crate::request::{Request, Response, Token, check_get};
use crate::source::receipt::{Origin, Receipt};

/// Whether [`answer`] serves this request.
pub(super) fn is_read(request: &Request) -> bool {
    matches!(
        request,
        Request::StreamInfo(_)
            | Request::WithHealth(..)
            | Request::Lineage { .. }
            | Request::GetMessage(_)
            | Request::DirectGet { .. }
            | Request::ConsumerInfo { .. }
            | Request::ListConsumers { .. }
    )
}

/// Answers a read. `stream_info` supplies the stream's info, of which only a leader knows all. A leader also passes its
/// `unlogged` notes.
pub(super) fn answer(
    ctx: &mut Context<'_>,
    gets: &mut PendingGets,
    token: Token,
    request: Request,
    unlogged: Option<&Notes>,
    stream_info: impl FnOnce(&Context<'_>) -> StreamInfo,
) {
    let (request, detail) = match request {
        Request::WithHealth(request, detail) => (*request, Some(detail)),
        request => (request, None),
    };
    let mut answer = match request {
        Request::DirectGet { reply, request } => {
            return gets.start(&ctx.state, ctx.env.outside.limits(), ctx.env.effects, reply, request);
        }
        Request::StreamInfo(details) => {
            Ok(info::with_details(stream_info(ctx), &*ctx.state.store, &details, ctx.limits()))
        }
        Request::Lineage { emptied, headers } => Ok(lineage(&ctx.state, emptied, &headers)),
        Request::GetMessage(request) => match check_get(&request) {
            Ok(()) => {
                return gets.start_request(
                    &ctx.state,
                    ctx.env.outside.limits(),
                    ctx.env.effects,
                    token,
                    request,
                );
            }
            Err(error) => Err(error),
        },
        Request::ConsumerInfo { consumer } => {
            find_consumer(&ctx.state, &consumer).and_then(|id| consumer_info(ctx, id)).map(Response::Consumer)
        }
        Request::ListConsumers { offset, limit, infos, hidden } => {
            Ok(consumers::list(ctx, offset..offset.saturating_add(limit), infos, hidden))
        }
        _ => Err(ErrorCode::BAD_REQUEST.into()),
    };
    if let (Ok(response), Some(detail)) = (&mut answer, detail) {
        health::add(ctx, unlogged, response, detail);
    }
    ctx.reply(token, answer);
}

fn lineage(state: &ReplicatedState, emptied: i64, headers: &[u8]) -> Response {
    let lineage = state.lineages.current(&state.facts, emptied);
    let origin = Origin {
        identity: lineage.identity(),
        store: &*state.store,
        is_mirror: state.config().mirror.is_some(),
        term_start: state.facts.term_start,
    };
    let shared = Receipt::of_request(headers).and_then(|receipt| receipt.find_rollback(&origin));
    Response::Lineage {
        identity: lineage.identity().to_owned(),
        headers: lineage.headers(shared),
        has_gone_back: shared.is_some(),
    }
}
