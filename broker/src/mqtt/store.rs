//! The MQTT streams of one account, and the JetStream API calls on them.
//!
//! nats-server may hold the streams, across a leafnode connection for example. Only Myelin adds the metadata
//! `_myelin.cluster_version` to `$MQTT_msgs`.
//!
//! The first version 5 client sets `allow_msg_ttl` on `$MQTT_sess`, `$MQTT_msgs` and `$MQTT_rmsgs`. If that
//! fails, the server warns, and still delivers no expired message.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use api::error::jetstream::ErrorCode;
use api::jetstream::client::{self, Pager, Request};
use api::jetstream::request::{MsgGet, Purge};
use api::jetstream::stream::{PubAck, StoredMessage};
use api::jetstream::{MQTT_MESSAGES, metadata};
use jetstream::source::short_hash;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use super::consumers::Consumer;
use super::message::{self, Owned};
use super::requests::{PLAIN, Requests, StoreError};
use super::session_domains::Domains;
use crate::bus::{Account, Bus, Publisher};

/// One record per session.
pub(super) const SESSIONS: &str = "$MQTT_sess";
/// QoS 1 and 2 messages, until every subscription has acknowledged them.
pub(super) const MESSAGES: &str = MQTT_MESSAGES;
/// One retained message per topic.
pub(super) const RETAINED: &str = "$MQTT_rmsgs";
/// QoS 2 messages that wait for PUBREL.
pub(super) const UNRELEASED: &str = "$MQTT_qos2in";
/// nats-server's outgoing PUBREL packets. Myelin only reads it, and keeps that state in the session record.
pub(super) const RELEASES: &str = "$MQTT_out";
/// The most replicas that streams get by default.
const REPLICAS_MAX: usize = 3;
const EXPECTED_SEQUENCE: &str = "Nats-Expected-Last-Subject-Sequence";

/// The position of a consumer.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    pub(super) delivered: Position,
    pub(super) ack_floor: Position,
    pub(super) num_ack_pending: u64,
    pub(super) config: Value,
}

/// The kind of a write to a session's record.
#[derive(Debug, Clone, Copy)]
pub(super) enum Save {
    /// The first of a connection, which is announced to the other servers through its reply subject.
    Claim,
    /// A later one.
    Update,
    /// The last of a connection. The stream deletes the record after this time, if it allows TTLs.
    Expiring(Duration),
}

/// A stream sequence in consumer info.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Position {
    pub(super) stream_seq: u64,
}

/// The parts of stream info that MQTT reads.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Summary {
    pub(super) state: Contents,
    created: String,
    config: Value,
    sources: Option<Vec<IgnoredAny>>,
    cluster: Value,
}

impl Summary {
    /// Changes whenever the stream may use its sequences again.
    pub(super) fn history(&self) -> String {
        format!("{} {}", self.created, self.config["metadata"][metadata::LINEAGE])
    }

    pub(super) fn has_sources(&self) -> bool {
        self.sources.as_ref().is_some_and(|sources| !sources.is_empty())
    }
}

/// The state in stream info.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Contents {
    pub(super) messages: u64,
    pub(super) last_seq: u64,
}

/// Selects one message by a filter.
#[derive(Debug, Clone, Copy)]
pub(super) enum Query<'a> {
    /// The newest match.
    Last(&'a str),
    /// The first match from this sequence on.
    Next(&'a str, u64),
}

/// The JetStream of one account.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) requests: Requests,
    /// The hash of this server's name.
    pub(super) server: String,
    bus: Arc<Bus>,
    account: String,
    api_prefix: String,
    /// The JetStream domain, or empty.
    domain: String,
    /// The subject prefixes of the session records of earlier domains.
    former_domains: Mutex<Vec<String>>,
    /// Whether the streams are known to exist.
    is_ready: AtomicBool,
    /// Whether enabling TTLs was tried since then, and whether the streams accept them.
    is_ttl_settled: AtomicBool,
    allows_ttl: AtomicBool,
    /// Whether `$MQTT_msgs` has shown that Myelin holds it.
    is_held_by_myelin: AtomicBool,
    preparing: tokio::sync::Mutex<()>,
    /// The history of the stream of messages for which the sessions have made their consumers.
    messages_history: Mutex<Option<String>>,
}

impl Store {
    pub(super) fn new(bus: &Arc<Bus>, account: &Arc<Account>) -> Self {
        let options = bus.options();
        let of_account = options.default_js_domain.get(account.name());
        let of_listener = super::settings(&options).js_domain.as_ref();
        let named = of_account.filter(|domain| !domain.is_empty()).or(of_listener);
        let server = short_hash(&bus.identity.name);
        Self {
            requests: Requests::new(bus, account, &server),
            server,
            bus: Arc::clone(bus),
            account: account.name().to_owned(),
            api_prefix: named.map_or_else(|| "$JS.API.".to_owned(), |domain| format!("$JS.{domain}.API.")),
            domain: named.or(of_account).or(options.jetstream.domain.as_ref()).cloned().unwrap_or_default(),
            former_domains: Mutex::default(),
            is_ready: AtomicBool::new(false),
            is_ttl_settled: AtomicBool::new(false),
            allows_ttl: AtomicBool::new(false),
            is_held_by_myelin: AtomicBool::new(false),
            preparing: tokio::sync::Mutex::new(()),
            messages_history: Mutex::default(),
        }
    }

    pub(super) fn domain(&self) -> &str {
        &self.domain
    }

    /// The subject under which a session's record is stored, after the account's mappings.
    fn stored_session_subject(&self, hash: &str) -> String {
        let subject = self.session_subject(hash);
        let mapped = self.requests.map(subject.as_bytes());
        mapped.map(|mapped| String::from_utf8_lossy(&mapped).into_owned()).unwrap_or(subject)
    }

    /// The subject to which a session's record is published.
    fn session_subject(&self, hash: &str) -> String {
        let separator = if self.domain.is_empty() { "" } else { "." };
        format!("$MQTT.sess.{}{separator}{hash}", self.domain)
    }

    /// Creates the streams that are missing. Existing ones keep their limits. `convert` runs if the stream of
    /// sessions was missing, before any client uses it. Returns true if this call has found that the stream of
    /// retained messages has sources.
    pub(super) async fn prepare(
        &self,
        convert: impl Future<Output = Result<(), StoreError>>,
    ) -> Result<bool, StoreError> {
        if self.is_ready.load(Relaxed) {
            return Ok(false);
        }
        // Each waiting client would otherwise add its own timeout to those behind it.
        let turn = tokio::time::timeout(self.requests.timeout(), self.preparing.lock()).await;
        let _turn = turn.map_err(|_| self.no_info(SESSIONS))?;
        if self.is_ready.load(Relaxed) {
            return Ok(false);
        }
        let latest = json!({"max_msgs_per_subject": 1});
        let first = json!({"max_msgs_per_subject": 1, "discard": "new", "discard_new_per_subject": true});
        let below = |prefix: &str| format!("{prefix}>");
        let (sessions, _, retained, _) = tokio::try_join!(
            self.ensure_stream(SESSIONS, self.stored_session_subject(">"), latest.clone()),
            self.ensure_stream(MESSAGES, below(message::MESSAGES), json!({"retention": "interest"})),
            self.ensure_stream(RETAINED, below(message::RETAINED), latest),
            self.ensure_stream(UNRELEASED, below(message::UNRELEASED), first),
        )?;
        if let Some(sessions) = &sessions {
            self.follow_domain(sessions.config.clone()).await?;
        }
        // Most accounts have nothing to convert, and may not be allowed to list their streams.
        if sessions.is_none()
            && let Err(error) = convert.await
        {
            tracing::warn!(
                "Cannot move MQTT sessions of account {:?} out of $MQTT_sess_* streams: {error}",
                self.account
            );
        }
        self.is_ready.store(true, Relaxed);
        Ok(retained.is_some_and(|retained| retained.has_sources()))
    }

    /// Makes the stream of sessions take the records of the present domain, and notes the earlier ones.
    async fn follow_domain(&self, mut config: Value) -> Result<(), StoreError> {
        let Domains { subjects, former } = Domains::of(&config, &self.stored_session_subject(">"));
        *self.former_domains.lock() = former;
        let Some(subjects) = subjects else { return Ok(()) };
        config["subjects"] = subjects.into();
        match self.call::<IgnoredAny>(client::update_stream(SESSIONS, &config).read_as()).await {
            // A stream that was created without a domain works as it is.
            Err(error @ StoreError::Refused { .. }) if !error.is_transient() => {
                tracing::warn!("Cannot add the domain to {SESSIONS} of account {:?}: {error}", self.account);
                Ok(())
            }
            outcome => outcome.map(drop),
        }
    }

    /// Learns of a domain that other servers have changed to, as during a rolling restart.
    pub(super) async fn refresh_domains(&self) -> Result<(), StoreError> {
        self.follow_domain(self.summary(SESSIONS).await?.config).await
    }

    /// Moves a session's records from other domains to the present one, where the newest of them all remains. Returns
    /// whether there were any.
    pub(super) async fn move_session(&self, hash: &str) -> Result<bool, StoreError> {
        let prefixes = self.former_domains.lock().clone();
        let mut records = Vec::new();
        for prefix in prefixes {
            records.extend(self.get(SESSIONS, Query::Last(&format!("{prefix}{hash}"))).await?);
        }
        let Some(newest) = records.iter().max_by_key(|record| record.seq) else { return Ok(false) };
        let own = self.session(hash).await?.map_or(0, |own| own.seq);
        if own < newest.seq {
            // A conflict means that another connection has written a newer record.
            self.save_session(hash, &newest.data, own, Save::Update).await?;
        }
        for record in records {
            self.delete(SESSIONS, record.seq).await?;
        }
        Ok(true)
    }

    /// Whether the account's requests lead to any JetStream.
    pub(super) fn is_reachable(&self) -> bool {
        self.requests.has_receiver(self.message(&client::stream_info(MESSAGES)).subject())
    }

    /// Whether the stream of messages exists. `None` if JetStream cannot tell now.
    pub(super) async fn has_message_stream(&self) -> Option<bool> {
        let absent = [
            ErrorCode::STREAM_NOT_FOUND,
            ErrorCode::NOT_ENABLED,
            ErrorCode::NOT_ENABLED_FOR_ACCOUNT,
            ErrorCode::NO_ACCOUNT,
        ];
        let summary = optional(self.summary(MESSAGES).await, &absent).ok()?;
        summary.iter().for_each(|summary| self.note_holder(summary));
        Some(summary.is_some())
    }

    /// Whether the stream of messages has stored this message ID within its `duplicate_window`. The question is a
    /// publish that the stream either knows as a duplicate or refuses.
    pub(super) async fn remembers(&self, subject: &[u8], id: &str) -> Result<bool, StoreError> {
        // nats-server may remember the ID of a publish that it refuses, and would then drop the message itself.
        if !self.is_held_by_myelin() {
            return Ok(false);
        }
        let headers = message::header_block(&[
            (message::MESSAGE_ID, id.as_bytes()),
            ("Nats-Expected-Last-Msg-Id", self.bus.event_id().as_bytes()),
        ]);
        let question = Owned::new(&[message::MESSAGES.as_bytes(), subject], &headers, b"");
        let ack = self.requests.call::<PubAck>(&question, PLAIN).await;
        Ok(optional(ack, &[ErrorCode::STREAM_WRONG_LAST_MSG_ID])?.is_some_and(|ack| ack.duplicate))
    }

    /// Makes the next connection look for missing streams.
    pub(super) fn invalidate(&self) {
        self.is_ready.store(false, Relaxed);
        self.is_ttl_settled.store(false, Relaxed);
    }

    /// Stops using TTLs if a stream has refused one, as after it was recreated.
    pub(super) fn note_failure(&self, error: &StoreError) {
        if error.is(&[ErrorCode::MESSAGE_TTL_DISABLED]) {
            self.allows_ttl.store(false, Relaxed);
            self.invalidate();
        }
    }

    /// Whether Myelin holds the streams, so that sessions and messages may use forms that nats-server would misread.
    pub(super) fn is_held_by_myelin(&self) -> bool {
        self.is_held_by_myelin.load(Relaxed)
    }

    /// Refuses such a feature if nats-server holds the streams.
    pub(super) fn require_myelin(&self, feature: &str) -> Result<(), String> {
        if self.is_held_by_myelin() {
            return Ok(());
        }
        // The stream is polled only while a client stays connected, so the next one asks again.
        self.is_ready.store(false, Relaxed);
        Err(format!(
            "{feature} needs MQTT streams that Myelin holds; move the streams of this account from nats-server"
        ))
    }

    pub(super) fn allows_ttl(&self) -> bool {
        self.allows_ttl.load(Relaxed)
    }

    /// Sets `allow_msg_ttl` on the streams whose contents expire. MQTT works without, but keeps them for longer.
    pub(super) async fn enable_ttl(&self) {
        if self.is_ttl_settled.load(Relaxed) {
            return;
        }
        let Ok(_turn) = tokio::time::timeout(self.requests.timeout(), self.preparing.lock()).await else {
            return;
        };
        if self.is_ttl_settled.load(Relaxed) {
            return;
        }
        let enable = async |name: &str| {
            let mut config = self.summary(name).await?.config;
            if config.is_object() && config["allow_msg_ttl"] != true {
                config["allow_msg_ttl"] = true.into();
                let IgnoredAny = self.call(client::update_stream(name, &config).read_as()).await?;
            }
            Ok::<_, StoreError>(())
        };
        let outcome = tokio::try_join!(enable(SESSIONS), enable(MESSAGES), enable(RETAINED));
        if let Err(error) = &outcome {
            tracing::warn!(
                "Cannot set allow_msg_ttl on the MQTT streams of account {:?}, so they keep expired messages and \
                 sessions: {error}",
                self.account
            );
        }
        self.allows_ttl.store(outcome.is_ok(), Relaxed);
        self.is_ttl_settled.store(!matches!(outcome, Err(StoreError::Unavailable(_))), Relaxed);
    }

    /// Returns `None` if the stream was missing.
    async fn ensure_stream(
        &self,
        name: &str,
        subject: String,
        mut config: Value,
    ) -> Result<Option<Summary>, StoreError> {
        if let Some(summary) = optional(self.summary(name).await, &[ErrorCode::STREAM_NOT_FOUND])? {
            self.check_replicas(name, &summary);
            self.note_stream(name, &summary);
            return Ok(Some(summary));
        }
        let replicas = self.replicas();
        config["name"] = name.into();
        config["subjects"] = json!([subject]);
        config["storage"] = "file".into();
        config["num_replicas"] = replicas.into();
        let created = self.call(client::create_stream(name, &config).read_as());
        match optional(created.await, &[ErrorCode::STREAM_NAME_EXIST])? {
            Some(summary) => {
                tracing::info!("Created the MQTT stream {name:?} with {replicas} replicas");
                self.note_stream(name, &summary);
            }
            // Another server has just created it, with a different configuration.
            None if name == MESSAGES => self.note_stream(name, &self.summary(name).await?),
            None => {}
        }
        Ok(None)
    }

    /// Records the kind of server and the first history that the stream of messages shows.
    fn note_stream(&self, name: &str, summary: &Summary) {
        if name == MESSAGES {
            self.messages_history.lock().get_or_insert_with(|| summary.history());
            self.note_holder(summary);
        }
    }

    fn note_holder(&self, messages: &Summary) {
        self.is_held_by_myelin
            .fetch_or(messages.config["metadata"][metadata::CLUSTER_VERSION].is_string(), Relaxed);
    }

    /// Whether the stream of messages has begun another history since the last call, or since its first use.
    pub(super) async fn is_message_stream_new(&self) -> Result<bool, StoreError> {
        let summary = self.summary(MESSAGES).await?;
        self.note_stream(MESSAGES, &summary);
        let history = summary.history();
        Ok(self.messages_history.lock().replace(history.clone()).is_some_and(|known| known != history))
    }

    /// Warns if `stream_replicas` has no effect, because the stream exists with another number.
    fn check_replicas(&self, name: &str, summary: &Summary) {
        let configured = super::settings(&self.bus.options()).stream_replicas;
        if let Some((current, configured)) = summary.config["num_replicas"].as_u64().zip(configured)
            && current != u64::from(configured)
        {
            tracing::warn!(
                "MQTT stream replicas mismatch: current is {current} but configuration is {configured} for \
                 '{} > {name}'; change the stream with `nats stream edit`",
                self.account
            );
        }
    }

    /// `stream_replicas`, or the cluster's JetStream servers. A configured route that is down counts as one, so
    /// that an outage does not leave streams with too few replicas.
    fn replicas(&self) -> usize {
        let options = self.bus.options();
        if let Some(replicas) = super::settings(&options).stream_replicas {
            return replicas as usize;
        }
        let serves = |domain: Option<&str>| domain.unwrap_or_default() == self.domain;
        let is_local = options.jetstream.enabled && serves(options.jetstream.domain.as_deref());
        let peers = self.bus.links.peers();
        let peers = peers.iter().filter(|peer| peer.jetstream && serves(peer.domain.as_deref())).count();
        let (reached, own, configured) = self.bus.links.configured_routes();
        let missing = if is_local { configured.saturating_sub(reached + own) } else { 0 };
        (usize::from(is_local) + peers + missing).clamp(1, REPLICAS_MAX)
    }

    fn message<T>(&self, request: &Request<T>) -> Owned {
        Owned::new(
            &[self.api_prefix.as_bytes(), request.path.as_bytes()],
            request.headers.as_bytes(),
            request.body.as_bytes(),
        )
    }

    async fn call<T: DeserializeOwned>(&self, request: Request<T>) -> Result<T, StoreError> {
        let outcome = self.requests.call(&self.message(&request), PLAIN).await;
        if outcome.as_ref().is_err_and(|error| error.is(&[ErrorCode::STREAM_NOT_FOUND])) {
            self.invalidate();
        }
        outcome
    }

    /// `None` if the object of the request does not exist.
    async fn find<T: DeserializeOwned>(&self, request: Request<T>) -> Result<Option<T>, StoreError> {
        let absent = request.absent;
        optional(self.call(request).await, absent)
    }

    fn no_info(&self, stream: &str) -> StoreError {
        StoreError::Unavailable(format!("\"{}{}\"", self.api_prefix, client::stream_info(stream).path))
    }

    pub(super) async fn summary(&self, stream: &str) -> Result<Summary, StoreError> {
        let info: Summary = self.call(client::stream_info(stream).read_as()).await?;
        // Without a leader a replica answers with its own state, which may be old.
        if info.cluster["replicas"].is_array() && info.cluster["leader"].is_null() {
            return Err(self.no_info(stream));
        }
        Ok(info)
    }

    /// The names of the account's streams that start with `prefix`.
    pub(super) async fn stream_names(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        let (mut names, mut pager) = (Vec::new(), Pager::default());
        while let Some(offset) = pager.offset() {
            let page = self.call(client::stream_names(offset)).await?;
            pager.advance(page.streams.len(), page.page.total);
            let is_wanted = |name: &String| name.starts_with(prefix) && subject::is_literal(name.as_bytes());
            names.extend(page.streams.into_iter().filter(is_wanted));
        }
        Ok(names)
    }

    pub(super) async fn delete_stream(&self, name: &str) -> Result<(), StoreError> {
        self.find(client::delete_stream(name)).await.map(drop)
    }

    pub(super) async fn get(
        &self,
        stream: &str,
        query: Query<'_>,
    ) -> Result<Option<StoredMessage>, StoreError> {
        /// An answer without a message is invalid, and must not pass for a missing session.
        #[derive(Deserialize)]
        struct Found {
            message: StoredMessage,
        }
        let request = client::get_message(
            stream,
            &match query {
                Query::Last(filter) => MsgGet { last_by_subj: filter.to_owned(), ..MsgGet::default() },
                Query::Next(filter, seq) => {
                    MsgGet { next_by_subj: filter.to_owned(), seq, ..MsgGet::default() }
                }
            },
        );
        Ok(self.find::<Found>(request.read_as()).await?.map(|found| found.message))
    }

    /// The request that deletes a message. See [`is_already_deleted`].
    pub(super) fn deletion(&self, stream: &str, sequence: u64) -> Owned {
        self.message(&client::delete_message(stream, sequence))
    }

    pub(super) async fn delete(&self, stream: &str, sequence: u64) -> Result<(), StoreError> {
        match self.requests.call::<IgnoredAny>(&self.deletion(stream, sequence), PLAIN).await {
            Err(error) if !is_already_deleted(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes a client's QoS 2 messages that wait for PUBREL.
    pub(super) async fn purge_unreleased(&self, client_id: &str) -> Result<(), StoreError> {
        let filter = format!("{}{client_id}.*", message::UNRELEASED);
        // Reading first spares most sessions a synced write.
        if self.get(UNRELEASED, Query::Last(&filter)).await?.is_some() {
            self.call(client::purge(UNRELEASED, &Purge { filter, ..Purge::default() })).await?;
        }
        Ok(())
    }

    /// Replaces the record at `previous`, which is zero for none. Returns the new sequence, or `None` if the
    /// record has changed.
    pub(super) async fn save_session(
        &self,
        hash: &str,
        record: &[u8],
        previous: u64,
        save: Save,
    ) -> Result<Option<u64>, StoreError> {
        let previous = previous.to_string();
        let ttl = match save {
            Save::Expiring(ttl) if self.allows_ttl() => (ttl.as_secs() + 1).to_string(),
            _ => String::new(),
        };
        let headers = message::header_block(&[
            (EXPECTED_SEQUENCE, previous.as_bytes()),
            (message::TTL, ttl.as_bytes()),
        ]);
        let request = Owned::new(&[self.session_subject(hash).as_bytes()], &headers, record);
        let kind = if matches!(save, Save::Claim) { format!("SP.{hash}") } else { PLAIN.to_owned() };
        let ack = self.requests.call(&request, &kind).await.inspect_err(|error| self.note_failure(error));
        Ok(optional::<PubAck>(ack, &[ErrorCode::STREAM_WRONG_LAST_SEQUENCE])?.map(|ack| ack.seq))
    }

    /// Whether a session is known to have no record. The stream refuses this write with the record's sequence, which
    /// is quicker than a request to the API.
    pub(super) async fn lacks_session(&self, hash: &str) -> Result<bool, StoreError> {
        let headers = message::header_block(&[(EXPECTED_SEQUENCE, u64::MAX.to_string().as_bytes())]);
        let write = Owned::new(&[self.session_subject(hash).as_bytes()], &headers, b"");
        // Only the API tells that the stream is gone.
        if !self.requests.has_receiver(write.subject()) {
            return Ok(false);
        }
        match self.requests.call::<PubAck>(&write, PLAIN).await {
            Err(error) if error.is_transient() || !matches!(error, StoreError::Refused { .. }) => Err(error),
            outcome => {
                Ok(outcome.is_err_and(|own| own.has_cause(ErrorCode::STREAM_WRONG_LAST_SEQUENCE, ": 0")))
            }
        }
    }

    /// Creates a session's consumer, and returns the sequence after which it starts.
    pub(super) async fn create_consumer(&self, consumer: &Consumer) -> Result<u64, StoreError> {
        let created: Progress = self.write_consumer(&consumer.durable_name, &consumer.config()).await?;
        Ok(created.delivered.stream_seq)
    }

    /// Creates or updates a consumer, with `max_ack_pending` lowered to JetStream's limits. Returns the configuration with
    /// its defaults.
    pub(super) async fn put_within_limits(&self, name: &str, mut config: Value) -> Result<Value, StoreError> {
        // The server, the account and the stream each have a limit, and an error names only one.
        for _ in 0..3 {
            let outcome = self.write_consumer::<Progress>(name, &config).await;
            match outcome.as_ref().err().and_then(StoreError::ack_pending_limit) {
                Some(limit) => config["max_ack_pending"] = limit.into(),
                None => return Ok(outcome?.config),
            }
        }
        Ok(self.write_consumer::<Progress>(name, &config).await?.config)
    }

    async fn write_consumer<T: DeserializeOwned>(&self, name: &str, config: &Value) -> Result<T, StoreError> {
        self.call(client::put_durable(MESSAGES, name, config).read_as()).await
    }

    /// Brings a session's consumer up to date, and returns its position. A missing one is not created.
    pub(super) async fn update_consumer(&self, consumer: &Consumer) -> Result<Option<Progress>, StoreError> {
        let progress = self.progress(&consumer.durable_name).await?;
        if let Some(config) = progress.as_ref().and_then(|own| consumer.changed_config(&own.config)) {
            self.write_consumer::<IgnoredAny>(&consumer.durable_name, &config).await?;
        }
        Ok(progress)
    }

    /// Asks a pull consumer to send up to `batch` messages to `inbox` within `wait`. Returns whether the request has a
    /// receiver. The caller must flush.
    pub(super) fn pull(
        &self,
        publisher: &mut Publisher,
        (name, inbox): (&str, &str),
        batch: usize,
        wait: Duration,
    ) -> bool {
        let Request { path, body, .. } = client::pull(MESSAGES, name, batch, wait);
        let subject = format!("{}{path}", self.api_prefix);
        self.requests.post(publisher, subject.as_bytes(), Some(inbox.as_bytes()), body.as_bytes())
    }

    /// The stored record of a session.
    pub(super) async fn session(&self, hash: &str) -> Result<Option<StoredMessage>, StoreError> {
        self.get(SESSIONS, Query::Last(&self.stored_session_subject(hash))).await
    }

    /// `None` if the consumer does not exist. A missing stream is an error.
    pub(super) async fn progress(&self, name: &str) -> Result<Option<Progress>, StoreError> {
        let info = self.call(client::consumer_info(MESSAGES, name).read_as());
        optional(info.await, &[ErrorCode::CONSUMER_NOT_FOUND])
    }

    pub(super) async fn delete_consumer(&self, stream: &str, name: &str) -> Result<(), StoreError> {
        self.find(client::delete_consumer(stream, name)).await.map(drop)
    }
}

/// The acknowledgement subject of a pending message whose delivery is not at hand.
pub(super) fn ack_subject(consumer: &str, sequence: u64) -> String {
    format!("$JS.ACK.{MESSAGES}.{consumer}.1.{sequence}.1.1.0")
}

/// Whether a deletion failed because the message is gone.
pub(super) fn is_already_deleted(error: &StoreError) -> bool {
    error.is(&[ErrorCode::SEQUENCE_NOT_FOUND])
        || error.has_cause(ErrorCode::STREAM_MSG_DELETE_FAILED, ErrorCode::NO_MESSAGE_FOUND.text())
}

/// Turns the errors in `absent` into `None`.
fn optional<T>(outcome: Result<T, StoreError>, absent: &[ErrorCode]) -> Result<Option<T>, StoreError> {
    match outcome {
        Err(error) if error.is(absent) => Ok(None),
        outcome => outcome.map(Some),
    }
}
