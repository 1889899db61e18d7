//! `STREAM.IMPORT`: writes into a staged stream, with the sequences, times and positions of its original.
//!
//! An import is a series of `Store` commands and a closing `Import` command in one entry. Only one is pending at a
//! time, so each is checked against the applied state.

use api::ApiError;
use api::error::jetstream::{ErrorCode, MAX_PAYLOAD};
use api::jetstream::consumer::{AckPolicy, Admission, ConsumerAction};
use api::jetstream::name;
use api::jetstream::staging::{Adjust, Import, ImportedConsumer};
use api::jetstream::stream::{Retention, SEQUENCE_MAX, StoredMessage};
use bytes::Bytes;
use store::stream::Expiry;

use super::consumer_requests::admit_consumer;
use super::import_parts::ImportParts;
use super::proposer::{Proposer, set_schedule_traits};
use super::validate::{self, HEADER_BYTES_MAX, Timers, View};
use super::watchers::check_listing;
use crate::clock::timestamp;
use crate::command::{Command, Store, Traits, is_storable_subject};
use crate::headers::{Known, SCHEDULE_END};
use crate::request::Token;
use crate::stream::context::Context;
use crate::stream::state::JobRecord;
use crate::stream::ttl::Ttl;

/// Proposes an import. Returns false if it is a part and more parts must follow.
pub(super) fn handle(
    ctx: &mut Context<'_>,
    proposer: &mut Proposer,
    parts: &mut ImportParts,
    token: Token,
    import: Import,
    payload_max: usize,
) -> Result<bool, ApiError> {
    if !ctx.state.rules.is_staged {
        return Err(refused("only a staged stream takes imports"));
    }
    // A pending update may activate the stream.
    if proposer.pending.has_changes() {
        return Err(ErrorCode::CLUSTER_NOT_AVAIL.into());
    }
    let is_joined = matches!(import, Import::Part { .. });
    let change = match parts.join(import, payload_max, ctx.state.config(), ctx.limits(), ctx.now())? {
        None => return Ok(false),
        Some(Import::Part { .. }) => return Err(refused("a part must not contain parts")),
        Some(Import::Append { after, messages }) => {
            for mut command in validate_messages(&proposer.view(ctx), after, &messages, payload_max)? {
                set_schedule_traits(ctx, &mut command);
                proposer.propose_copy(ctx, &command, Bytes::copy_from_slice(command.subject));
            }
            Import::Adjust(Adjust::default())
        }
        Some(Import::Adjust(adjust)) => {
            check_adjust(&adjust, proposer.pending.last_sequence())?;
            proposer.pending.skip_to(adjust.last_seq);
            Import::Adjust(adjust)
        }
        // The server that checks the requester's permissions has seen only the pieces.
        Some(Import::Consumer(consumer))
            if is_joined && !consumer.config.requested_dead_letter_subject().is_empty() =>
        {
            let problem = "cannot be checked in an import in parts; raise max_payload";
            return Err(ErrorCode::CONSUMER_DEAD_LETTER_SUBJECT_INVALID.because(problem));
        }
        Some(Import::Consumer(consumer)) => Import::Consumer(validate_consumer(ctx, consumer)?),
        Some(Import::JobRecord(record)) => {
            check_job_record(ctx, &record).map(|()| Import::JobRecord(record))?
        }
        Some(removal @ Import::RemoveConsumer(_)) => removal,
    };
    let Ok(change) = serde_json::to_vec(&change) else { unreachable!("plain data has a JSON form") };
    proposer.propose_consumer_change(ctx, &Command::Import { change: &change }, Some(token));
    Ok(true)
}

/// Returns the commands that store the messages, if all are valid and fit.
fn validate_messages<'a>(
    view: &View<'_>,
    after: u64,
    messages: &'a [StoredMessage],
    payload_max: usize,
) -> Result<Vec<Store<'a>>, ApiError> {
    if after != view.pending.last_sequence() {
        return Err(ErrorCode::STREAM_WRONG_LAST_SEQUENCE.because(view.pending.last_sequence()));
    }
    let (mut previous, mut bytes, mut commands) = (after, 0, Vec::with_capacity(messages.len()));
    for message in messages {
        check_message(message, previous, payload_max)
            .map_err(|problem| refused(format_args!("message sequence {} {problem}", message.seq)))?;
        let command = store_command(view, message);
        bytes += view.state.rules.stored_size(command.subject, command.headers, command.payload);
        let timers =
            Timers { has_ttl: command.expiry != Expiry::MaxAge, is_schedule: command.traits.schedule };
        validate::check_overhead(view, command.subject, bytes, timers)?;
        previous = message.seq;
        commands.push(command);
    }
    validate::check_resources(view, bytes)?;
    // A copy briefly holds both the messages of the last round and those that replaced them.
    let (max, total) = (view.config().max_bytes, view.state.store.state().bytes + bytes);
    if max > 0 && total > max.unsigned_abs() * 2 {
        return Err(refused(format_args!("{total} bytes exceed twice the stream's max_bytes of {max}")));
    }
    Ok(commands)
}

/// Headers that remove other messages have no effect: the importer reports every removal itself.
fn store_command<'a>(view: &View<'_>, message: &'a StoredMessage) -> Store<'a> {
    let (known, timestamp) = (Known::parse(&message.hdrs), timestamp(message.time));
    Store {
        sequence: message.seq,
        timestamp,
        expiry: Ttl::of_stored(&known, view.config()).map_or(Expiry::MaxAge, |ttl| ttl.expiry(timestamp)),
        traits: Traits {
            id: known.message_id.is_some() && !view.state.dedupe.is_full(view.limits, 0),
            schedule: known.schedule.is_some() && view.config().allow_msg_schedules,
            scheduler: known.scheduler.is_some() && known.schedule_next != Some(SCHEDULE_END),
            ..Traits::default()
        },
        subject: message.subject.as_bytes(),
        headers: &message.hdrs,
        payload: &message.data,
    }
}

fn check_message(message: &StoredMessage, previous: u64, payload_max: usize) -> Result<(), String> {
    let subject = message.subject.as_bytes();
    if message.seq <= previous || message.seq > SEQUENCE_MAX {
        Err("is out of order or too high".into())
    } else if !is_storable_subject(subject) {
        Err("has an invalid subject".into())
    } else if message.hdrs.len() > HEADER_BYTES_MAX {
        Err("has headers that are too large".into())
    } else if message.data.len() > payload_max {
        // Headers do not count, because servers add their own to a message of the full size.
        Err(format!("exceeds this server's {MAX_PAYLOAD}; raise it"))
    } else {
        Ok(())
    }
}

fn check_job_record(ctx: &Context<'_>, record: &[u8]) -> Result<(), ApiError> {
    if ctx.state.config().retention != Retention::WorkQueue {
        return Err(refused("only a work queue has a job record"));
    }
    JobRecord::decode(record, 0).map(drop).ok_or_else(|| refused("the job record is malformed"))
}

fn check_adjust(adjust: &Adjust, last_sequence: u64) -> Result<(), ApiError> {
    let last = adjust.last_seq.max(last_sequence);
    let highest = adjust.sources.iter().map(|(_, sequence)| *sequence).fold(last, u64::max);
    if highest > SEQUENCE_MAX {
        return Err(refused(format_args!("sequence {highest} is above {SEQUENCE_MAX}")));
    }
    let ranges = adjust.remove.iter().copied().chain([(0, adjust.first_seq.saturating_sub(1))]);
    match ranges.into_iter().find(|(from, to)| from > to || *to > last) {
        Some((from, to)) => Err(refused(format_args!("{from} to {to} is not a range up to {last}"))),
        None => Ok(()),
    }
}

fn validate_consumer(
    ctx: &Context<'_>,
    mut consumer: Box<ImportedConsumer>,
) -> Result<Box<ImportedConsumer>, ApiError> {
    let name = consumer.config.effective_name().to_owned();
    if !name::is_valid(&name) || consumer.stream_seq.max(consumer.consumer_seq) > SEQUENCE_MAX {
        return Err(refused(format_args!("consumer {name:?} has an invalid name or position")));
    }
    if consumer.listed().next().is_some() {
        check_listed(&consumer).map_err(|problem| refused(format_args!("consumer {name:?} {problem}")))?;
    }
    let (stream, consumers) = (ctx.state.config(), &ctx.state.consumers);
    match admit_consumer(stream, consumers, ctx.env.outside, &consumer.config, ConsumerAction::Create, false)?
    {
        Admission::Create(config) => consumer.config = config,
        Admission::Update(_) => return Err(ErrorCode::CONSUMER_ALREADY_EXISTS.into()),
    }
    check_listing(ctx, &consumer.config)?;
    consumer.config.name = name;
    Ok(consumer)
}

fn check_listed(consumer: &ImportedConsumer) -> Result<(), String> {
    let ImportedConsumer { config, stream_seq, pending, exhausted, .. } = consumer;
    let is_invalid = |own: &u64| {
        !(1..=*stream_seq).contains(own)
            || exhausted.get(own).is_some_and(|count| *count == 0 || pending.contains_key(own))
    };
    if pending.len() + exhausted.len() > ImportedConsumer::LISTED_MAX {
        Err(format!("lists more than {} messages", ImportedConsumer::LISTED_MAX))
    } else if let Some(sequence) = consumer.listed().find(is_invalid) {
        Err(format!(
            "lists message {sequence} twice, outside 1 to {stream_seq}, or as exhausted without a delivery"
        ))
    } else if config.ack_policy == AckPolicy::None
        || config.ack_policy != AckPolicy::Explicit && !pending.is_empty()
    {
        Err("lists messages that its ack policy does not track; lower stream_seq instead".to_owned())
    } else {
        Ok(())
    }
}

fn refused(reason: impl std::fmt::Display) -> ApiError {
    ErrorCode::STREAM_RESTORE.because(reason)
}
