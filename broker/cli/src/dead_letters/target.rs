//! Decides whether a dead letter can return to its stream without harm. The console has the same rules.

use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::stream::{Discard, Retention, StreamInfo};

use super::letter::Letter;
use crate::command::{ApiClient, RequestError};

/// The least that a finished message frees when a limit removes it.
const MESSAGE_BYTES_MIN: u64 = 16;

/// The stream and consumer that a dead letter came from.
pub(super) struct Target {
    stream: StreamInfo,
    consumer: ConsumerInfo,
    /// At least the messages and bytes that the stream must not remove.
    unfinished: [u64; 2],
}

impl Target {
    /// `None` if either does not exist.
    pub(super) async fn find(
        client: &ApiClient,
        stream: &str,
        consumer: &str,
    ) -> Result<Option<Self>, RequestError> {
        if ![stream, consumer].into_iter().all(api::jetstream::name::is_valid) {
            return Ok(None);
        }
        let consumer: ConsumerInfo =
            match client.request(&format!("CONSUMER.INFO.{stream}.{consumer}"), "".into()).await {
                Err(RequestError::Api(error))
                    if ErrorCode::STREAM_NOT_FOUND.is(&error) || ErrorCode::CONSUMER_NOT_FOUND.is(&error) =>
                {
                    return Ok(None);
                }
                found => found?,
            };
        let stream: StreamInfo = client.request(&format!("STREAM.INFO.{stream}"), "".into()).await?;
        let state = &stream.state;
        let messages = match stream.config.retention {
            Retention::Limits if consumer.num_pending == 0 && consumer.num_ack_pending == 0 => 0,
            Retention::Limits => {
                state.last_seq.saturating_sub(consumer.ack_floor.stream_seq).min(state.messages)
            }
            _ => state.messages,
        };
        let bytes = if messages == 0 {
            0
        } else {
            state.bytes.saturating_sub((state.messages - messages) * MESSAGE_BYTES_MIN)
        };
        Ok(Some(Self { unfinished: [messages, bytes], stream, consumer }))
    }

    /// Says why a dead letter has to stay.
    pub(super) fn check(&self, letter: &Letter) -> Result<(), &'static str> {
        let (config, subject) = (&self.stream.config, letter.origin("Subject"));
        let matches = |pattern: &String| subject::matches(subject.as_bytes(), pattern.as_bytes());
        let filters = self.consumer.config.as_ref().map(|own| own.filters()).unwrap_or_default();
        if subject.starts_with('$')
            || subject.contains(char::is_whitespace)
            || !subject::is_literal(subject.as_bytes())
        {
            return Err("the subject is reserved or invalid");
        } else if !config.subjects.iter().any(matches) || config.subject_transform.is_some() {
            return Err("the stream would not store it under its subject");
        } else if !filters.is_empty() && !filters.iter().any(matches) {
            return Err("the consumer's filter no longer matches");
        } else if config.allow_msg_counter
            || config.max_msgs_per_subject > 0 && !config.discard_new_per_subject
        {
            return Err("it could overwrite a newer value of its subject");
        } else if config.no_ack {
            return Err("the stream sends no acks");
        } else if str::from_utf8(&letter.message.hdrs).is_err() {
            return Err("its headers are not UTF-8");
        }
        Ok(())
    }

    /// Whether the stream can take these without removing an unfinished message.
    pub(super) fn has_room(&self, letters: &[&Letter]) -> bool {
        let (config, [messages, bytes]) = (&self.stream.config, self.unfinished);
        // The dead-letter headers take more than the id, the subject and the record that replace them.
        let added: usize = letters.iter().map(|own| own.message.hdrs.len() + own.message.data.len()).sum();
        let fits = |used: u64, limit: i64| limit <= 0 || used <= limit.unsigned_abs();
        config.discard == Discard::New
            || fits(messages + letters.len() as u64, config.max_msgs)
                && fits(bytes + added as u64, config.max_bytes)
    }
}
