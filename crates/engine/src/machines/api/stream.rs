//! Stream requests. Create, update and delete have two stages: the catalogue commits, then a replica answers.

use std::sync::Arc;
use std::time::Duration;

use api::error::jetstream::ErrorCode;
use api::jetstream::advisory::Action;
use api::jetstream::cluster::ClusterInfo;
use api::jetstream::option_keys;
use api::jetstream::request::{MsgDelete, MsgGet, Purge, StreamInfoDetails};
use api::jetstream::response::{self, Paged, SUBJECTS_LIMIT};
use api::jetstream::staging::{Import, Imported, is_staged};
use api::jetstream::stream::{StreamAlternate, StreamConfig, StreamInfo};
use jetstream::{Request, Response};
use multiraft::{GroupId, NodeId};

use super::context::{Ctx, plain_info};
use super::refusal::refuse_path;
use super::removal_log;
use crate::base::host::Outgoing;
use crate::catalogue::Asset;
use crate::directory::StreamEntry;
use crate::peer::request::{Stage, UpdateKind};
use crate::planning::dead_letter_cycles;
use crate::runtime::advisory;
use crate::runtime::input::{ShardInput, StreamChange};

/// How long a new stream waits for servers that are joining. Shorter than a request's wait for a leader.
const PEERS_WITHIN: Duration = Duration::from_millis(1500);

pub(super) fn info_of(response: Response) -> Option<StreamInfo> {
    match response {
        Response::Stream(info) | Response::StreamPage { info, .. } => Some(*info),
        _ => None,
    }
}

pub(super) fn create(ctx: Ctx, outgoing: &mut Outgoing, name: &str) {
    // A new cluster has a meta leader a moment before its other servers have joined.
    let may_wait =
        ctx.request.waiting_since.is_none_or(|since| ctx.shared.now().monotonic < since + PEERS_WITHIN);
    let change = match ctx.stream_request() {
        Ok(request) => {
            ctx.stream_change(name, StreamChange::Create { request, may_wait, origin: ctx.origin() })
        }
        Err(error) => return ctx.answer::<response::StreamCreate>(outgoing, Err(error)),
    };
    let name = name.to_owned();
    ctx.change(change, |ctx, outgoing, result| match result {
        Ok(None) => ctx.retry(),
        Ok(_) if ctx.shared.config.clustered => ctx.advance(Stage::Created { name }),
        Ok(_) => finish_create(ctx, outgoing, &name, false),
        Err(error) => ctx.answer::<response::StreamCreate>(outgoing, Err(error)),
    });
}

/// The subjects that the stream's leader subscribes to.
fn served_subjects(config: &StreamConfig) -> impl Iterator<Item = String> {
    let direct = config.allow_direct.then_some(&config.name).into_iter();
    let subjects = if is_staged(config) { &[] } else { &config.subjects[..] };
    direct.map(|name| format!("$JS.API.DIRECT.GET.{name}.>")).chain(subjects.iter().cloned())
}

pub(super) fn finish_create(mut ctx: Ctx, outgoing: &mut Outgoing, name: &str, is_restored: bool) {
    match ctx.stream(name).inspect(|stream| ctx.await_interest(served_subjects(&stream.config()))) {
        Err(error) => ctx.answer::<response::StreamCreate>(outgoing, Err(error)),
        Ok(stream) => ctx.ask(&stream, plain_info(), move |response| {
            // nats-server omits the domain in this answer only.
            let info = info_of(response)
                .map(|info| if is_restored { info } else { StreamInfo { domain: String::new(), ..info } });
            response::StreamCreate { info, did_create: !is_restored }
        }),
    }
}

pub(super) fn update(ctx: Ctx, outgoing: &mut Outgoing, name: &str) {
    let consumers = match &ctx.request.itinerary.stage {
        Stage::HasConsumers(consumers) => consumers.clone(),
        _ => ctx.stream(name).map(|stream| stream.consumer_configs()).unwrap_or_default(),
    };
    let mut request = match ctx.stream_request() {
        Ok(request) => request,
        Err(error) => return ctx.answer::<response::StreamUpdate>(outgoing, Err(error)),
    };
    if let Ok(present) = ctx.stream(name) {
        option_keys::keep_omitted(
            &mut request.config.metadata,
            &present.config().metadata,
            &option_keys::OF_STREAM,
        );
    }
    let change = ctx.stream_change(name, StreamChange::Update(request, consumers));
    let name = name.to_owned();
    ctx.change(change, |ctx, outgoing, result| match result {
        Ok(_) if ctx.shared.config.clustered => {
            ctx.advance(Stage::Updated { name, kind: UpdateKind::Update })
        }
        Ok(_) => finish_update(ctx, outgoing, &name, UpdateKind::Update),
        Err(error) => ctx.answer::<response::StreamUpdate>(outgoing, Err(error)),
    });
}

/// Answers an update, a move or its cancellation on the stream's leader.
pub(super) fn finish_update(mut ctx: Ctx, outgoing: &mut Outgoing, name: &str, kind: UpdateKind) {
    let stream = match ctx.stream(name) {
        Ok(stream) => stream,
        Err(error) => return refuse_path(ctx, outgoing, error),
    };
    let asset = stream.asset.load_full();
    if matches!(kind, UpdateKind::Update) && ctx.shared.cluster.load().is_stuck_shrinking(&asset) {
        return confirm_scale_down(ctx, asset);
    }
    ctx.await_interest(served_subjects(&asset.config));
    let request = match asset.config_version {
        // A stream cannot tell whether it has applied this version, and would let it undo a later one.
        0 => plain_info(),
        version => Request::UpdateStream { config: Box::new((*asset.config).clone()), version },
    };
    ctx.ask_then(&stream, request, move |ctx, outgoing, result| match result {
        // Applying a version twice has no effect, so the next leader can answer.
        Err(error) if ErrorCode::CLUSTER_NOT_AVAIL.is(&error) => ctx.retry(),
        Err(error) => refuse_path(ctx, outgoing, error),
        Ok(response) => {
            let info = info_of(ctx.with_metadata(response));
            match kind {
                UpdateKind::Update => ctx.answer(outgoing, Ok(response::StreamUpdate { info })),
                UpdateKind::CancelMove => ctx.answer(outgoing, Ok(response::StreamCancelMove { info })),
            }
        }
    });
}

/// Answers a scale-down that waits for a quorum, with the local replica's state and the recorded configuration.
fn confirm_scale_down(ctx: Ctx, asset: Arc<Asset>) {
    ctx.glance(asset.group, plain_info(), move |ctx, outgoing, result| {
        let document = result.map(|mut response| {
            if let Response::Stream(info) | Response::StreamPage { info, .. } = &mut response {
                info.config = StreamConfig::clone(&asset.config);
            }
            response::StreamUpdate { info: info_of(ctx.with_metadata(response)) }
        });
        ctx.answer(outgoing, document);
    });
}

pub(super) fn delete(ctx: Ctx, outgoing: &mut Outgoing, name: &str) {
    if ctx.has_body() {
        return ctx.answer::<response::StreamDelete>(outgoing, Err(ErrorCode::NOT_EMPTY_REQUEST.into()));
    }
    let leader = ctx.stream(name).ok().and_then(|stream| stream.leader());
    let change = ctx.stream_change(name, StreamChange::Delete);
    ctx.change(change, move |ctx, outgoing, result| match result {
        Ok(Some(asset)) => {
            removal_log::stream_deleted(&ctx, &asset.config.name);
            let nodes = asset.assignment.replicas.iter().map(|id| id.node());
            let remaining = nodes.filter(|node| leader.is_none_or(|leader| leader == *node)).collect();
            ctx.advance(Stage::Deleted { name: asset.config.name.clone(), group: asset.group, remaining });
        }
        result => ctx.answer(outgoing, result.map(|_| response::StreamDelete::done())),
    });
}

/// Waits until the local replica is gone, then passes the request on or answers it.
pub(super) fn finish_delete(ctx: Ctx, name: String, group: GroupId, mut remaining: Vec<NodeId>) {
    let view = ctx.shared.cluster.load();
    remaining.retain(|node| *node != view.node && view.is_online(*node));
    let shards = Arc::clone(&ctx.shared.mailboxes.shards);
    let respond = ctx.then(move |ctx, outgoing, _| {
        if remaining.is_empty() {
            confirm_delete(ctx, outgoing, &name)
        } else {
            ctx.advance(Stage::Deleted { name, group, remaining })
        }
    });
    shards.lock(group).push(ShardInput::Settle(None, respond));
}

pub(super) fn confirm_delete(ctx: Ctx, outgoing: &mut Outgoing, name: &str) {
    advisory::stream_action(&ctx.shared, outgoing, &ctx.request.account.name, name, Action::Delete);
    ctx.answer(outgoing, Ok(response::StreamDelete::done()));
}

pub(super) fn info(ctx: Ctx, outgoing: &mut Outgoing, name: &str) {
    let asked = ctx.lax_body::<StreamInfoDetails>().and_then(|body| Ok((body, ctx.stream(name)?)));
    let (details, stream) = match asked {
        Ok(asked) => asked,
        Err(error) => return ctx.answer::<response::StreamInfoPage>(outgoing, Err(error)),
    };
    let (offset, is_filtered) = (details.offset.max(0), !details.subjects_filter.is_empty());
    let (leader, alternates) = (ctx.shared.config.server_name.clone(), alternates(&ctx, &stream));
    let is_leaderless = ctx.request.is_leaderless;
    let document = move |response| {
        let Response::StreamPage { mut info, subjects } = response else {
            return response::StreamInfoPage::default();
        };
        let total = i64::try_from(subjects).unwrap_or(i64::MAX);
        let page = if is_filtered && total > 0 {
            // Some clients add the limit to their offset, so it is the length of a page that was cut short.
            let length = info.state.subjects.len() as i64;
            Paged {
                total,
                offset,
                limit: if offset.saturating_add(length) < total { length } else { SUBJECTS_LIMIT },
            }
        } else {
            Paged::default()
        };
        let cluster = info.cluster.get_or_insert_with(|| ClusterInfo { leader, ..ClusterInfo::default() });
        if is_leaderless {
            // Clients tell by this that the state may be old. The replica may still follow a server that is offline.
            cluster.leader.clear();
        }
        response::StreamInfoPage { page, info: Some(StreamInfo { alternates, ..*info }) }
    };
    if is_leaderless {
        ctx.glance(stream.group, Request::StreamInfo(details), |ctx, outgoing, result| {
            let result = result.map(|response| document(ctx.with_metadata(response)));
            ctx.answer(outgoing, result);
        });
    } else {
        ctx.ask(&stream, Request::StreamInfo(details), document);
    }
}

/// The stream and its mirrors, if it has any in this domain. Those in the requester's cluster come first.
fn alternates(ctx: &Ctx, stream: &StreamEntry) -> Vec<StreamAlternate> {
    let mirrors = ctx.request.account.mirrors(&stream.name);
    if mirrors.is_empty() || !ctx.shared.config.clustered {
        return Vec::new();
    }
    let view = ctx.shared.cluster.load();
    let describe = |entry: &StreamEntry| StreamAlternate {
        name: entry.name.to_string(),
        domain: ctx.shared.domain(),
        cluster: view.cluster_of_stream(&entry.asset.load().assignment).to_owned(),
    };
    let mut all: Vec<_> =
        std::iter::once(stream).chain(mirrors.iter().map(|own| &**own)).map(describe).collect();
    let nearest = view.cluster_of(ctx.origin());
    all.sort_by_key(|alternate| alternate.cluster != nearest);
    all
}

/// Answers the probe of a mirror or source through the stream, behind the deliveries that it has sent.
pub(super) fn answer_probe(ctx: Ctx, outgoing: &mut Outgoing, name: &str) {
    match ctx.stream(name) {
        Err(error) => refuse_path(ctx, outgoing, error),
        Ok(stream) => {
            ctx.ask_then(&stream, Request::ConsumerInfo { consumer: "".into() }, |ctx, outgoing, _| {
                refuse_path(ctx, outgoing, ErrorCode::BAD_REQUEST.into());
            })
        }
    }
}

pub(super) fn purge(ctx: Ctx, outgoing: &mut Outgoing, name: &str) {
    let body = ctx.lax_body::<Purge>().and_then(|body| jetstream::request::check_purge(&body).map(|()| body));
    let asked = body.and_then(|body| Ok((body, ctx.stream(name)?)));
    match asked {
        Err(error) => ctx.answer::<response::StreamPurge>(outgoing, Err(error)),
        Ok((purge, stream)) => {
            let name = name.to_owned();
            ctx.ask_then(&stream, Request::Purge(purge.clone()), move |ctx, outgoing, result| {
                let document = result.map(|answer| match answer {
                    Response::Purged(purged) => {
                        removal_log::purged(&ctx, &name, &purge, purged);
                        response::StreamPurge { success: true, purged }
                    }
                    _ => response::StreamPurge::default(),
                });
                ctx.answer(outgoing, document);
            });
        }
    }
}

pub(super) fn import(ctx: Ctx, outgoing: &mut Outgoing, name: &str) {
    let body = serde_json::from_slice::<Box<Import>>(&ctx.request.message.payload);
    let body = body.map_err(|error| ErrorCode::INVALID_JSON.because(error));
    let checked = body.and_then(|import| {
        let stream = ctx.stream(name)?;
        let Import::Consumer(consumer) = &*import else { return Ok((import, stream, None)) };
        let pending = dead_letter_cycles::check_consumer(&ctx.request.account, name, &consumer.config)?;
        Ok((import, stream, pending))
    });
    match checked {
        Err(error) => ctx.answer::<Imported>(outgoing, Err(error)),
        Ok((import, stream, pending)) => {
            let request =
                Request::Import { import, payload_max: ctx.shared.settings.load().limits.payload_max };
            ctx.ask(&stream, request, |answer| {
                drop(pending);
                Imported { state: info_of(answer).unwrap_or_default().state }
            });
        }
    }
}

pub(super) fn get_message(ctx: Ctx, outgoing: &mut Outgoing, name: &str) {
    if ctx.request.message.payload.is_empty() {
        return ctx.answer::<response::MsgGet>(outgoing, Err(ErrorCode::BAD_REQUEST.into()));
    }
    let body = ctx.body::<MsgGet>().and_then(|body| jetstream::request::check_get(&body).map(|()| body));
    let asked = body.and_then(|body| Ok((body, ctx.stream(name)?)));
    match asked {
        Err(error) => ctx.answer::<response::MsgGet>(outgoing, Err(error)),
        Ok((get, stream)) => ctx.ask(&stream, Request::GetMessage(Box::new(get)), |answer| match answer {
            Response::Message(message) => response::MsgGet { message: Some(*message) },
            _ => response::MsgGet::default(),
        }),
    }
}

pub(super) fn delete_message(ctx: Ctx, outgoing: &mut Outgoing, name: &str) {
    if !ctx.has_body() {
        return ctx.answer::<response::MsgDelete>(outgoing, Err(ErrorCode::BAD_REQUEST.into()));
    }
    let asked = ctx.body::<MsgDelete>().and_then(|body| Ok((body, ctx.stream(name)?)));
    match asked {
        Err(error) => ctx.answer::<response::MsgDelete>(outgoing, Err(error)),
        Ok((delete, stream)) => {
            let request = Request::DeleteMessage { sequence: delete.seq, erase: !delete.no_erase };
            ctx.ask(&stream, request, |_| response::MsgDelete::done());
        }
    }
}
