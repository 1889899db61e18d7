//! The client's side of the API, without a transport: each request's subject, body, response and "absent" errors.
//!
//! Configurations are sent as the caller gives them, and [`Request::read_as`] selects another response type, so a tool
//! can keep the fields that this release does not know.

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::json;

use super::account::AccountStats;
use super::consumer::{ConsumerAction, ConsumerInfo};
use super::staging::{Import, Imported};
use super::stream::StreamInfo;
use super::{request, response};
use crate::error::jetstream::ErrorCode;
use crate::{ApiError, Time};

const NO_STREAM: &[ErrorCode] = &[ErrorCode::STREAM_NOT_FOUND];
const NO_CONSUMER: &[ErrorCode] = &[ErrorCode::CONSUMER_NOT_FOUND, ErrorCode::STREAM_NOT_FOUND];

/// A request whose successful response is a `T`.
#[derive(Debug)]
pub struct Request<T> {
    /// The subject after the API's prefix, such as `STREAM.INFO.orders`.
    pub path: String,
    /// A header block, or empty.
    pub headers: &'static str,
    /// JSON, or empty.
    pub body: String,
    /// The errors which mean that the object of the request does not exist.
    pub absent: &'static [ErrorCode],
    response: PhantomData<fn() -> T>,
}

impl<T> Request<T> {
    fn new(path: String) -> Self {
        Self { path, headers: "", body: String::new(), absent: &[], response: PhantomData }
    }

    fn with_body(self, body: &impl Serialize) -> Self {
        let Ok(body) = serde_json::to_string(body) else { unreachable!("plain data has a JSON form") };
        Self { body, ..self }
    }

    fn absent_if(self, absent: &'static [ErrorCode]) -> Self {
        Self { absent, ..self }
    }

    /// Asks for the health of the streams or consumers in the response. nats-server ignores that.
    pub fn with_health(self) -> Self {
        Self { headers: super::health::HEADER_BLOCK, ..self }
    }

    /// The same request, whose response is read as another type.
    pub fn read_as<U>(self) -> Request<U> {
        let Self { path, headers, body, absent, .. } = self;
        Request { path, headers, body, absent, response: PhantomData }
    }

    /// Whether the error is one of [`Self::absent`].
    pub fn is_absent(&self, error: &ApiError) -> bool {
        self.absent.iter().any(|code| code.is(error))
    }
}

/// The account's usage, limits and API level.
pub fn account_info() -> Request<AccountStats> {
    Request::new("INFO".to_owned())
}

/// A page of the account's stream names.
pub fn stream_names(offset: i64) -> Request<response::StreamNames> {
    Request::new("STREAM.NAMES".to_owned())
        .with_body(&request::StreamNames { offset, subject: String::new() })
}

/// The first page of the names of the streams whose subjects overlap with `subject`.
pub fn stream_names_of(subject: &str) -> Request<response::StreamNames> {
    Request::new("STREAM.NAMES".to_owned())
        .with_body(&request::StreamNames { offset: 0, subject: subject.to_owned() })
}

/// A page of the account's streams.
pub fn stream_list(offset: i64) -> Request<response::StreamList> {
    Request::new("STREAM.LIST".to_owned()).with_body(&request::StreamList { offset, subject: String::new() })
}

/// A stream's configuration and state.
pub fn stream_info(stream: &str) -> Request<StreamInfo> {
    Request::new(format!("STREAM.INFO.{stream}")).absent_if(NO_STREAM)
}

/// The same, with subjects or deleted sequences.
pub fn stream_details(stream: &str, details: &request::StreamInfoDetails) -> Request<StreamInfo> {
    stream_info(stream).with_body(details)
}

/// Creates a stream.
pub fn create_stream(stream: &str, config: &impl Serialize) -> Request<StreamInfo> {
    Request::new(format!("STREAM.CREATE.{stream}")).with_body(config)
}

/// Replaces a stream's configuration.
pub fn update_stream(stream: &str, config: &impl Serialize) -> Request<StreamInfo> {
    Request::new(format!("STREAM.UPDATE.{stream}")).with_body(config).absent_if(NO_STREAM)
}

/// Deletes a stream.
pub fn delete_stream(stream: &str) -> Request<IgnoredAny> {
    Request::new(format!("STREAM.DELETE.{stream}")).absent_if(NO_STREAM)
}

/// Removes many messages.
pub fn purge(stream: &str, purge: &request::Purge) -> Request<response::StreamPurge> {
    Request::new(format!("STREAM.PURGE.{stream}")).with_body(purge).absent_if(NO_STREAM)
}

/// Reads one message. A missing stream is an error.
pub fn get_message(stream: &str, query: &request::MsgGet) -> Request<response::MsgGet> {
    Request::new(format!("STREAM.MSG.GET.{stream}"))
        .with_body(query)
        .absent_if(&[ErrorCode::NO_MESSAGE_FOUND])
}

/// Removes one message, without erasing it.
pub fn delete_message(stream: &str, sequence: u64) -> Request<IgnoredAny> {
    let body = request::MsgDelete { seq: sequence, no_erase: true };
    Request::new(format!("STREAM.MSG.DELETE.{stream}")).with_body(&body)
}

/// Starts a backup.
pub fn snapshot(stream: &str, snapshot: &request::Snapshot) -> Request<IgnoredAny> {
    Request::new(format!("STREAM.SNAPSHOT.{stream}")).with_body(snapshot).absent_if(NO_STREAM)
}

/// Changes a staged stream.
pub fn import(stream: &str, import: &Import) -> Request<Imported> {
    Request::new(format!("STREAM.IMPORT.{stream}")).with_body(import)
}

/// A page of a stream's consumers.
pub fn consumer_list(stream: &str, offset: i64) -> Request<response::ConsumerList> {
    Request::new(format!("CONSUMER.LIST.{stream}"))
        .with_body(&request::Consumers { offset })
        .absent_if(NO_STREAM)
}

/// A consumer's configuration and state.
pub fn consumer_info(stream: &str, consumer: &str) -> Request<ConsumerInfo> {
    Request::new(format!("CONSUMER.INFO.{stream}.{consumer}")).absent_if(NO_CONSUMER)
}

/// Creates or updates a consumer, as far as `action` allows.
pub fn put_consumer(
    stream: &str,
    consumer: &str,
    config: &impl Serialize,
    action: ConsumerAction,
) -> Request<ConsumerInfo> {
    let body = json!({"stream_name": stream, "config": config, "action": action});
    Request::new(format!("CONSUMER.CREATE.{stream}.{consumer}")).with_body(&body)
}

/// Creates or updates a durable consumer, on the older subject that nats-server's MQTT sessions use.
pub fn put_durable(stream: &str, consumer: &str, config: &impl Serialize) -> Request<ConsumerInfo> {
    let body = json!({"stream_name": stream, "config": config});
    Request::new(format!("CONSUMER.DURABLE.CREATE.{stream}.{consumer}")).with_body(&body)
}

/// Pauses delivery. The zero time resumes it.
pub fn pause_consumer(stream: &str, consumer: &str, until: Time) -> Request<IgnoredAny> {
    let body = request::Pause { pause_until: until };
    Request::new(format!("CONSUMER.PAUSE.{stream}.{consumer}")).with_body(&body).absent_if(NO_CONSUMER)
}

/// Deletes a consumer.
pub fn delete_consumer(stream: &str, consumer: &str) -> Request<IgnoredAny> {
    Request::new(format!("CONSUMER.DELETE.{stream}.{consumer}")).absent_if(NO_CONSUMER)
}

/// Asks a pull consumer for messages. They arrive in place of a response.
pub fn pull(stream: &str, consumer: &str, batch: usize, expires: std::time::Duration) -> Request<()> {
    let body = format!(r#"{{"batch":{batch},"expires":{}}}"#, expires.as_nanos());
    Request { body, ..Request::new(format!("CONSUMER.MSG.NEXT.{stream}.{consumer}")) }
}

/// The position in a list that is read page by page.
#[derive(Debug, Default)]
pub struct Pager {
    offset: i64,
    is_done: bool,
}

impl Pager {
    /// The offset of the next page; `None` after the last.
    pub fn offset(&self) -> Option<i64> {
        (!self.is_done).then_some(self.offset)
    }

    /// Moves past a page with this many entries. An empty page ends a list that has shrunk meanwhile.
    pub fn advance(&mut self, entries: usize, total: i64) {
        self.offset = self.offset.saturating_add_unsigned(entries as u64);
        self.is_done = entries == 0 || self.offset >= total;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_ends_at_its_total_or_with_an_empty_page() {
        let offsets = |pages: &[(usize, i64)]| {
            let mut pager = Pager::default();
            let advance = |&(entries, total)| {
                pager.advance(entries, total);
                pager.offset()
            };
            Vec::from_iter(pages.iter().map(advance))
        };
        assert_eq!(offsets(&[(2, 5), (2, 5), (1, 5)]), [Some(2), Some(4), None]);
        assert_eq!(offsets(&[(2, 5), (0, 5)]), [Some(2), None]);
    }

    #[test]
    fn a_missing_stream_has_no_consumer_but_is_no_missing_message() {
        let error = ErrorCode::STREAM_NOT_FOUND.into();
        assert!(consumer_info("s", "c").is_absent(&error));
        assert!(!get_message("s", &request::MsgGet::default()).is_absent(&error));
    }

    #[test]
    fn a_configuration_keeps_its_unknown_fields() {
        let request = put_consumer("s", "c", &json!({"later": 1}), ConsumerAction::Update);
        let body: serde_json::Value = serde_json::from_str(&request.body).unwrap();
        assert_eq!(request.path, "CONSUMER.CREATE.s.c");
        assert_eq!(body, json!({"stream_name": "s", "config": {"later": 1}, "action": "update"}));
    }
}
