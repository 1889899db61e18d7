//! Lists, counts, replays and discards one page of a stream's dead letters.
//!
//! No server coordinates a replay. The request itself visits the leaders: it reads the letters, hands each job to its
//! stream, and only then deletes the letter. It may be lost after any step, because a repeated request finds the
//! consumer's receipt, or the stream's note of a republished id.

mod scan;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::dead_letters::{Action, Filter, HEADER, Page};
use jetstream::stream::check_deletable;
use jetstream::{Request, Response};

use super::context::{Ctx, plain_info};
use crate::base::host::Outgoing;
use crate::peer::letter_batch::{LetterBatch, Step};
use crate::peer::request::Stage;
use scan::{Scan, dismissal};

pub(super) fn begin(ctx: Ctx, outgoing: &mut Outgoing, name: &str) {
    match validate(&ctx, name) {
        Ok(batch) => take_step(ctx, outgoing, Box::new(batch)),
        Err(error) => ctx.answer::<Page>(outgoing, Err(error)),
    }
}

fn validate(ctx: &Ctx, name: &str) -> Result<LetterBatch, ApiError> {
    let invalid = |problem: String| ErrorCode::DEAD_LETTER_REQUEST_INVALID.because(problem);
    let named = String::from_utf8_lossy(ctx.request.dead_letter_action().unwrap_or_default());
    let action = Action::ALL.into_iter().find(|own| own.as_str() == named).ok_or_else(|| {
        invalid(format!("has {HEADER}: {named:?}; use one of {}", Action::ALL.map(Action::as_str).join(", ")))
    })?;
    if action.path(name) != ctx.request.itinerary.path {
        return Err(invalid(format!("to {action} must be sent to $JS.API.{}", action.path(name))));
    }
    let filter: Filter = match ctx.request.message.payload.trim_ascii() {
        b"" => Filter::default(),
        body => serde_json::from_slice(body)
            .map_err(|error| invalid(format!("has an invalid filter: {error}")))?,
    };
    let mut patterns = filter.subject.iter().chain(&filter.original_subject);
    if let Some(pattern) = patterns.find(|own| !subject::is_valid(own.as_bytes())) {
        return Err(invalid(format!("has the invalid subject filter {pattern:?}")));
    } else if filter.limit == Some(0) {
        return Err(invalid("has a limit of 0; omit it for a full page".into()));
    } else if action.deletes() && filter.end_seq.is_none() {
        return Err(invalid(format!("to {action} needs an end_seq; take it from the response to a count")));
    } else if filter.by_key && action != Action::Count {
        return Err(invalid(format!(
            "to {action} has by_key, which only a count takes; to select a key, set key"
        )));
    }
    let stream = ctx.stream(name)?;
    if action.deletes() {
        check_deletable(&stream.config()).map_err(|error| {
            invalid(format!(
                "cannot {action}: {}; source the letters into a stream that allows deletes",
                error.description
            ))
        })?;
    }
    Ok(LetterBatch {
        holder: name.to_owned(),
        group: stream.group,
        action,
        filter,
        steps: [Step::Scan].into(),
        epochs: Vec::new(),
        done: Vec::new(),
        refused: Vec::new(),
        page: Page::default(),
    })
}

/// Takes the next step, on the leader of its stream.
pub(super) fn take_step(ctx: Ctx, outgoing: &mut Outgoing, mut batch: Box<LetterBatch>) {
    let request = match batch.steps.front() {
        None => return ctx.answer(outgoing, Ok(batch.into_page())),
        Some(Step::Scan) => plain_info(),
        Some(Step::Open(origin)) => Request::ReplayEpoch { consumer: origin.consumer.as_str().into() },
        Some(Step::Return(_, letters)) => Request::ReturnLetters(Box::new(letters.clone())),
        Some(Step::Delete) => Request::DeleteMessages(batch.done.clone()),
        Some(Step::Settle(origin, ids)) => {
            Request::SettleReplay { consumer: origin.consumer.as_str().into(), ids: ids.clone() }
        }
        Some(Step::Dismiss(origin, count)) => {
            Request::DismissLetters { consumer: origin.consumer.as_str().into(), count: *count }
        }
    };
    let stream = ctx.stream(batch.next_stream()).ok();
    let Some(stream) = stream.filter(|own| *own.name != *batch.holder || own.group == batch.group) else {
        return fail(ctx, outgoing, *batch, ErrorCode::STREAM_NOT_FOUND.into());
    };
    ctx.ask_then(&stream, request, |ctx, outgoing, result| match result {
        // This answer has confirmed the leadership, so the gets that follow see every earlier deletion.
        Ok(Response::StreamPage { info, .. }) => {
            let scan = Scan::new(&ctx, batch, info.state.last_seq);
            read_next(ctx, outgoing, scan);
        }
        Ok(response) => {
            record(&ctx, &mut batch, response);
            proceed(ctx, outgoing, batch);
        }
        Err(error) => fail(ctx, outgoing, *batch, error),
    });
}

/// Reads one message at a time, so the shard serves its other streams between them, and never waits for the disk.
fn read_next(ctx: Ctx, outgoing: &mut Outgoing, mut scan: Scan) {
    let Some(get) = scan.next_get(&ctx) else {
        let batch = scan.finish(&ctx);
        return proceed(ctx, outgoing, batch);
    };
    ctx.glance(scan.group(), Request::GetMessage(Box::new(get)), |ctx, outgoing, result| {
        match result {
            Ok(Response::Message(message)) => scan.examine(&ctx, *message),
            Err(error) if !ErrorCode::NO_MESSAGE_FOUND.is(&error) => {
                return ctx.answer::<Page>(outgoing, Err(error));
            }
            _ => scan.reach_end(),
        }
        read_next(ctx, outgoing, scan);
    });
}

/// Ends the current step with its stream's response.
fn record(ctx: &Ctx, batch: &mut LetterBatch, response: Response) {
    match (batch.steps.pop_front(), response) {
        (Some(Step::Open(origin)), Response::ReplayEpoch(epoch)) => batch.epochs.push((origin, epoch)),
        (Some(Step::Return(origin, request)), Response::Returned(results)) => {
            let mut ids = Vec::new();
            for (letter, result) in request.letters.iter().zip(results) {
                let sequence = letter.stored().seq;
                match result {
                    Ok(()) => {
                        batch.done.push(sequence);
                        ids.push(letter.replay_id(&batch.holder));
                    }
                    Err(refusal) => batch.refused.push((sequence, origin.clone(), refusal)),
                }
            }
            if batch.action == Action::Replay && !ids.is_empty() {
                batch.steps.push_back(Step::Settle(origin, ids));
            } else {
                batch.steps.extend(dismissal(ctx, origin, ids.len() as u64));
            }
        }
        (_, Response::Purged(count)) => batch.page.count = count,
        _ => {}
    }
}

fn proceed(ctx: Ctx, outgoing: &mut Outgoing, batch: Box<LetterBatch>) {
    if batch.steps.is_empty() {
        return ctx.answer(outgoing, Ok(batch.into_page()));
    }
    ctx.advance(Stage::DeadLetters(batch));
}

/// Answers a request whose current step has failed.
pub(super) fn fail(ctx: Ctx, outgoing: &mut Outgoing, batch: LetterBatch, error: ApiError) {
    let result = match batch.steps.front() {
        // The work is done, and a receipt or a warning that stays does no harm.
        Some(Step::Settle(..) | Step::Dismiss(..)) => Ok(batch.into_page()),
        Some(Step::Open(origin) | Step::Return(origin, _)) => Err(ApiError {
            description: format!("stream {:?} of its jobs: {}", origin.stream, error.description),
            ..error
        }),
        _ => Err(error),
    };
    ctx.answer(outgoing, result);
}
