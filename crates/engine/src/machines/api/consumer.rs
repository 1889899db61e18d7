//! Consumer requests.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::job_requests::{Action, Page, Query};
use api::jetstream::request::{Consumers, CreateConsumerRequest, Pause, Reset, Unpin};
use api::jetstream::response::{self, LIST_LIMIT, NAMES_LIMIT, Paged};
use api::jetstream::stream::{Retention, Storage};
use jetstream::request::JobRequest;
use jetstream::{Request, Response};

use super::context::Ctx;
use super::operation::{Call, Operation};
use super::removal_log;
use crate::base::host::Outgoing;
use crate::directory::{ConsumerEntry, StreamEntry};
use crate::planning::dead_letter_cycles;

pub(super) fn create(
    ctx: Ctx,
    outgoing: &mut Outgoing,
    stream: &str,
    name: Option<&str>,
    filter: Option<&str>,
) {
    let checked = read(&ctx, stream).and_then(|mut request| {
        check(&mut request, name, filter)?;
        Ok(request)
    });
    send_create(ctx, outgoing, stream, checked);
}

pub(super) fn create_durable(ctx: Ctx, outgoing: &mut Outgoing, stream: &str, name: &str) {
    let checked = read(&ctx, stream).and_then(|mut request| {
        check_name(name)?;
        if request.config.durable_name.is_empty() {
            return Err(ErrorCode::CONSUMER_DURABLE_NAME_NOT_SET.into());
        }
        if request.config.durable_name != name {
            return Err(ErrorCode::CONSUMER_DURABLE_NAME_NOT_MATCH_SUBJECT.into());
        }
        name.clone_into(&mut request.config.name);
        Ok(request)
    });
    send_create(ctx, outgoing, stream, checked);
}

fn read(ctx: &Ctx, stream: &str) -> Result<CreateConsumerRequest, ApiError> {
    let request: CreateConsumerRequest = ctx.body()?;
    if request.stream_name != stream {
        return Err(ErrorCode::STREAM_MISMATCH.into());
    }
    Ok(request)
}

/// The error in the body of a create request, which nats-server reports before a missing API level.
pub(super) fn unreadable_create(ctx: &Ctx, operation: Operation) -> Option<ApiError> {
    let (Operation::ConsumerCreate | Operation::ConsumerDurableCreate) = operation else { return None };
    ctx.body::<CreateConsumerRequest>().err()
}

fn check_name(name: &str) -> Result<(), ApiError> {
    if api::jetstream::name::has_path_separator(name) {
        return Err(ErrorCode::CONSUMER_NAME_CONTAINS_PATH_SEPARATORS.into());
    }
    Ok(())
}

/// Checks that the name and filter in the subject match the body.
fn check(
    request: &mut CreateConsumerRequest,
    name: Option<&str>,
    filter: Option<&str>,
) -> Result<(), ApiError> {
    let config = &mut request.config;
    check_name(name.unwrap_or(&config.name))?;
    let Some(name) = name else {
        if !config.durable_name.is_empty() {
            return Err(ErrorCode::CONSUMER_EPHEMERAL_WITH_DURABLE_NAME.into());
        }
        return Ok(());
    };
    if !config.durable_name.is_empty() && config.durable_name != name {
        return Err(ErrorCode::CONSUMER_DURABLE_NAME_NOT_MATCH_SUBJECT.into());
    }
    name.clone_into(&mut config.name);
    let Some(filter) = filter else { return Ok(()) };
    if !config.filter_subjects.is_empty() {
        return Err(ErrorCode::CONSUMER_MULTIPLE_FILTERS_NOT_ALLOWED.into());
    }
    if config.filter_subject != filter {
        return Err(ErrorCode::CONSUMER_CREATE_FILTER_SUBJECT_MISMATCH.into());
    }
    Ok(())
}

fn send_create(
    ctx: Ctx,
    outgoing: &mut Outgoing,
    stream: &str,
    request: Result<CreateConsumerRequest, ApiError>,
) {
    let asked = request.and_then(|request| {
        if request.config.num_replicas > 1 && !ctx.shared.config.clustered {
            return Err(ErrorCode::STREAM_REPLICAS_NOT_SUPPORTED.into());
        }
        Ok((request, ctx.stream(stream)?))
    });
    match asked {
        Err(error) => ctx.answer::<response::ConsumerCreate>(outgoing, Err(error)),
        Ok((request, stream)) if request.config.is_internal() => {
            ctx.identify::<response::ConsumerCreate>(stream, |ctx, outgoing, stream, identity| {
                if ctx.expected_identity().is_some_and(|own| !own.is_empty() && own != identity.as_bytes()) {
                    let error = ErrorCode::CONSUMER_STREAM_IDENTITY_MISMATCH.because(identity);
                    return ctx.answer::<response::ConsumerCreate>(outgoing, Err(error));
                }
                if has_lost_its_workers(stream) {
                    let error = ErrorCode::CONSUMER_CREATE.because(format!(
                        "work queue {:?} has lost its consumers in a fault, so a mirror or source would remove its \
                         jobs; create them again, or if it had none, create one whose filter matches no job",
                        stream.name
                    ));
                    return ctx.answer::<response::ConsumerCreate>(outgoing, Err(error));
                }
                create_on(ctx, outgoing, stream, request);
            });
        }
        Ok((request, stream)) => create_on(ctx, outgoing, &stream, request),
    }
}

/// A mirror or source returns by itself to a work queue that has restarted empty. Without a record of the
/// durables, it would be the only consumer.
fn has_lost_its_workers(stream: &StreamEntry) -> bool {
    let asset = stream.asset.load();
    (asset.config.retention, asset.config.storage) == (Retention::WorkQueue, Storage::File)
        && asset.assignment.emptied != 0
        && asset.durables.is_none()
        && stream.consumers.read().is_empty()
}

fn create_on(ctx: Ctx, outgoing: &mut Outgoing, stream: &StreamEntry, mut request: CreateConsumerRequest) {
    let mut if_new = None;
    if let Some(present) = stream.consumers.read().get(request.config.effective_name()) {
        if_new = Some(Box::new(request.config.clone()));
        request.config.keep_ignored_spellings(&present.config, &ctx.request.message.payload);
        request.config.prefer_changed_forms(&present.config, &ctx.request.message.payload);
        request.config.keep_omitted(&present.config, &ctx.request.message.payload);
    }
    let pending =
        match dead_letter_cycles::check_consumer(&ctx.request.account, &stream.name, &request.config) {
            Ok(pending) => pending,
            Err(error) => return ctx.answer::<response::ConsumerCreate>(outgoing, Err(error)),
        };
    let request = Request::CreateConsumer {
        config: Box::new(request.config),
        if_new,
        action: request.action,
        pedantic: request.pedantic,
    };
    ctx.ask_then(stream, request, move |mut ctx, outgoing, result| {
        drop(pending);
        let result = result.map(|answer| info_of(ctx.with_metadata(answer)));
        let pulls =
            |info: &ConsumerInfo| format!("$JS.API.CONSUMER.MSG.NEXT.{}.{}", info.stream_name, info.name);
        ctx.await_interest(result.iter().flatten().map(pulls));
        ctx.answer(outgoing, result.map(|info| response::ConsumerCreate { info }));
    });
}

fn info_of(answer: Response) -> Option<ConsumerInfo> {
    match answer {
        Response::Consumer(info) | Response::Reset { info, .. } => Some(*info),
        _ => None,
    }
}

pub(super) fn names(ctx: Ctx, outgoing: &mut Outgoing, stream: &str) {
    let asked = ctx.lax_body::<Consumers>().and_then(|body| Ok((body, ctx.stream(stream)?)));
    let (body, stream) = match asked {
        Ok(asked) => asked,
        Err(error) => return ctx.answer::<response::ConsumerNames>(outgoing, Err(error)),
    };
    let offset = body.offset.max(0);
    ctx.ask(&stream, page(offset, NAMES_LIMIT, false), move |answer| {
        let Response::Consumers { total, names, .. } = answer else {
            return response::ConsumerNames::default();
        };
        response::ConsumerNames { page: paged(total, offset, NAMES_LIMIT), consumers: names }
    });
}

pub(super) fn list(ctx: Ctx, outgoing: &mut Outgoing, stream: &str) {
    let asked = ctx.lax_body::<Consumers>().and_then(|body| Ok((body, ctx.stream(stream)?)));
    let (body, stream) = match asked {
        Ok(asked) => asked,
        Err(error) => return ctx.answer::<response::ConsumerList>(outgoing, Err(error)),
    };
    let offset = body.offset.max(0);
    ctx.ask(&stream, page(offset, LIST_LIMIT, true), move |answer| {
        let Response::Consumers { total, infos, .. } = answer else {
            return response::ConsumerList::default();
        };
        let page = paged(total, offset, LIST_LIMIT);
        response::ConsumerList { page, consumers: infos, ..response::ConsumerList::default() }
    });
}

fn page(offset: i64, limit: i64, infos: bool) -> Request {
    let number = |value: i64| usize::try_from(value).unwrap_or(usize::MAX);
    Request::ListConsumers { offset: number(offset), limit: number(limit), infos, hidden: false }
}

fn paged(total: usize, offset: i64, limit: i64) -> Paged {
    let total = i64::try_from(total).unwrap_or(i64::MAX);
    Paged { total, offset: offset.min(total), limit }
}

pub(super) fn info(ctx: Ctx, outgoing: &mut Outgoing, stream: &str, name: &str) {
    if ctx.has_body() {
        return ctx
            .answer::<response::ConsumerInfoResponse>(outgoing, Err(ErrorCode::NOT_EMPTY_REQUEST.into()));
    }
    match ctx.stream(stream) {
        Err(error) => ctx.answer::<response::ConsumerInfoResponse>(outgoing, Err(error)),
        Ok(stream) => {
            let request = Request::ConsumerInfo { consumer: name.into() };
            ctx.ask(&stream, request, |answer| response::ConsumerInfoResponse { info: info_of(answer) });
        }
    }
}

pub(super) fn delete(ctx: Ctx, outgoing: &mut Outgoing, stream: &str, name: &str) {
    if ctx.has_body() {
        return ctx.answer::<response::ConsumerDelete>(outgoing, Err(ErrorCode::NOT_EMPTY_REQUEST.into()));
    }
    match ctx.stream(stream) {
        Err(error) => ctx.answer::<response::ConsumerDelete>(outgoing, Err(error)),
        Ok(stream) => {
            let request = Request::DeleteConsumer { consumer: name.into() };
            let is_covered = |own: &ConsumerEntry| removal_log::covers_consumer(&stream.name, &own.config);
            let is_logged = stream.consumers.read().get(name).is_some_and(is_covered);
            let logged = is_logged.then(|| (stream.name.clone(), name.to_owned()));
            ctx.ask_then(&stream, request, move |ctx, outgoing, result| {
                if let (Ok(_), Some((stream, name))) = (&result, logged) {
                    removal_log::consumer_deleted(&ctx, &stream, &name);
                }
                ctx.answer(outgoing, result.map(|_| response::ConsumerDelete::done()));
            });
        }
    }
}

pub(super) fn pause(ctx: Ctx, outgoing: &mut Outgoing, stream: &str, name: &str) {
    let asked = ctx.lax_body::<Pause>().and_then(|body| Ok((body, ctx.stream(stream)?)));
    match asked {
        Err(error) => ctx.answer::<response::ConsumerPause>(outgoing, Err(error)),
        Ok((pause, stream)) => {
            let request = Request::PauseConsumer { consumer: name.into(), until: pause.pause_until };
            ctx.ask(&stream, request, |answer| match answer {
                Response::Paused(state) => state,
                _ => response::ConsumerPause::default(),
            });
        }
    }
}

pub(super) fn unpin(ctx: Ctx, outgoing: &mut Outgoing, stream: &str, name: &str) {
    let asked = ctx.loose_body::<Unpin>().and_then(|body| {
        if body.group.is_empty() {
            return Err(ErrorCode::INVALID_JSON.because("consumer group not specified"));
        }
        if !api::jetstream::name::is_valid_group(&body.group) {
            return Err(ErrorCode::CONSUMER_INVALID_GROUP_NAME.into());
        }
        Ok((body, ctx.stream(stream)?))
    });
    match asked {
        Err(error) => ctx.answer::<response::ConsumerUnpin>(outgoing, Err(error)),
        Ok((unpin, stream)) => {
            let request = Request::UnpinConsumer { consumer: name.into(), group: unpin.group.into() };
            ctx.ask(&stream, request, |_| response::ConsumerUnpin::default());
        }
    }
}

pub(super) fn jobs(ctx: Ctx, outgoing: &mut Outgoing, action: Action, call: Call<'_>) {
    let ([stream, consumer], key) = (call.names(), call.arguments[2]);
    let query = Query::parse(action, key.is_some(), &ctx.request.message.payload);
    let query = query.map_err(|problem| ErrorCode::JOB_REQUEST_INVALID.because(problem));
    match query.and_then(|query| Ok((query, ctx.stream(stream)?))) {
        Err(error) => ctx.answer::<Page>(outgoing, Err(error)),
        Ok((query, stream)) => {
            let request = JobRequest { consumer: consumer.into(), action, key: key.map(Box::from), query };
            ctx.ask(&stream, Request::Jobs(Box::new(request)), |answer| match answer {
                Response::Jobs(page) => *page,
                _ => Page::default(),
            });
        }
    }
}

pub(super) fn reset(ctx: Ctx, outgoing: &mut Outgoing, stream: &str, name: &str) {
    if ctx.stream(stream).is_ok_and(|stream| ctx.is_opening(&stream)) {
        return ctx.retry();
    }
    // As on nats-server, a request for an unknown consumer gets no answer.
    let known = ctx.stream(stream).is_ok_and(|stream| stream.consumers.read().contains_key(name));
    if !known {
        return ctx.ignore();
    }
    let body = if ctx.has_body() { ctx.loose_body::<Reset>() } else { Ok(Reset::default()) };
    let asked = body.and_then(|body| Ok((body, ctx.stream(stream)?)));
    match asked {
        Err(error) => ctx.answer::<response::ConsumerReset>(outgoing, Err(error)),
        Ok((reset, stream)) => {
            let request = Request::ResetConsumer { consumer: name.into(), sequence: reset.seq };
            let document = |answer| match answer {
                Response::Reset { info, sequence } => {
                    response::ConsumerReset { info: Some(*info), reset_seq: sequence }
                }
                _ => response::ConsumerReset::default(),
            };
            if ctx.expected_identity().is_none() {
                return ctx.ask(&stream, request, document);
            }
            ctx.identify::<response::ConsumerReset>(stream, move |ctx, _, stream, _| {
                ctx.ask(stream, request, document);
            });
        }
    }
}
