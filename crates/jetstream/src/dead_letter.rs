//! A stored dead letter, and the requests that return its job.
//!
//! Any publisher can write such a message, so nothing in it is trusted until a consumer has recognised it.

use std::borrow::Cow;

use api::jetstream::REPLAY_ID_PREFIX;
use api::jetstream::dead_letters::{Filter, Summary};
use api::jetstream::stream::StoredMessage;
use codec::header::{self, Builder};
use serde::{Deserialize, Serialize};
use store::stream::Message;

use crate::clock::timestamp;
use crate::command::{STORED_SEQUENCE_MAX, is_storable_subject};
use crate::headers::MESSAGE_ID;

/// The start of the headers that describe a dead letter.
pub(crate) const PREFIX: &[u8] = b"Nats-Dead-Letter-";
/// The start of a job's header that would instruct the dead letter's stream under its own name.
pub(crate) const ORIGINAL_PREFIX: &[u8] = b"Nats-Dead-Letter-Original-";

/// A message with the headers of a dead letter.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DeadLetter(StoredMessage);

impl DeadLetter {
    /// `None` for any other message.
    pub fn of(message: StoredMessage) -> Option<Self> {
        Some(Self(message)).filter(|letter| !letter.field("Subject").is_empty())
    }

    /// The message as its stream stores it.
    pub fn stored(&self) -> &StoredMessage {
        &self.0
    }

    /// The bytes of its headers and payload.
    pub fn size(&self) -> usize {
        self.0.hdrs.len() + self.0.data.len()
    }

    /// The value of `Nats-Dead-Letter-<name>`; empty if it is missing.
    pub(crate) fn field(&self, name: &str) -> &[u8] {
        let mut fields = header::fields(&self.0.hdrs);
        fields.find(|(own, _)| own.strip_prefix(PREFIX) == Some(name.as_bytes())).map_or(b"", |own| own.1)
    }

    fn text(&self, name: &str) -> Cow<'_, str> {
        String::from_utf8_lossy(self.field(name))
    }

    /// Its summary, if it matches the filter's conditions on content and time.
    pub fn select(&self, filter: &Filter) -> Option<Summary> {
        let summary = Summary {
            seq: self.0.seq,
            time: self.0.time,
            subject: self.0.subject.clone(),
            stream: self.text("Stream").into(),
            consumer: self.text("Consumer").into(),
            original_subject: self.text("Subject").into(),
            key: self.text("Key").into(),
            reason: format!("{} {}", self.text("Reason"), self.text("Term-Reason")).trim_end().into(),
            size: self.0.data.len() as u64,
        };
        let holds = |wanted: &Option<String>, test: &dyn Fn(&str) -> bool| wanted.as_deref().is_none_or(test);
        let is_match = holds(&filter.stream, &|name| name == summary.stream)
            && holds(&filter.consumer, &|name| name == summary.consumer)
            && holds(&filter.key, &|key| key.as_bytes() == self.field("Key"))
            && holds(&filter.exact_reason, &|text| text == summary.reason)
            && holds(&filter.reason, &|text| summary.reason.contains(text))
            && holds(&filter.original_subject, &|own| {
                subject::matches(self.field("Subject"), own.as_bytes())
            })
            && holds(&filter.contains, &|text| memchr::memmem::find(&self.0.data, text.as_bytes()).is_some())
            && filter.since.is_none_or(|time| time <= summary.time)
            && filter.until.is_none_or(|time| summary.time < time);
        is_match.then_some(summary)
    }

    /// Identifies this letter of the stream `holder`.  Streams store the ids, so the form must not change.
    pub fn replay_id(&self, holder: &str) -> String {
        format!("{REPLAY_ID_PREFIX}{holder}:{}:{}", self.0.seq, self.0.time)
    }

    /// The message that the consumer gave up; `None` if the headers do not describe one.
    pub(crate) fn job(&self) -> Option<Message> {
        Some(Message {
            sequence: self
                .text("Sequence")
                .parse()
                .ok()
                .filter(|own| (1..=STORED_SEQUENCE_MAX).contains(own))?,
            timestamp: timestamp(self.text("Time-Stamp").parse().ok()?),
            subject: Some(self.field("Subject")).filter(|own| is_storable_subject(own))?.to_vec().into(),
            headers: job_headers(&self.0.hdrs).into(),
            payload: self.0.data.clone().into(),
        })
    }
}

/// The job's headers within those of its dead letter. They come first, so what a source appends is left out.
pub(crate) fn job_headers(letter: &[u8]) -> Vec<u8> {
    let (mut built, mut is_own) = (Builder::new(0), true);
    for (name, value) in header::fields(letter) {
        is_own &= name != MESSAGE_ID && !name.starts_with(PREFIX);
        let name = match name {
            _ if is_own => Some(name),
            b"Nats-Dead-Letter-Msg-Id" => Some(MESSAGE_ID),
            _ => name.strip_prefix(ORIGINAL_PREFIX),
        };
        if let Some(name) = name {
            built.line(name, value);
        }
    }
    built.finish()
}

/// Asks the jobs' stream to take back dead letters that name one consumer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Return {
    /// The stream that stores the letters.
    pub holder: String,
    /// The consumer's name.
    pub consumer: String,
    /// Where the jobs go.
    pub target: Target,
    /// The letters, in ascending order.
    pub letters: Vec<DeadLetter>,
}

/// Where returned jobs go.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Target {
    /// Only to their consumer.
    Consumer {
        /// The answer to a `Request::ReplayEpoch` from before the letters were read.
        epoch: u64,
    },
    /// Into the stream, as new messages.
    Stream {
        /// The first of the consecutive lanes in which the stream remembers their ids.
        first_lane: u64,
    },
}

/// Why a dead letter was not taken back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// A person has to decide about it.
    Keep(String),
    /// The obstacle ends by itself while workers run.
    Wait(String),
}

/// The headers of a letter without its conditions, which are only for the stream that can confirm it. `None` for any
/// other message.
pub fn without_conditions(block: &[u8]) -> Option<Vec<u8>> {
    header::find(block, crate::durability::HEADER)?;
    header::without(block, |name| {
        name == crate::durability::HEADER || name == crate::headers::EXPECTED_STREAM
    })
}
