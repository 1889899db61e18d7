//! JetStream API requests to one side of a migration.

use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::account::AccountStats;
use api::jetstream::client::{self, Pager, Request};
use api::jetstream::request;
use api::jetstream::response::MsgGet;
use api::jetstream::staging::Import;
use api::jetstream::stream::{Retention, StoredMessage, StreamConfig, StreamInfo, StreamState};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::error::Error;
use super::snapshot::Snapshot;
use super::states::{Exact, Parser};
use crate::command::{ApiClient, Endpoint, RequestError};
use crate::loader::Loader;

/// Expected bytes of the messages that are being read. It stays well below a server's `max_pending`.
const READ_BYTES_MAX: u32 = 16 << 20;
/// What a read counts at least, which limits the requests in a server's API queue to 128.
const READ_BYTES_MIN: u32 = 128 << 10;
/// Room for the fields around the text of a part.
const PART_FIELDS_BYTES: usize = 128;

pub(super) struct Connection {
    client: ApiClient,
    /// `source` or `target`.
    side: &'static str,
    reads: Semaphore,
}

impl Connection {
    pub(super) async fn open(
        loader: &dyn Loader,
        endpoint: &Endpoint,
        side: &'static str,
    ) -> Result<Self, Error> {
        let client = ApiClient::open(loader, endpoint, "myelin migrate", side).await;
        let client =
            client.map_err(|reason| Error::Failed(format!("{side} (--{}): {reason}", endpoint.flag)))?;
        Ok(Self { client, side, reads: Semaphore::new(READ_BYTES_MAX as usize) })
    }

    pub(super) fn is_myelin(&self) -> bool {
        self.client.is_myelin()
    }

    /// The name of the connected server's cluster.
    pub(super) fn cluster(&self) -> Option<String> {
        self.client.cluster()
    }

    pub(super) fn payload_max(&self) -> usize {
        self.client.payload_max()
    }

    /// Every request of the migration is safe to repeat.
    pub(super) async fn request<T: DeserializeOwned>(&self, request: Request<T>) -> Result<T, Error> {
        self.client.request(&request).await.map_err(|error| self.error(&request.path, error))
    }

    /// `None` if the object of the request does not exist.
    async fn find<T: DeserializeOwned>(&self, request: Request<T>) -> Result<Option<T>, Error> {
        match self.client.request(&request).await {
            Err(RequestError::Api(error)) if request.is_absent(&error) => Ok(None),
            result => result.map(Some).map_err(|error| self.error(&request.path, error)),
        }
    }

    fn error(&self, path: &str, error: RequestError) -> Error {
        let side = self.side;
        match error {
            RequestError::Api(error) => Error::Api { side, request: path.to_owned(), error },
            RequestError::Denied(text) => Error::Permanent(format!("{side}: {text}; grant that to its user")),
            RequestError::Failed(reason) => Error::Failed(format!("{side}: {path}: {reason}")),
        }
    }

    /// Sends a request of whose answer only the success matters.
    pub(super) async fn command<T>(&self, request: Request<T>) -> Result<(), Error> {
        self.request::<IgnoredAny>(request.read_as()).await.map(drop)
    }

    pub(super) async fn account(&self) -> Result<AccountStats, Error> {
        self.request(client::account_info()).await
    }

    pub(super) async fn stream_names(&self) -> Result<BTreeSet<String>, Error> {
        let (mut names, mut pager) = (BTreeSet::new(), Pager::default());
        while let Some(offset) = pager.offset() {
            let page = self.request(client::stream_names(offset)).await?;
            pager.advance(page.streams.len(), page.page.total);
            names.extend(page.streams);
        }
        Ok(names)
    }

    /// A stream's info as the server wrote it, or `None` if there is no such stream.
    pub(super) async fn stream_info(&self, name: &str) -> Result<Option<Value>, Error> {
        self.leaders_info(client::stream_info(name)).await
    }

    /// The same, with the sequences of its deleted messages.
    pub(super) async fn stream_info_with_gaps(&self, name: &str) -> Result<Option<Value>, Error> {
        let details = request::StreamInfoDetails { deleted_details: true, ..Default::default() };
        self.leaders_info(client::stream_details(name, &details)).await
    }

    async fn leaders_info(&self, request: Request<StreamInfo>) -> Result<Option<Value>, Error> {
        let info = self.find::<Value>(request.read_as()).await?;
        // Without a leader, a replica of nats-server answers with its own state, which may be old.
        let is_leaderless = |cluster: &Value| cluster["replicas"].is_array() && cluster["leader"].is_null();
        if info.as_ref().is_some_and(|info| is_leaderless(&info["cluster"])) {
            return Err(Error::Failed(format!("{}: the stream has no leader", self.side)));
        }
        Ok(info)
    }

    /// A stream with its consumers.
    pub(super) async fn snapshot(&self, name: &str) -> Result<Option<Snapshot>, Error> {
        let Some(info) = self.stream_info(name).await? else { return Ok(None) };
        let (mut consumers, mut pager) = (BTreeMap::new(), Pager::default());
        while let Some(offset) = pager.offset() {
            let page: Value = self.request(client::consumer_list(name, offset).read_as()).await?;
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
            pager.advance(listed.len(), page["total"].as_i64().unwrap_or(0));
        }
        self.parse(info, consumers.into_values()).map(Some)
    }

    /// A stream without its consumers.
    pub(super) async fn stream(&self, name: &str) -> Result<Option<Snapshot>, Error> {
        self.stream_info(name).await?.map(|info| self.parse(info, std::iter::empty())).transpose()
    }

    fn parse(&self, info: Value, consumers: impl Iterator<Item = Value>) -> Result<Snapshot, Error> {
        Snapshot::parse(info, consumers)
            .map_err(|error| Error::Permanent(format!("{}: unreadable info: {error}", self.side)))
    }

    /// Whether a backup starts with exact consumer states. Before 2.15, nats-server puts them after the messages, and
    /// in a cluster it writes only their info.
    pub(super) fn reveals_consumers(&self, stream: &StreamInfo) -> bool {
        let is_clustered = stream.cluster.as_ref().is_some_and(|cluster| !cluster.name.is_empty());
        self.is_myelin() && !self.client.has_domain() || !is_clustered && self.client.has_version(2, 15)
    }

    pub(super) async fn exact_states(&self, stream: &str) -> Result<Exact, Error> {
        let (mut parser, path) = (Parser::default(), client::snapshot(stream, &Default::default()).path);
        let result = Box::pin(self.client.read_backup_start(stream, |chunk| parser.push(chunk))).await;
        match result {
            Ok(()) => Ok(parser.finish()),
            Err(RequestError::Denied(text)) => {
                Ok(Exact::unreadable(format!("the user lacks a permission ({text})")))
            }
            Err(error) => Err(self.error(&path, error)),
        }
    }

    /// Whether it is a work queue that remembers the filters of earlier consumers. Only its backup has them.
    pub(super) async fn has_former_filters(&self, stream: &StreamConfig) -> Result<bool, Error> {
        if stream.retention != Retention::WorkQueue {
            return Ok(false);
        }
        let info = self.leaders_info(client::stream_info(&stream.name).with_health()).await?;
        Ok(info.is_some_and(|info| info["health"]["former_filters"].is_u64()))
    }

    /// The first matching message at or after a sequence. `size` is what such a message is expected to have.
    pub(super) async fn next_message(
        &self,
        stream: &str,
        filter: &str,
        sequence: u64,
        size: u64,
    ) -> Result<Option<StoredMessage>, Error> {
        let weight = size.saturating_mul(2).clamp(READ_BYTES_MIN.into(), READ_BYTES_MAX.into());
        let _permit = self.reads.acquire_many(weight as u32).await;
        let query = request::MsgGet { seq: sequence, next_by_subj: filter.to_owned(), ..Default::default() };
        let request = client::get_message(stream, &query);
        match self.find(request).await? {
            None => Ok(None),
            Some(MsgGet { message: Some(message) }) if message.seq >= sequence => Ok(Some(message)),
            Some(_) => Err(Error::Failed(format!("{}: invalid answer for sequence {sequence}", self.side))),
        }
    }

    /// Changes a staged stream, and returns its new state.
    pub(super) async fn import(&self, stream: &str, import: &Import) -> Result<StreamState, Error> {
        let whole = client::import(stream, import);
        if whole.body.len() <= self.payload_max() {
            return Ok(self.request(whole).await?.state);
        }
        let text = whole.body;
        // Escaping JSON text again at most doubles it.
        let step = (self.payload_max().saturating_sub(PART_FIELDS_BYTES) / 2).max(4);
        let (id, total, mut offset) = (rand::random(), text.len(), 0);
        loop {
            let end = text.floor_char_boundary(offset + step);
            let part = Import::Part { id, offset, total, text: text[offset..end].to_owned() };
            let answer = self.request(client::import(stream, &part)).await?;
            if end == total {
                return Ok(answer.state);
            }
            offset = end;
        }
    }
}
