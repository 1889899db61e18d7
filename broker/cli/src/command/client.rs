//! JetStream API requests of a command. Only this module and `endpoint` use `async-nats`.

use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::client::{self, Request};
use api::jetstream::request::Snapshot;
use async_nats::{Client, ConnectErrorKind, Event, HeaderMap, RequestErrorKind, ServerAddr, ServerError};
use bytes::Bytes;
use futures::StreamExt as _;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::broadcast;

use super::endpoint::{Endpoint, connect_options};
use super::terminal::print;
use crate::loader::Loader;

/// Each further attempt waits twice as long, so that large answers get through a slow link.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Attempts and the pause between them cover an election or a reconnect.
const ATTEMPTS: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The part of a backup that a server sends without acknowledgements.
const BACKUP_START_BYTES: usize = 8 << 20;
/// Permission errors that a waiting request may be behind with.
const VIOLATIONS_MAX: usize = 1024;

pub(crate) struct ApiClient {
    client: Client,
    prefix: String,
    /// The server's permission errors. It sends them in place of an answer.
    violations: broadcast::Sender<String>,
}

pub(crate) enum RequestError {
    /// A server answered with an error.
    Api(ApiError),
    /// The user lacks a permission. It holds the server's text.
    Denied(String),
    /// There was no usable answer.
    Failed(String),
}

#[derive(Deserialize)]
struct Envelope {
    error: Option<ApiError>,
}

impl From<RequestError> for String {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Api(error) => error.description,
            RequestError::Denied(text) | RequestError::Failed(text) => text,
        }
    }
}

impl ApiClient {
    /// Connects as `name`. Connection events are printed after `label`.
    pub(crate) async fn open(
        loader: &dyn Loader,
        endpoint: &Endpoint,
        name: &str,
        label: &'static str,
    ) -> Result<Self, String> {
        let urls = endpoint.urls.iter().flat_map(|urls| urls.split(','));
        let addresses: Result<Vec<ServerAddr>, _> = urls.map(|url| url.trim().parse()).collect();
        let addresses = addresses.map_err(|error| format!("invalid server URL: {error}"))?;
        if addresses.iter().any(ServerAddr::is_websocket) {
            return Err("WebSocket URLs are not supported; use nats:// or tls://".to_owned());
        }
        let options = connect_options(loader, endpoint, &addresses)?.name(name);
        let violations = broadcast::Sender::new(VIOLATIONS_MAX);
        let reported = violations.clone();
        let options = options.event_callback(move |event| {
            match &event {
                Event::ServerError(ServerError::Other(text)) if text.starts_with("Permissions Violation") => {
                    // The request may have ended already.
                    let _ = reported.send(text.clone());
                }
                Event::ServerError(_) | Event::Disconnected => print(&format!("{label}: {event}")),
                _ => {}
            }
            async {}
        });
        let client = Box::pin(options.connect(addresses)).await;
        let client = client.map_err(|error| match error.kind() {
            kind @ ConnectErrorKind::AuthorizationViolation => {
                format!("cannot connect: {kind}; check the user and password, or the credentials file")
            }
            _ => format!("cannot connect: {error}"),
        })?;
        let prefix = endpoint.domain.as_ref().map_or_else(|| "$JS".to_owned(), |name| format!("$JS.{name}"));
        Ok(Self { client, prefix, violations })
    }

    pub(crate) fn is_myelin(&self) -> bool {
        self.client.server_info().go.starts_with("myelin")
    }

    /// The name of the connected server's cluster.
    pub(crate) fn cluster(&self) -> Option<String> {
        self.client.server_info().cluster
    }

    pub(crate) fn payload_max(&self) -> usize {
        self.client.max_payload()
    }

    /// Whether requests go to a JetStream domain, whose servers may differ from the connected one.
    pub(crate) fn has_domain(&self) -> bool {
        self.prefix != "$JS"
    }

    /// Whether the connected server has at least this version.
    pub(crate) fn has_version(&self, major: i64, minor: i64) -> bool {
        self.client.is_server_compatible(major, minor, 0)
    }

    /// Passes the first chunks of a stream's backup to `wants_more`, and cancels the rest.
    pub(crate) async fn read_backup_start(
        &self,
        stream: &str,
        mut wants_more: impl FnMut(&[u8]) -> bool,
    ) -> Result<(), RequestError> {
        let inbox = self.client.new_inbox();
        let body = Snapshot {
            deliver_subject: inbox.clone(),
            window_size: BACKUP_START_BYTES as i64,
            ..Snapshot::default()
        };
        let mut chunks =
            self.client.subscribe(inbox).await.map_err(|error| RequestError::Failed(error.to_string()))?;
        self.request(&client::snapshot(stream, &body)).await?;
        let mut bytes = 0;
        while let Ok(Some(chunk)) = tokio::time::timeout(REQUEST_TIMEOUT, chunks.next()).await
            && !chunk.payload.is_empty()
        {
            bytes += chunk.payload.len();
            if !wants_more(&chunk.payload) || bytes >= BACKUP_START_BYTES {
                return Ok(());
            }
        }
        Err(RequestError::Failed(format!("the backup ended after {bytes} bytes")))
    }

    /// Sends a request, which must be safe to repeat.
    pub(crate) async fn request<T: DeserializeOwned>(&self, request: &Request<T>) -> Result<T, RequestError> {
        let header = request.headers.lines().find_map(|line| line.split_once(": "));
        self.request_with(&request.path, header, request.body.clone().into()).await
    }

    /// Sends `$JS.API.<path>` with a header, in the same way.
    pub(crate) async fn request_with<T: DeserializeOwned>(
        &self,
        path: &str,
        header: Option<(&str, &str)>,
        body: Bytes,
    ) -> Result<T, RequestError> {
        let mut headers = HeaderMap::new();
        header.into_iter().for_each(|(name, value)| headers.insert(name, value));
        let failed = |reason: &dyn std::fmt::Display| RequestError::Failed(reason.to_string());
        let (subject, mut attempts) = (format!("{}.API.{path}", self.prefix), 0);
        loop {
            attempts += 1;
            let denial = await_denial(self.violations.subscribe(), &subject);
            let request = self.client.request_with_headers(subject.clone(), headers.clone(), body.clone());
            let result = tokio::select! {
                result = tokio::time::timeout(REQUEST_TIMEOUT * (1 << (attempts - 1)), request) => result,
                text = denial => return Err(RequestError::Denied(text)),
            };
            let error = match result {
                Err(_) => failed(&"no answer in time; check the servers and the user's permissions"),
                Ok(Err(error)) if error.kind() == RequestErrorKind::NoResponders => failed(&format_args!(
                    "no responders on {subject}; check the domain and the user's account"
                )),
                Ok(Err(error)) => failed(&error),
                Ok(Ok(answer)) => {
                    let envelope: Envelope =
                        serde_json::from_slice(&answer.payload).map_err(|e| failed(&e))?;
                    let Some(error) = envelope.error else {
                        return serde_json::from_slice(&answer.payload).map_err(|error| failed(&error));
                    };
                    RequestError::Api(error)
                }
            };
            let is_transient =
                !matches!(&error, RequestError::Api(error) if !ErrorCode::CLUSTER_NOT_AVAIL.is(error));
            if !is_transient || attempts == ATTEMPTS {
                return Err(error);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// Waits for the server to deny a request to this subject, or the subscription for its answer.
async fn await_denial(mut violations: broadcast::Receiver<String>, subject: &str) -> String {
    // A server removes the prefix of its own domain.
    let path = &subject[subject.find(".API.").unwrap_or(0)..];
    loop {
        match violations.recv().await {
            Ok(text) if text.contains("for Subscription") || text.contains(&format!("{path}\"")) => {
                return text;
            }
            Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => {}
            Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
        }
    }
}
