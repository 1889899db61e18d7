//! Answers the requests that change nothing. Any replica can serve them from its applied state.

mod consumers;
mod description;
pub(super) mod direct;
mod get;
mod health;
pub(super) mod info;
mod parked;
mod subject_page;

use api::error::jetstream::ErrorCode;
use api::jetstream::stream::StreamInfo;

pub(super) use consumers::find_consumer;
pub(super) use description::{Description, Descriptions};
use direct::PendingGets;
use subject_page::SubjectPage;

use super::context::Context;
use super::state::{Notes, ReplicatedState};
use crate::request::{HealthDetail, Request, Response, Token, check_get};
use crate::source::keeps_position;
use crate::source::receipt::{Origin, Receipt};

/// Whether [`answer`] serves this request, or a leader does so like a read.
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
            | Request::Jobs(_)
    )
}

/// Begins a read, and returns the answer that the caller has to complete, if any. `stream_info` supplies the stream's info, of which only a leader knows all. A leader also passes its
/// `unlogged` notes.
pub(super) fn answer(
    ctx: &mut Context<'_>,
    gets: &mut PendingGets,
    token: Token,
    request: Request,
    unlogged: Option<&Notes>,
    stream_info: impl FnOnce(&Context<'_>) -> StreamInfo,
) -> Option<Description> {
    let (request, detail) = match request {
        Request::WithHealth(request, detail) => (*request, Some(detail)),
        request => (request, None),
    };
    let answer = match request {
        Request::DirectGet { reply, request } => {
            gets.start(&ctx.state, ctx.env.outside.limits(), ctx.env.effects, reply, request);
            return None;
        }
        Request::StreamInfo(details) => {
            let health = detail.map(|_| Box::new(health::of_stream(ctx, unlogged)));
            let info = StreamInfo { health, ..stream_info(ctx) };
            let has_consumers = detail == Some(HealthDetail::Consumers) && unlogged.is_some();
            let consumers = if has_consumers { health::checked_consumers(ctx) } else { Vec::new() };
            let info = Box::new(info::with_deleted(info, &*ctx.state.store, &details));
            let mut description =
                Description::new(token, Response::StreamPage { info, subjects: 0 }, consumers);
            description.add_subjects(ctx, SubjectPage::new(&details, ctx.limits()));
            Ok(description)
        }
        Request::Lineage { emptied, headers } => {
            Ok(Description::new(token, lineage(&ctx.state, emptied, &headers), []))
        }
        Request::GetMessage(request) => match check_get(&request) {
            Ok(()) => {
                gets.start_request(&ctx.state, ctx.env.outside.limits(), ctx.env.effects, token, request);
                return None;
            }
            Err(error) => Err(error),
        },
        Request::ConsumerInfo { consumer } => {
            find_consumer(&ctx.state, &consumer).map(|id| Description::of_consumer(token, id))
        }
        Request::ListConsumers { offset, limit, infos, hidden } => {
            let (page, ids) =
                consumers::list(&ctx.state, offset..offset.saturating_add(limit), infos, hidden);
            Ok(Description::new(token, page, ids))
        }
        _ => Err(ErrorCode::BAD_REQUEST.into()),
    };
    let mut description = answer.map_err(|error| ctx.reply(token, Err(error))).ok()?;
    description.has_health = detail.is_some();
    Some(description)
}

fn lineage(state: &ReplicatedState, emptied: i64, headers: &[u8]) -> Response {
    let lineage = state.lineages.current(&state.facts, emptied);
    let is_mirror = state.config().mirror.is_some();
    let origin = Origin {
        identity: lineage.identity(),
        store: &*state.store,
        first_sequence: state.config().first_seq,
        is_mirror,
        // If the stream has ancestors, a mirror detects the divergence from the lineage instead. But the lineage of a
        // mirror expects the same messages back, whatever its own origin has become.
        checks_other_streams: (is_mirror || !lineage.has_ancestors()) && keeps_position(headers),
        term_start: state.facts.term_start,
    };
    let receipt = Receipt::of_request(headers);
    let shared = receipt.as_ref().and_then(|receipt| receipt.find_rollback(&origin));
    let continued = receipt.as_ref().and_then(|receipt| receipt.find_continuation(&origin));
    Response::Lineage {
        identity: lineage.identity().to_owned(),
        headers: lineage.headers(shared, continued),
        has_gone_back: shared.is_some(),
    }
}
