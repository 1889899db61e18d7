//! What all requests share: parsing the body, asking the owner, answering, and the audit advisory.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::event::ClientInfo;
use api::jetstream::advisory::ApiAudit;
use api::jetstream::decode::{self, Mode};
use api::jetstream::request::{StreamInfoDetails, StreamRequest};
use api::jetstream::response::{Body, Response as Document};
use api::jetstream::stream::Storage;
use api::jetstream::{API_LEVEL, MQTT_MESSAGES, health, metadata};
use jetstream::request::HealthDetail;
use jetstream::source::{LINEAGE_HEADER, Lineage, SHARED_HEADER};
use jetstream::{Request, Response, Stream};
use multiraft::{GroupId, NodeId};
use serde::de::DeserializeOwned;

use crate::base::host::{Lane, Outgoing};
use crate::base::message::Outbound;
use crate::catalogue::Asset;
use crate::directory::StreamEntry;
use crate::peer::frame::{self, ApiFrame};
use crate::peer::request::{ApiRequest, Stage};
use crate::runtime::advisory;
use crate::runtime::frames;
use crate::runtime::input::{ApiInput, Change, ClientInput, MetaInput, Respond, ShardInput, StreamChange};
use crate::runtime::relayed_answer::AWAITED_MAX;
use crate::runtime::shared::Shared;

/// The meta leader's answer: the stream that a change concerns.
pub(super) type Outcome = Result<Option<Arc<Asset>>, ApiError>;

/// A request that this server is working on.
pub(super) struct Ctx {
    pub(super) shared: Arc<Shared>,
    pub(super) request: ApiRequest,
    /// Header block of a successful answer.
    headers: Vec<u8>,
    /// Subjects that a client in another cluster must be able to reach before it gets a successful answer.
    awaited: Vec<String>,
}

pub(super) fn encode<T: Body>(result: Result<T, ApiError>) -> Vec<u8> {
    let document = result.map_or_else(Document::failed, Document::ok);
    let Ok(payload) = api::json::to_vec(&document) else { unreachable!("plain data has a JSON form") };
    payload
}

/// The stream answers this once everything before it is applied.
pub(super) fn plain_info() -> Request {
    Request::StreamInfo(StreamInfoDetails::default())
}

/// Finds a stream of the requesting account, or of the account that a system account's move names.
pub(super) fn find_stream(shared: &Shared, request: &ApiRequest, name: &str) -> Option<Arc<StreamEntry>> {
    match request.itinerary.path.strip_prefix("ACCOUNT.STREAM.").filter(|_| request.account.is_system) {
        Some(rest) => shared.directory.entry(rest.split('.').nth(1)?)?.stream(name.as_bytes()),
        None => request.account.stream(name.as_bytes()),
    }
}

impl Ctx {
    pub(super) fn new(shared: Arc<Shared>, request: ApiRequest) -> Self {
        let ctx = Self { shared, request, headers: Vec::new(), awaited: Vec::new() };
        if ctx.is_counted() {
            ctx.request.account.api.total.fetch_add(1, Relaxed);
            ctx.request.account.api.inflight.fetch_add(1, Relaxed);
        }
        ctx
    }

    /// Requests that the server makes itself are neither counted nor audited.
    fn is_counted(&self) -> bool {
        !matches!(self.request.itinerary.stage, Stage::ListItem { .. } | Stage::Restored { .. })
            && self.request.probed_stream().is_none()
    }

    fn release(self) -> (Arc<Shared>, Box<ApiRequest>) {
        if self.is_counted() {
            self.request.account.api.total.fetch_sub(1, Relaxed);
            self.request.account.api.inflight.fetch_sub(1, Relaxed);
        }
        (self.shared, Box::new(self.request))
    }

    /// Leaves the request unanswered, like one for an unknown endpoint.
    pub(super) fn ignore(mut self) {
        self.request
            .message
            .reply
            .abandon("it is not for this JetStream, or nats-server would not answer either");
        self.release();
    }

    /// Routes the request again after a pause.
    pub(super) fn retry(self) {
        let (shared, request) = self.release();
        shared.mailboxes.api.push(ApiInput::Retry(request));
    }

    /// Routes the request to the owner of its next stage, whose catalogue must be as new as this one.
    pub(super) fn advance(self, stage: Stage) {
        let (shared, mut request) = self.release();
        let itinerary = &mut request.itinerary;
        (itinerary.stage, itinerary.meta_index, itinerary.hops) = (stage, shared.cluster.meta_index(), 0);
        request.waiting_since = None;
        shared.mailboxes.api.push(ApiInput::Request(request));
    }

    /// The identity that a mirror or source expects the stream to have; empty if it only asks for it.
    pub(super) fn expected_identity(&self) -> Option<&[u8]> {
        codec::header::find(&self.request.message.headers, b"Nats-Stream-Identity")
    }

    /// Adds the stream's lineage to the answer, and continues with its identity. A reader that has messages which this
    /// history never had is refused. A failure is answered as a `T`.
    pub(super) fn identify<T: Body>(
        self,
        stream: Arc<StreamEntry>,
        next: impl FnOnce(Self, &mut Outgoing, &StreamEntry, &str) + Send + 'static,
    ) {
        let headers = self.request.message.headers.clone();
        let request = Request::Lineage { emptied: self.emptied(&stream.asset.load()), headers };
        self.ask_then(&Arc::clone(&stream), request, move |mut ctx, outgoing, result| match result {
            Ok(Response::Lineage { identity, headers, has_gone_back }) => {
                ctx.headers = headers;
                if has_gone_back {
                    let error =
                        ErrorCode::CONSUMER_STREAM_IDENTITY_MISMATCH.because("the stream has gone back");
                    return ctx.answer::<T>(outgoing, Err(error));
                }
                next(ctx, outgoing, &stream, &identity);
            }
            Ok(_) => unreachable!("a stream answers this request with its lineage"),
            Err(error) => ctx.answer::<T>(outgoing, Err(error)),
        });
    }

    /// The lineage of a local replica; `None` if its stream has just been deleted.
    pub(super) fn lineage_of(&self, stream: &Stream) -> Option<Lineage> {
        let entry = self.stream(stream.facts().name()).ok()?;
        Some(stream.view().lineage(self.emptied(&entry.asset.load())))
    }

    fn emptied(&self, asset: &Asset) -> i64 {
        let (storage, started) = (asset.config.storage, self.shared.cluster.started().0);
        let emptied = asset.assignment.initially_emptied(storage);
        // The catalogue learns of a restart when the server registers.
        let is_unrecorded = storage == Storage::Memory && !self.shared.cluster.load().is_registered;
        if is_unrecorded && started > asset.created { emptied.max(started) } else { emptied }
    }

    /// Whether this server has the API level that the request requires.
    pub(super) fn meets_level(&self) -> bool {
        let wanted = codec::header::find(&self.request.message.headers, b"Nats-Required-Api-Level");
        let Some(wanted) = wanted.filter(|wanted| !wanted.is_empty()) else { return true };
        let level = std::str::from_utf8(wanted).ok().and_then(|text| text.parse::<i64>().ok());
        level.is_some_and(|level| level <= API_LEVEL)
    }

    pub(super) fn body<T: DeserializeOwned + Default>(&self) -> Result<T, ApiError> {
        Ok(decode::decode(&self.request.message.payload, self.mode())?)
    }

    /// Parses a body that must not be empty.
    pub(super) fn required_body<T: DeserializeOwned + Default>(&self) -> Result<T, ApiError> {
        if self.has_body() { self.body() } else { Err(ErrorCode::BAD_REQUEST.into()) }
    }

    /// Parses an optional body. Anything but a JSON object or array counts as absent.
    pub(super) fn lax_body<T: DeserializeOwned + Default>(&self) -> Result<T, ApiError> {
        if decode::is_object_or_array(&self.request.message.payload) { self.body() } else { Ok(T::default()) }
    }

    /// Parses a body for an endpoint that is never strict.
    pub(super) fn loose_body<T: DeserializeOwned + Default>(&self) -> Result<T, ApiError> {
        Ok(decode::decode_one(&self.request.message.payload)?)
    }

    pub(super) fn stream_request(&self) -> Result<Box<StreamRequest>, ApiError> {
        Ok(Box::new(decode::stream_request(&self.request.message.payload, self.mode())?))
    }

    fn mode(&self) -> Mode {
        if self.shared.settings.load().strict { Mode::Strict } else { Mode::Lenient }
    }

    /// False for an empty body and for `{}`.
    pub(super) fn has_body(&self) -> bool {
        !decode::is_empty_request(&self.request.message.payload)
    }

    pub(super) fn stream(&self, name: &str) -> Result<Arc<StreamEntry>, ApiError> {
        find_stream(&self.shared, &self.request, name).ok_or_else(|| ErrorCode::STREAM_NOT_FOUND.into())
    }

    /// Whether the request may move streams of this account. Only the system account may name another one.
    pub(super) fn may_move(&self, account: &str) -> bool {
        self.shared.config.clustered
            && (self.request.account.is_system || *self.request.account.name == *account)
    }

    /// Wraps a continuation. If the request turns out to have reached a former leader, it is routed again.
    pub(super) fn then<T>(
        self,
        next: impl FnOnce(Self, &mut Outgoing, Result<T, ApiError>) + Send + 'static,
    ) -> Respond<T> {
        Box::new(|outgoing, result| match result {
            Err(error) if ErrorCode::CLUSTER_NOT_LEADER.is(&error) => self.retry(),
            result => next(self, outgoing, result),
        })
    }

    /// Whether the client asks for the health of the streams or consumers in the answer.
    pub(super) fn wants_health(&self) -> bool {
        codec::header::find(&self.request.message.headers, health::HEADER.as_bytes()).is_some()
    }

    fn with_health(&self, request: Request) -> Box<Request> {
        let has_infos = matches!(
            request,
            Request::StreamInfo(_) | Request::ConsumerInfo { .. } | Request::ListConsumers { .. }
        );
        Box::new(if has_infos && self.wants_health() {
            Request::WithHealth(Box::new(request), HealthDetail::Own)
        } else {
            request
        })
    }

    /// Whether the request has to wait for a standalone server to open the stream. In a cluster, such a stream has no
    /// leader, so the request waits for its route.
    pub(super) fn is_opening(&self, stream: &StreamEntry) -> bool {
        !self.shared.config.clustered
            && self.shared.health.is_recovering(&self.request.account.name, &stream.name)
    }

    /// Sends a request to the local replica.
    pub(super) fn ask_then(
        self,
        stream: &StreamEntry,
        request: Request,
        next: impl FnOnce(Self, &mut Outgoing, Result<Response, ApiError>) + Send + 'static,
    ) {
        if self.is_opening(stream) {
            return self.retry();
        }
        let shards = Arc::clone(&self.shared.mailboxes.shards);
        let input = ClientInput::Request(self.with_health(request), self.then(next));
        shards.lock(stream.group).push_request(ShardInput::Stream(stream.group, input.into()));
    }

    /// Reads the local replica's own state, whether it leads or not.
    pub(super) fn glance(
        self,
        group: GroupId,
        request: Request,
        next: impl FnOnce(Self, &mut Outgoing, Result<Response, ApiError>) + Send + 'static,
    ) {
        Arc::clone(&self.shared.mailboxes)
            .post(group, ClientInput::Glance(self.with_health(request), self.then(next)));
    }

    /// Sends a request to the local replica, and answers with the document made from its response.
    pub(super) fn ask<T: Body>(
        self,
        stream: &StreamEntry,
        request: Request,
        document: impl FnOnce(Response) -> T + Send + 'static,
    ) {
        self.ask_then(stream, request, |ctx, outgoing, result| {
            let result = result.map(|response| document(ctx.with_metadata(response)));
            ctx.answer(outgoing, result);
        });
    }

    /// Adds the server's version, its sync mode and the cluster version to the metadata. They are not stored.
    pub(super) fn with_metadata(&self, mut response: Response) -> Response {
        let config = &self.shared.config;
        match &mut response {
            Response::Stream(info) | Response::StreamPage { info, .. } => {
                let stream = &mut info.config;
                stream.metadata = metadata::with_server(&stream.metadata, config.version);
                let is_affected = stream.storage == Storage::File && stream.num_replicas <= 1;
                if let Some(interval) = config.sync_interval_text.clone().filter(|_| is_affected) {
                    stream.metadata.insert(metadata::SYNC_INTERVAL.to_owned(), interval);
                }
                if stream.name == MQTT_MESSAGES {
                    let version = self.shared.cluster_version();
                    stream.metadata.insert(metadata::CLUSTER_VERSION.to_owned(), version.to_string());
                }
            }
            Response::Consumer(info) | Response::Reset { info, .. } => {
                if let Some(consumer) = &mut info.config {
                    consumer.metadata = metadata::with_server(&consumer.metadata, config.version);
                    if !consumer.ordering_key.is_empty() {
                        consumer
                            .metadata
                            .insert(metadata::ORDERING_KEY.to_owned(), consumer.ordering_key.clone());
                    }
                }
            }
            _ => {}
        }
        response
    }

    /// Sends a change to the meta machine.
    pub(super) fn change(
        self,
        change: Change,
        next: impl FnOnce(Self, &mut Outgoing, Outcome) + Send + 'static,
    ) {
        Arc::clone(&self.shared.mailboxes).meta.push(MetaInput::Change(Box::new(change), self.then(next)));
    }

    pub(super) fn stream_change(&self, name: &str, change: StreamChange) -> Change {
        Change::Stream { account: Arc::clone(&self.request.account), name: name.to_owned(), change }
    }

    /// The requesting client, for advisories.
    pub(super) fn client(&self) -> ClientInfo {
        match self.request.connection {
            _ if self.request.account.is_system => ClientInfo::default(),
            Some(connection) => self.shared.host.client(connection),
            None => self.request.itinerary.client.as_deref().cloned().unwrap_or_default(),
        }
    }

    /// The server that took the request from its client.
    pub(super) fn origin(&self) -> NodeId {
        self.request.itinerary.origin.unwrap_or_else(|| self.shared.cluster.load().node)
    }

    /// That server, if it is online and in another cluster.
    fn remote_origin(&self) -> Option<NodeId> {
        self.request.itinerary.origin.filter(|node| {
            self.shared.cluster.load().servers.get(node).is_some_and(|own| own.is_remote && own.is_online)
        })
    }

    /// Holds the answer back until these subjects have a subscriber in the requester's cluster.
    pub(super) fn await_interest(&mut self, subjects: impl IntoIterator<Item = String>) {
        if self.remote_origin().is_some() {
            self.awaited = subjects.into_iter().take(AWAITED_MAX).collect();
        }
    }

    /// Passes the answer to the origin if that is in another cluster. Returns false if it was not sent.
    fn relay(&self, outgoing: &mut Outgoing, answer: &Outbound<'_>, awaited: &[String]) -> bool {
        let Some(origin) = self.remote_origin() else { return false };
        let (account, Outbound { to, headers, payload, .. }) = (&self.request.account.name, *answer);
        let frame = ApiFrame::Answer {
            account: Arc::clone(account),
            awaited: awaited.to_vec(),
            lengths: [to.len(), headers.len()],
        };
        let (frame, data) = (frame::Body::Api(Box::new(frame)), [to, headers, payload].concat());
        frames::send(&self.shared, outgoing, origin, Lane::Account(account), frame, &data)
    }

    pub(super) fn answer<T: Body>(self, outgoing: &mut Outgoing, result: Result<T, ApiError>) {
        let is_error = result.is_err();
        self.answer_raw(outgoing, &encode(result), is_error);
    }

    pub(super) fn answer_raw(mut self, outgoing: &mut Outgoing, payload: &[u8], is_error: bool) {
        let reply = self.request.message.reply.take().unwrap_or_default();
        let ApiRequest { account, itinerary, message, .. } = &self.request;
        if self.is_counted() {
            account.api.inflight.fetch_sub(1, Relaxed);
            account.api.errors.fetch_add(is_error.into(), Relaxed);
            self.shared.counters.api_totals.mark_changed(&account.name);
        }
        // nats-server's errors have no headers, but a source needs the lineage when its identity is refused.
        let has = |name| codec::header::find(&self.headers, name).is_some();
        let has_headers = !is_error || has(LINEAGE_HEADER) || has(SHARED_HEADER);
        let headers = if has_headers { self.headers.as_slice() } else { &[] };
        let answer = Outbound::new(&reply, headers, payload);
        if !self.relay(outgoing, &answer, if is_error { &[] } else { &self.awaited }) {
            outgoing.send(&account.name, &answer);
        }
        let has_messages =
            ["STREAM.MSG.GET.", "STREAM.IMPORT.", "CONSUMER.JOBS.LIST.", "CONSUMER.JOBS.INFO."]
                .iter()
                .any(|start| itinerary.path.starts_with(start));
        let is_audited = self.is_counted() && !has_messages;
        if is_audited && outgoing.has_interest(&account.name, b"$JS.EVENT.ADVISORY.API") {
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            let audit = ApiAudit {
                server: self.shared.config.server_name.clone(),
                client: self.client(),
                subject: text(&message.subject),
                request: text(&message.payload),
                response: text(payload),
                domain: self.shared.domain(),
            };
            advisory::publish(&self.shared, outgoing, &account.name, "ADVISORY.API", audit);
        }
    }
}
