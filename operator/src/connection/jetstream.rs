//! Requests of the JetStream API.

use std::time::Duration;

use api::ApiError;
use api::Time;
use api::error::jetstream::ErrorCode;
use api::jetstream::account::AccountStats;
use api::jetstream::client::{self, Pager, Request};
use api::jetstream::consumer::{ConsumerAction, ConsumerInfo};
use api::jetstream::response;
use api::jetstream::stream::{StreamConfig, StreamInfo};
use crd::conditions::Reason;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::problem::Problem;
use crate::metrics::Metrics;
use crate::nats::client::Error;
use crate::nats::document;
use crate::nats::session::Session;

/// The most pages of a listing, which is 65,536 entries.
const PAGES_MAX: usize = 256;

/// The API of one account or domain.
#[derive(Clone, Copy)]
pub struct Js<'a> {
    /// The connection.
    pub session: &'a Session,
    /// The API's subject prefix.
    pub prefix: &'a str,
    /// The request timeout.
    pub timeout: Duration,
    /// The operator's metrics.
    pub metrics: &'a Metrics,
}

/// The error field that every API response may have.
#[derive(serde::Deserialize)]
struct Envelope {
    #[serde(default)]
    error: Option<ApiError>,
}

fn invalid_reply() -> Problem {
    Problem::transient(Reason::NatsError, "the reply is not a valid JetStream API response")
}

/// Names end up in subjects; every name was checked when its spec was read.
fn token(name: &str) -> &str {
    assert!(api::jetstream::name::is_valid(name), "invalid stream or consumer name");
    name
}

/// The part of an info that keeps the fields which this version does not know.
#[derive(serde::Deserialize)]
struct RawInfo {
    config: Map<String, Value>,
}

impl Js<'_> {
    /// Sends a request, and returns the server's answer. `op` is its label in the metrics.
    async fn send<T: DeserializeOwned>(
        &self,
        op: &'static str,
        request: &Request<T>,
    ) -> Result<Result<T, ApiError>, Problem> {
        let timer = self.metrics.request_seconds.with_label_values(&[op]).start_timer();
        let (subject, body) = (format!("{}.{}", self.prefix, request.path), request.body.as_bytes());
        let answer = match op.ends_with("_info") || op.ends_with("_list") {
            true => Box::pin(self.session.read(&subject, request.headers, body, self.timeout)).await,
            false => self.session.request(&subject, body, self.timeout).await,
        };
        timer.observe_duration();
        let bytes = answer.map_err(|error: Error| {
            self.metrics.request_errors.with_label_values(&[op]).inc();
            Problem::from(error)
        })?;
        let envelope: Envelope = document::parse(&bytes).map_err(|_| invalid_reply())?;
        match envelope.error {
            Some(error) => Ok(Err(error)),
            None => serde_json::from_slice(&bytes).map(Ok).map_err(|_| invalid_reply()),
        }
    }

    async fn call<T: DeserializeOwned>(&self, op: &'static str, request: Request<T>) -> Result<T, Problem> {
        self.send(op, &request).await?.map_err(refusal)
    }

    /// `None` if the object of the request does not exist.
    async fn find<T: DeserializeOwned>(
        &self,
        op: &'static str,
        request: Request<T>,
    ) -> Result<Option<T>, Problem> {
        match self.send(op, &request).await? {
            Err(error) if request.is_absent(&error) => Ok(None),
            answer => answer.map(Some).map_err(refusal),
        }
    }

    /// The account's usage, limits and API level.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn account(&self) -> Result<AccountStats, Problem> {
        self.call("account_info", client::account_info()).await
    }

    /// The stream's info; `None` if it does not exist.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn stream(&self, name: &str) -> Result<Option<StreamInfo>, Problem> {
        self.stream_info(name, client::stream_info(token(name))).await
    }

    /// The same with its health, for which the server checks all of its consumers.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn stream_with_health(&self, name: &str) -> Result<Option<StreamInfo>, Problem> {
        self.stream_info(name, client::stream_info(token(name)).with_health()).await
    }

    async fn stream_info(
        &self,
        name: &str,
        request: Request<StreamInfo>,
    ) -> Result<Option<StreamInfo>, Problem> {
        match self.find("stream_info", request).await? {
            // A hostile server may answer with another stream.
            Some(info) if info.config.name != name => Err(invalid_reply()),
            found => Ok(found),
        }
    }

    /// The first page of the names of the streams whose subjects overlap with this one.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn streams_of_subject(&self, subject: &str) -> Result<Vec<String>, Problem> {
        Ok(self.call("stream_list", client::stream_names_of(subject)).await?.streams)
    }

    /// The stream's raw configuration, including fields that this version does not know.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn stream_fields(&self, name: &str) -> Result<Map<String, Value>, Problem> {
        Ok(self.call::<RawInfo>("stream_info", client::stream_info(token(name)).read_as()).await?.config)
    }

    /// The consumer's info; `None` if it or its stream does not exist.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn consumer(&self, stream: &str, name: &str) -> Result<Option<ConsumerInfo>, Problem> {
        match self
            .find("consumer_info", client::consumer_info(token(stream), token(name)).with_health())
            .await?
        {
            Some(info) if info.name != name || info.config.is_none() => Err(invalid_reply()),
            found => Ok(found),
        }
    }

    /// The consumer's raw configuration.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn consumer_fields(&self, stream: &str, name: &str) -> Result<Map<String, Value>, Problem> {
        let request = client::consumer_info(token(stream), token(name));
        Ok(self.call::<RawInfo>("consumer_info", request.read_as()).await?.config)
    }

    /// Creates a stream.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn create_stream(&self, name: &str, config: &impl Serialize) -> Result<StreamInfo, Problem> {
        self.call("stream_put", client::create_stream(token(name), config)).await
    }

    /// Creates a stream with as many replicas as the servers can ever place, from `most` down to those of `config`.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn create_replicated(&self, config: &StreamConfig, most: i64) -> Result<StreamInfo, Problem> {
        for num_replicas in (config.num_replicas + 1..=most).rev() {
            let larger = StreamConfig { num_replicas, ..config.clone() };
            match self.send("stream_put", &client::create_stream(token(&config.name), &larger)).await? {
                Err(error) if lacks_servers(&error) => {}
                answer => return answer.map_err(refusal),
            }
        }
        self.create_stream(&config.name, config).await
    }

    /// Replaces a stream's configuration.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn update_stream(&self, name: &str, config: &impl Serialize) -> Result<StreamInfo, Problem> {
        self.call("stream_put", client::update_stream(token(name), config)).await
    }

    /// Creates or updates a consumer.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn put_consumer(
        &self,
        stream: &str,
        name: &str,
        config: Map<String, Value>,
        action: ConsumerAction,
    ) -> Result<ConsumerInfo, Problem> {
        self.call("consumer_put", client::put_consumer(token(stream), token(name), &config, action)).await
    }

    /// Pauses delivery. The zero time resumes it.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn pause(&self, stream: &str, name: &str, until: Time) -> Result<(), Problem> {
        self.call("consumer_pause", client::pause_consumer(token(stream), token(name), until)).await.map(drop)
    }

    /// Deletes a stream, if it exists.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn delete_stream(&self, name: &str) -> Result<(), Problem> {
        self.find("stream_delete", client::delete_stream(token(name))).await.map(drop)
    }

    /// Deletes a consumer, if it exists.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn delete_consumer(&self, stream: &str, name: &str) -> Result<(), Problem> {
        self.find("consumer_delete", client::delete_consumer(token(stream), token(name))).await.map(drop)
    }

    /// Streams of the account that `wanted` names, page by page.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn streams(&self, wanted: impl Fn(&str) -> bool) -> Result<Vec<StreamInfo>, Problem> {
        let (mut all, mut pager) = (Vec::new(), Pager::default());
        for _ in 0..PAGES_MAX {
            let Some(offset) = pager.offset() else { break };
            let page = self.call("stream_list", client::stream_list(offset).with_health()).await?;
            pager.advance(page.streams.len(), page.page.total);
            all.extend(page.streams.into_iter().filter(|info| wanted(&info.config.name)));
        }
        Ok(all)
    }

    /// Consumers of a stream that `wanted` names, page by page.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn consumers(
        &self,
        stream: &str,
        wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<ConsumerInfo>, Problem> {
        let (mut all, mut pager) = (Vec::new(), Pager::default());
        for _ in 0..PAGES_MAX {
            let Some(offset) = pager.offset() else { break };
            let Some(page) = self.consumers_from(stream, offset).await? else { break };
            pager.advance(page.consumers.len(), page.page.total);
            all.extend(page.consumers.into_iter().filter(|info| wanted(&info.name) && info.config.is_some()));
        }
        Ok(all)
    }

    /// One page of the consumers of a stream, from the one at `offset` on; `None` when there is no such stream.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn consumers_from(
        &self,
        stream: &str,
        offset: i64,
    ) -> Result<Option<response::ConsumerList>, Problem> {
        self.find("consumer_list", client::consumer_list(token(stream), offset).with_health()).await
    }
}

/// Converts an API error into a [`Problem`], with a reason for a missing consumer.
fn refusal(error: ApiError) -> Problem {
    if ErrorCode::CONSUMER_NOT_FOUND.is(&error) {
        return Problem::transient(Reason::ConsumerNotFound, "the server has no such consumer");
    }
    error.into()
}

/// Whether the number of replicas is refused by design. A server that is offline or full must not cost a replica.
fn lacks_servers(error: &ApiError) -> bool {
    let is_temporary =
        ["offline", "insufficient", "miscellaneous"].iter().any(|it| error.description.contains(it));
    ErrorCode::STREAM_REPLICAS_NOT_SUPPORTED.is(error)
        || ErrorCode::NO_LIMITS.is(error)
        || ErrorCode::CLUSTER_NO_PEERS.is(error) && !is_temporary
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_lack_of_servers_costs_a_replica() {
        let lacks =
            |cause| lacks_servers(&ErrorCode::CLUSTER_NO_PEERS.because(format!("no suitable peers{cause}")));
        assert!(lacks("") && lacks(", tags not matched ['a']") && lacks(", server tag not unique"));
        assert!(!lacks(", peer offline, tags not matched ['a']") && !lacks(", insufficient storage"));
        assert!(!lacks_servers(&ErrorCode::STORAGE_RESOURCES_EXCEEDED.into()));
    }
}
