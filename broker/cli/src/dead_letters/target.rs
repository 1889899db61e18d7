//! Decides from stream and consumer info whether a client can publish a dead letter's job without harm.

use api::jetstream::client;
use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::dead_letters::Summary;
use api::jetstream::stream::{Discard, Retention, StreamInfo};
use jetstream::dead_letter::Refusal;

use crate::command::{ApiClient, RequestError};

/// The least that a finished message frees when a limit removes it.
const MESSAGE_BYTES_MIN: u64 = 16;

/// `size` is that of the letter, whose headers take more than the id, the subject and the record that replace them.
pub(super) async fn check(
    client: &ApiClient,
    letter: &Summary,
    size: u64,
) -> Result<Result<(), Refusal>, RequestError> {
    let gone = Err(Refusal::Keep("the consumer that gave it up no longer exists".into()));
    // Any publisher can write a letter's headers.
    if ![&letter.stream, &letter.consumer].into_iter().all(|name| api::jetstream::name::is_valid(name)) {
        return Ok(gone);
    }
    let request = client::consumer_info(&letter.stream, &letter.consumer);
    let consumer = match client.request(&request).await {
        Err(RequestError::Api(error)) if request.is_absent(&error) => return Ok(gone),
        found => found?,
    };
    let stream = client.request(&client::stream_info(&letter.stream)).await?;
    Ok(match find_obstacle(&stream, &consumer, &letter.original_subject) {
        Some(reason) => Err(Refusal::Keep(format!("{reason}; try again once all servers are upgraded"))),
        None if has_room(&stream, &consumer, size) => Ok(()),
        None => Err(Refusal::Wait(
            "the stream's limits would remove unfinished messages; its workers must catch up".into(),
        )),
    })
}

fn find_obstacle(stream: &StreamInfo, consumer: &ConsumerInfo, subject: &str) -> Option<&'static str> {
    let (config, literal) = (&stream.config, subject.as_bytes());
    let filters = consumer.config.as_ref().map(|own| own.filters()).unwrap_or_default();
    if subject.starts_with('$') || subject.contains(char::is_whitespace) || !subject::is_literal(literal) {
        Some("its subject is reserved or invalid")
    } else if !config.stores_as_published(literal) {
        Some("the stream would not store it under its subject")
    } else if !filters.is_empty() && !filters.iter().any(|own| subject::matches(literal, own.as_bytes())) {
        Some("the consumer's filter no longer matches")
    } else if config.allow_msg_counter || config.max_msgs_per_subject > 0 && !config.discard_new_per_subject {
        Some("it could replace a message of its subject")
    } else {
        config.no_ack.then_some("the stream sends no acks")
    }
}

/// Whether the stream can take a message without removing one that the consumer may not have finished.
fn has_room(stream: &StreamInfo, consumer: &ConsumerInfo, size: u64) -> bool {
    let StreamInfo { config, state, .. } = stream;
    let messages = match config.retention {
        Retention::Limits if consumer.num_pending == 0 && consumer.num_ack_pending == 0 => 0,
        Retention::Limits => state.last_seq.saturating_sub(consumer.ack_floor.stream_seq).min(state.messages),
        _ => state.messages,
    };
    let finished = (state.messages - messages) * MESSAGE_BYTES_MIN;
    let bytes = if messages == 0 { 0 } else { state.bytes.saturating_sub(finished) };
    let fits = |used: u64, limit: i64| limit <= 0 || used <= limit.unsigned_abs();
    config.discard == Discard::New
        || fits(messages + 1, config.max_msgs) && fits(bytes + size, config.max_bytes)
}
