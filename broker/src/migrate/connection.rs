//! JetStream API requests to one side of a migration. Only this module uses `async-nats`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::account::AccountStats;
use api::jetstream::response::{MsgGet, StreamNames};
use api::jetstream::staging::{Import, Imported};
use api::jetstream::stream::{StoredMessage, StreamState};
use async_nats::{Client, ConnectOptions, Event, ServerAddr, ServerError};
use bytes::Bytes;
use config::options::{Certificate, Tls};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, broadcast};

use super::error::{Error, print, unless};
use super::options::Endpoint;
use super::snapshot::Snapshot;
use crate::base::text_file;
use crate::transport::tls;

/// Each further attempt waits twice as long, so that large answers get through a slow link.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Attempts and the pause between them cover an election or a reconnect.
const ATTEMPTS: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Expected bytes of the messages that are being read. It stays well below a server's `max_pending`.
const READ_BYTES_MAX: u32 = 16 << 20;
/// What a read counts at least, which limits the requests in a server's API queue to 128.
const READ_BYTES_MIN: u32 = 128 << 10;
/// Room for the fields around the text of a part.
const PART_FIELDS_BYTES: usize = 128;
/// Permission errors that a waiting request may be behind with.
const VIOLATIONS_MAX: usize = 1024;

pub(super) struct Connection {
    client: Client,
    /// `source` or `target`.
    side: &'static str,
    prefix: String,
    reads: Semaphore,
    /// The server's permission errors. It sends them in place of an answer.
    violations: broadcast::Sender<String>,
}

#[derive(Deserialize)]
struct Envelope {
    error: Option<ApiError>,
}

impl Connection {
    pub(super) async fn open(endpoint: &Endpoint, side: &'static str) -> Result<Self, Error> {
        let failed = |reason: String| Error::Failed(format!("{side} (--{}): {reason}", endpoint.flag));
        let urls = endpoint.urls.iter().flat_map(|urls| urls.split(','));
        let addresses: Result<Vec<ServerAddr>, _> = urls.map(|url| url.trim().parse()).collect();
        let addresses = addresses.map_err(|error| failed(error.to_string()))?;
        if addresses.iter().any(ServerAddr::is_websocket) {
            return Err(failed("WebSocket URLs are not supported; use nats:// or tls://".to_owned()));
        }
        let options = connect_options(endpoint, &addresses).map_err(failed)?;
        let violations = broadcast::Sender::new(VIOLATIONS_MAX);
        let reported = violations.clone();
        let options = options.event_callback(move |event| {
            match &event {
                Event::ServerError(ServerError::Other(text)) if text.starts_with("Permissions Violation") => {
                    // The request may have ended already.
                    let _ = reported.send(text.clone());
                }
                Event::ServerError(_) | Event::Disconnected => print(&format!("{side}: {event}")),
                _ => {}
            }
            async {}
        });
        let client = Box::pin(options.connect(addresses)).await;
        let client = client.map_err(|error| failed(format!("cannot connect: {error}")))?;
        let prefix = endpoint.domain.as_ref().map_or_else(|| "$JS".to_owned(), |name| format!("$JS.{name}"));
        Ok(Self { client, side, prefix, reads: Semaphore::new(READ_BYTES_MAX as usize), violations })
    }

    pub(super) fn is_myelin(&self) -> bool {
        self.client.server_info().go.starts_with("myelin")
    }

    /// The name of the connected server's cluster.
    pub(super) fn cluster(&self) -> Option<String> {
        self.client.server_info().cluster
    }

    pub(super) fn payload_max(&self) -> usize {
        self.client.max_payload()
    }

    /// Every request of the migration is safe to repeat.
    async fn send<T: DeserializeOwned>(&self, path: &str, body: Bytes) -> Result<T, Error> {
        let side = self.side;
        let failed = |reason: &dyn std::fmt::Display| Error::Failed(format!("{side}: {path}: {reason}"));
        let (subject, mut attempts) = (format!("{}.API.{path}", self.prefix), 0);
        loop {
            attempts += 1;
            let denial = await_denial(self.violations.subscribe(), &subject);
            let request = self.client.request(subject.clone(), body.clone());
            let result = tokio::select! {
                result = tokio::time::timeout(REQUEST_TIMEOUT * (1 << (attempts - 1)), request) => result,
                text = denial => return Err(Error::Permanent(format!("{side}: {text}; grant that to its user"))),
            };
            let error = match result {
                Err(_) => failed(&"no answer in time; check the servers and the user's permissions"),
                Ok(Err(error)) => failed(&error),
                Ok(Ok(answer)) => {
                    let envelope: Envelope =
                        serde_json::from_slice(&answer.payload).map_err(|e| failed(&e))?;
                    let Some(error) = envelope.error else {
                        return serde_json::from_slice(&answer.payload).map_err(|error| failed(&error));
                    };
                    Error::Api { side, request: path.to_owned(), error }
                }
            };
            let is_transient = matches!(error, Error::Failed(_)) || error.is(ErrorCode::CLUSTER_NOT_AVAIL);
            if !is_transient || attempts == ATTEMPTS {
                return Err(error);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    pub(super) async fn request<T: DeserializeOwned>(&self, path: &str, body: &Value) -> Result<T, Error> {
        self.send(path, if body.is_null() { Bytes::new() } else { body.to_string().into() }).await
    }

    /// Sends a request of whose answer only the success matters.
    pub(super) async fn command(&self, path: &str, body: &Value) -> Result<(), Error> {
        self.request::<Envelope>(path, body).await.map(drop)
    }

    pub(super) async fn account(&self) -> Result<AccountStats, Error> {
        self.request("INFO", &Value::Null).await
    }

    pub(super) async fn stream_names(&self) -> Result<BTreeSet<String>, Error> {
        let (mut names, mut offset) = (BTreeSet::new(), 0);
        loop {
            let page: StreamNames = self.request("STREAM.NAMES", &json!({"offset": offset})).await?;
            offset += page.streams.len() as i64;
            let is_last = page.streams.is_empty() || offset >= page.page.total;
            names.extend(page.streams);
            if is_last {
                return Ok(names);
            }
        }
    }

    /// A stream's info as the server wrote it, or `None` if there is no such stream.
    pub(super) async fn stream_info(&self, name: &str, body: &Value) -> Result<Option<Value>, Error> {
        let info = self.request::<Value>(&format!("STREAM.INFO.{name}"), body).await;
        let info = unless(ErrorCode::STREAM_NOT_FOUND, info)?;
        // Without a leader, a replica of nats-server answers with its own state, which may be old.
        let is_leaderless = |cluster: &Value| cluster["replicas"].is_array() && cluster["leader"].is_null();
        if info.as_ref().is_some_and(|info| is_leaderless(&info["cluster"])) {
            return Err(Error::Failed(format!("{}: the stream has no leader", self.side)));
        }
        Ok(info)
    }

    /// A stream with its consumers.
    pub(super) async fn snapshot(&self, name: &str) -> Result<Option<Snapshot>, Error> {
        let Some(info) = self.stream_info(name, &Value::Null).await? else { return Ok(None) };
        let (mut consumers, mut offset) = (BTreeMap::new(), 0);
        loop {
            let page: Value =
                self.request(&format!("CONSUMER.LIST.{name}"), &json!({"offset": offset})).await?;
            let has_entries = |list: &&Value| !list.is_null() && **list != json!([]) && **list != json!({});
            // nats-server lists the consumers that need a newer version of it as offline.
            if let Some(reasons) = Some(&page["offline"]).filter(has_entries) {
                return Err(Error::Permanent(format!("{}: consumers are offline: {reasons}", self.side)));
            }
            if let Some(names) = Some(&page["missing"]).filter(has_entries) {
                return Err(Error::Failed(format!("{}: consumers {names} do not answer", self.side)));
            }
            let listed = page["consumers"].as_array().map_or(&[][..], Vec::as_slice);
            consumers.extend(listed.iter().map(|info| (info["name"].to_string(), info.clone())));
            offset += listed.len() as u64;
            if listed.is_empty() || Some(offset) >= page["total"].as_u64() {
                break;
            }
        }
        let snapshot = Snapshot::parse(info, consumers.into_values());
        snapshot
            .map(Some)
            .map_err(|error| Error::Permanent(format!("{}: unreadable info: {error}", self.side)))
    }

    /// The first message at or after a sequence. `size` is what such a message is expected to have.
    pub(super) async fn next_message(
        &self,
        stream: &str,
        sequence: u64,
        size: u64,
    ) -> Result<Option<StoredMessage>, Error> {
        let weight = size.saturating_mul(2).clamp(READ_BYTES_MIN.into(), READ_BYTES_MAX.into());
        let _permit = self.reads.acquire_many(weight as u32).await;
        let body = json!({"seq": sequence, "next_by_subj": ">"});
        let answer = self.request::<MsgGet>(&format!("STREAM.MSG.GET.{stream}"), &body).await;
        match unless(ErrorCode::NO_MESSAGE_FOUND, answer)? {
            None => Ok(None),
            Some(MsgGet { message: Some(message) }) if message.seq >= sequence => Ok(Some(message)),
            Some(_) => Err(Error::Failed(format!("{}: invalid answer for sequence {sequence}", self.side))),
        }
    }

    /// Changes a staged stream, and returns its new state.
    pub(super) async fn import(&self, stream: &str, import: &Import) -> Result<StreamState, Error> {
        let (path, text) = (format!("STREAM.IMPORT.{stream}"), encode(import));
        if text.len() <= self.payload_max() {
            return Ok(self.send::<Imported>(&path, text.into()).await?.state);
        }
        // Escaping JSON text again at most doubles it.
        let step = (self.payload_max().saturating_sub(PART_FIELDS_BYTES) / 2).max(4);
        let (id, total, mut offset) = (rand::random(), text.len(), 0);
        loop {
            let end = text.floor_char_boundary(offset + step);
            let part = Import::Part { id, offset, total, text: text[offset..end].to_owned() };
            let answer: Imported = self.send(&path, encode(&part).into()).await?;
            if end == total {
                return Ok(answer.state);
            }
            offset = end;
        }
    }
}

/// Waits for the server to deny a request to this subject, or the subscription for its answer.
async fn await_denial(mut violations: broadcast::Receiver<String>, subject: &str) -> String {
    // A server removes the prefix of its own domain.
    let path = subject.split_once(".API.").map_or(subject, |(_, path)| path);
    loop {
        match violations.recv().await {
            Ok(text) if text.contains("for Subscription") || text.contains(&format!(".API.{path}\"")) => {
                return text;
            }
            Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => {}
            Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
        }
    }
}

/// Errors name files, never their content.
fn connect_options(endpoint: &Endpoint, addresses: &[ServerAddr]) -> Result<ConnectOptions, String> {
    let read = |path: &Path| text_file::read(path).map_err(|e| format!("{}: {e}", path.display()));
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    // Credentials go only to the servers that the user named.
    let mut options = ConnectOptions::new().name("myelin migrate").ignore_discovered_servers();
    match addresses.iter().find_map(|address| Some((address.username()?, address.password()))) {
        Some((user, Some(password))) => options = options.user_and_password(decode(user), decode(password)),
        Some((token, None)) => options = options.token(decode(token)),
        None => {}
    }
    if let Some(path) = &endpoint.creds {
        let invalid = |_| format!("{} does not hold a user JWT and its seed", path.display());
        options = options.credentials(&read(path)?).map_err(invalid)?;
    }
    if let Some(path) = &endpoint.nkey {
        let text = read(path)?;
        let seed = text.lines().map(str::trim).find(|line| line.starts_with("SU"));
        let seed = seed.ok_or_else(|| format!("{} does not hold a user's NKey seed", path.display()))?;
        options = options.nkey(seed.to_owned());
    }
    let name = |path: &Path| path.to_string_lossy().into_owned();
    let certificates = match (&endpoint.cert, &endpoint.key) {
        (Some(cert), Some(key)) => vec![Certificate { cert_file: name(cert), key_file: name(key) }],
        (None, None) => Vec::new(),
        _ => return Err(format!("--{0}-cert and --{0}-key must be given together", endpoint.flag)),
    };
    if endpoint.ca.is_some() || !certificates.is_empty() {
        // The server's own loader accepts more encodings of these files than that of `async-nats`.
        let settings = Tls { ca_file: endpoint.ca.as_deref().map(name), certificates, ..Tls::default() };
        let connector = tls::Connector::new(&settings, &[]).map_err(|error| error.to_string())?;
        options = options.tls_client_config(connector.client_config()).require_tls(true);
    }
    if endpoint.tls_first {
        options = options.tls_first();
    }
    Ok(options.request_timeout(None))
}

fn encode(import: &Import) -> String {
    let Ok(text) = serde_json::to_string(import) else { unreachable!("plain data has a JSON form") };
    text
}
