//! Takes back the jobs of dead letters: for the consumer that gave them up, or as new messages for all.
//!
//! A letter is deleted once the answer has accepted it, so the answer follows the commit.

use api::jetstream::REPLAY_LANE_HEADER;
use api::jetstream::stream::{Discard, Retention};
use codec::header::Builder;
use store::stream::{Filter, Message};

use super::consumer_requests::Handled;
use super::message::{Publish, PublishRequest};
use super::pending::PendingCommand;
use super::proposer::Proposer;
use super::pub_ack::Ack;
use super::validate::{self, Rejection, View};
use crate::command::Command;
use crate::consumer::{Admission, Author, Consumer, ReplayChange, receipt};
use crate::dead_letter::{DeadLetter, Refusal, Return, Target};
use crate::headers::{Known, MESSAGE_ID};
use crate::request::{Response, Token};
use crate::stream::context::Context;
use crate::stream::state::IdDigest;

/// Of the messages that limits would remove for a republished job, this many are examined one by one.
const REMOVALS_EXAMINED_MAX: usize = 64;

/// `Request::ReplayEpoch`.
pub(super) fn epoch(ctx: &Context<'_>, name: &str) -> Handled {
    let consumer = ctx.state.consumers.find(name).and_then(|id| ctx.state.consumers.get(id));
    Ok(Some(Response::ReplayEpoch(consumer.map_or(0, |own| own.committed().state().replay_epoch()))))
}

/// `Request::ReturnLetters`. It stops at the first letter that has to wait, which keeps the jobs in order.
pub(super) fn take_back(
    ctx: &mut Context<'_>,
    proposer: &mut Proposer,
    token: Token,
    request: &Return,
) -> Handled {
    let id = ctx.state.consumers.find(&request.consumer);
    let consumer = id.and_then(|id| ctx.state.consumers.get(id));
    let mut admission = consumer.map(|own| Admission::new(own.committed())).unwrap_or_default();
    let mut results = Vec::new();
    for (letter, position) in request.letters.iter().zip(0..) {
        let replay_id = letter.replay_id(&request.holder);
        let is_done = admission.has_taken(&replay_id)
            || ctx.state.notes.find_replayed(IdDigest::of(replay_id.as_bytes())).is_some();
        let result = identify(ctx, id, letter).and_then(|(job, author)| match request.target {
            _ if is_done => Ok(()),
            Target::Stream { .. } if author == Author::Namesake => author.require_consumer(),
            Target::Stream { first_lane } => {
                republish(ctx, proposer, id, as_publish(job, &replay_id, first_lane.wrapping_add(position)))
            }
            Target::Consumer { epoch } => {
                author.require_consumer()?;
                let (consumers, ctx) = ctx.consumers();
                match id.and_then(|id| consumers.get(id)) {
                    Some(consumer) => admission.take(&ctx, consumer.committed(), &replay_id, job, epoch),
                    None => Author::Gone.require_consumer(),
                }
            }
        });
        results.push(result);
        if matches!(results.last(), Some(Err(Refusal::Wait(_)))) {
            break;
        }
    }
    propose(ctx, proposer, id, &admission.change);
    answer_after_commit(proposer, token, Response::Returned(results))
}

/// `Request::SettleReplay`.
pub(super) fn settle(
    ctx: &mut Context<'_>,
    proposer: &mut Proposer,
    token: Token,
    name: &str,
    ids: &[String],
) -> Handled {
    let change =
        ReplayChange { settled: ids.iter().map(|id| receipt(id)).collect(), ..ReplayChange::default() };
    propose(ctx, proposer, ctx.state.consumers.find(name), &change);
    answer_after_commit(proposer, token, Response::Done)
}

/// `Request::DismissLetters`. Only the consumer's health depends on it, so the answer does not wait for the commit.
pub(super) fn dismiss(ctx: &Context<'_>, proposer: &mut Proposer, name: &str, count: u64) -> Handled {
    if let Some(id) = ctx.state.consumers.find(name) {
        proposer.tallies.count_dismissed(ctx, id, count);
    }
    Ok(Some(Response::Done))
}

fn propose(ctx: &mut Context<'_>, proposer: &mut Proposer, id: Option<u64>, change: &ReplayChange) {
    if let Some(id) = id.filter(|_| *change != ReplayChange::default()) {
        proposer.propose_consumer_change(ctx, &Command::Replay { id, change: &change.encode() }, None);
    }
}

fn answer_after_commit(proposer: &mut Proposer, token: Token, response: Response) -> Handled {
    if proposer.pending.is_empty() {
        return Ok(Some(response));
    }
    proposer.pending.push(PendingCommand::Reply(token, Box::new(response)));
    Ok(None)
}

fn identify(
    ctx: &mut Context<'_>,
    consumer: Option<u64>,
    letter: &DeadLetter,
) -> Result<(Message, Author), Refusal> {
    let job = letter
        .job()
        .ok_or_else(|| Refusal::Keep("its dead-letter headers are incomplete or invalid".into()))?;
    let (consumers, ctx) = ctx.consumers();
    let consumer = consumer.and_then(|id| consumers.get(id));
    let author = consumer.map_or(Author::Gone, |own| Author::of(&ctx, own.committed(), letter, &job));
    Ok((job, author))
}

/// Leaves out the `Nats-` headers, which would instruct the stream.
fn as_publish(job: Message, id: &str, lane: u64) -> Publish {
    let lane_header = REPLAY_LANE_HEADER.as_bytes();
    let is_kept = |name: &[u8]| !name.to_ascii_lowercase().starts_with(b"nats-") && name != lane_header;
    let mut headers = Builder::filtered(&job.headers, 0, is_kept);
    headers.line(MESSAGE_ID, id.as_bytes()).number(lane_header, lane);
    Publish { subject: job.subject, reply: None, headers: headers.finish().into(), payload: job.payload }
}

/// Stores a job under the subject that it had in the stream, so no transform applies again.
fn republish(
    ctx: &mut Context<'_>,
    proposer: &mut Proposer,
    consumer: Option<u64>,
    publish: Publish,
) -> Result<(), Refusal> {
    let (view, known) = (proposer.view(ctx), Known::parse(&publish.headers));
    let verdict = validate::check_writable(&view, &publish)
        .map_err(Rejection::Error)
        .and_then(|()| validate::single(&view, &PublishRequest::new(&publish, None, &known)));
    let accepted = match verdict {
        Ok(accepted) => accepted,
        Err(Rejection::Duplicate(_)) => return Ok(()),
        Err(Rejection::Wait) => return Err(Refusal::Wait("the stream is at its limits".into())),
        Err(Rejection::Error(error)) => {
            return Err(Refusal::Keep(format!("the stream rejects it: {}", error.description)));
        }
    };
    check_harmless(&view, consumer.and_then(|id| ctx.state.consumers.get(id)), &publish)?;
    proposer.propose_message(ctx, publish, accepted, Ack::None);
    Ok(())
}

/// Refuses a new message that would be lost, or would cost another one.
fn check_harmless(view: &View<'_>, consumer: Option<&Consumer>, publish: &Publish) -> Result<(), Refusal> {
    let (config, subject) = (view.config(), &publish.subject);
    let size = view.state.rules.stored_size(subject, &publish.headers, &publish.payload);
    let of_subject = view.state.store.subject_state(subject).map_or(0, |own| own.messages)
        + view.pending.subject(subject).map_or(0, |own| own.messages);
    let reason = if config.mirror.is_some() || subject.starts_with(b"$") {
        "a mirror, a bucket or a reserved subject takes no republished message"
    } else if !view.state.consumers.is_interested(subject) {
        "no consumer would receive it; create one"
    } else if excess(of_subject + 1, config.max_msgs_per_subject) > 0 {
        "it would replace a message of its subject; raise max_msgs_per_subject"
    } else if config.discard == Discard::Old && removes_unfinished(view, consumer, size) {
        return Err(Refusal::Wait(
            "the stream's limits would remove unfinished messages; its workers must catch up".into(),
        ));
    } else {
        return Ok(());
    };
    Err(Refusal::Keep(reason.into()))
}

/// Whether the limits would remove a message that `consumer` needs. If that is gone, every consumer counts.
fn removes_unfinished(view: &View<'_>, consumer: Option<&Consumer>, size: u64) -> bool {
    let (state, config, stored) = (view.state, view.config(), view.state.store.state());
    let mut messages = excess(stored.messages + view.pending.messages() + 1, config.max_msgs);
    let mut bytes = excess(stored.bytes + view.pending.bytes() + size, config.max_bytes);
    let mut next = 0;
    for _ in 0..REMOVALS_EXAMINED_MAX {
        if messages == 0 && bytes == 0 {
            return false;
        }
        let Ok(Some(old)) = state.store.next(&Filter::All, next) else { return true };
        let is_needed = match consumer {
            Some(consumer) => consumer.needs(old.sequence, &old.subject),
            None => state.consumers.needs(old.sequence, &old.subject),
        };
        if is_needed || config.retention != Retention::Limits {
            return true;
        }
        messages = messages.saturating_sub(1);
        bytes = bytes.saturating_sub(state.rules.stored_size(&old.subject, &old.headers, &old.payload));
        next = old.sequence + 1;
    }
    // Each further message frees at least the size of an empty one.
    let end = next + stored.deleted + messages.max(bytes.div_ceil(state.rules.stored_size(b"", b"", b"")));
    let first_needed = consumer
        .map(Consumer::first_needed)
        .or_else(|| state.consumers.iter().map(Consumer::first_needed).min());
    first_needed.is_some_and(|first| first < end.min(view.pending.last_sequence() + 1))
}

/// How far a value is above a configured limit. Zero and negative values mean no limit.
fn excess(value: u64, limit: i64) -> u64 {
    if limit > 0 { value.saturating_sub(limit.unsigned_abs()) } else { 0 }
}
