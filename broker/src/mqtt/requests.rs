//! Requests to JetStream over the bus, and their replies.
//!
//! A connection uses up to a quarter of its account's free calls. Further calls wait up to `js_api_timeout`.
//! A reply holds a stored message in base64, so a leafnode admits twice `max_payload` for it.
//!
//! Mappings of `$JS.` and `$MQTT.` subjects apply to these requests, so they can lead to another domain.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::PubAck;
use budget::Backoff;
use futures::{StreamExt, TryStreamExt};
use hashbrown::HashMap;
use parking_lot::Mutex;
use protocol::mqtt::Reason;
use routing::account::Mapped;
use routing::random::Random;
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout_at};

use super::close::{Close, quoted};
use super::message::Owned;
use crate::base::gate::Gate;
use crate::bus::{Account, Bus, Delivery, Envelope, Handler, Message, Publisher};

/// The pause before a request that found no leader is sent again.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The longest pause after JetStream has refused a request for now.
const REFUSED_PAUSE_MAX: Duration = Duration::from_millis(800);
/// Concurrent [`Requests::call`]s per account, so that many connecting clients cannot fill the API queue.
const CALLS_MAX: usize = 256;
/// The token of nats-server's reply subjects for a publish. Only that of a session claim has a meaning here.
pub(super) const PLAIN: &str = "MS";

/// The pause after a number of transient refusals. It grows, because JetStream may be overloaded.
pub(super) fn pause_after(refusals: u32) -> Duration {
    Backoff::new(RETRY_PAUSE, REFUSED_PAUSE_MAX).after(refusals)
}

/// A request to JetStream failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    #[error(
        "JetStream did not answer on {0} within js_api_timeout; check that it is enabled and has a leader"
    )]
    Unavailable(String),
    #[error("JetStream refused the request on {subject}: {} ({})", error.description, error.err_code)]
    Refused { subject: String, error: Box<ApiError> },
    #[error("the reply from JetStream on {subject} is invalid: {error}")]
    Invalid { subject: String, error: serde_json::Error },
}

impl StoreError {
    /// Whether JetStream answered with one of these errors.
    pub(super) fn is(&self, codes: &[ErrorCode]) -> bool {
        matches!(self, Self::Refused { error, .. } if codes.iter().any(|code| code.is(error)))
    }

    /// Whether a publish has failed because a server or the account is at its limit.
    pub(super) fn is_full(&self) -> bool {
        self.is(&[ErrorCode::INSUFFICIENT_RESOURCES, ErrorCode::ACCOUNT_RESOURCES_EXCEEDED])
    }

    /// Whether JetStream answered with this error and cause.
    pub(super) fn has_cause(&self, code: ErrorCode, cause: &str) -> bool {
        matches!(self, Self::Refused { error, .. } if code.is(error) && error.description.contains(cause))
    }

    /// The limit that a consumer's `max_ack_pending` exceeds. Only the end of the description has it.
    pub(super) fn ack_pending_limit(&self) -> Option<u64> {
        match self {
            Self::Refused { error, .. } if ErrorCode::CONSUMER_MAX_PENDING_ACK_EXCESS.is(error) => {
                error.description.rsplit(' ').next()?.parse().ok()
            }
            _ => None,
        }
    }

    /// Whether the same request may succeed shortly.
    pub(super) fn is_transient(&self) -> bool {
        const TOO_MANY_REQUESTS: u16 = 429;
        matches!(self, Self::Refused { error, .. } if error.code == TOO_MANY_REQUESTS)
            || self.is(&[
                ErrorCode::CLUSTER_NOT_AVAIL,
                ErrorCode::CLUSTER_NO_PEERS,
                ErrorCode::STREAM_OFFLINE,
                ErrorCode::STREAM_DUPLICATE_MESSAGE_CONFLICT,
                ErrorCode::STREAM_WRONG_LAST_SEQUENCE_CONSTANT,
            ])
    }
}

/// The response to `request`, or the error in it.
pub(super) fn decode<T: DeserializeOwned>(request: &Owned, reply: &[u8]) -> Result<T, StoreError> {
    #[derive(serde::Deserialize)]
    struct Outcome {
        error: Option<Box<ApiError>>,
    }
    let subject = || quoted(request.subject());
    let invalid = |error| StoreError::Invalid { subject: subject(), error };
    match serde_json::from_slice::<Outcome>(reply).map_err(invalid)?.error {
        Some(error) => Err(StoreError::Refused { subject: subject(), error }),
        None => serde_json::from_slice(reply).map_err(invalid),
    }
}

/// Like [`decode`], but parses a successful acknowledgement only once.
pub(super) fn decode_ack(request: &Owned, reply: &[u8]) -> Result<PubAck, StoreError> {
    match serde_json::from_slice(reply) {
        Ok(ack @ PubAck { error: None, .. }) => Ok(ack),
        _ => decode(request, reply),
    }
}

/// Sends the requests of one account.
#[derive(Debug)]
pub(super) struct Requests {
    bus: Arc<Bus>,
    account: Arc<Account>,
    /// `$MQTT.JSA.<server>.`
    reply_prefix: String,
    replies: Arc<Replies>,
    calls: Gate,
}

impl Requests {
    /// Subscribes to the replies. `server` is the hash of the server's name.
    pub(super) fn new(bus: &Arc<Bus>, account: &Arc<Account>, server: &str) -> Self {
        let reply_prefix = format!("$MQTT.JSA.{server}.");
        // A random start keeps late replies to an earlier process from matching.
        let next = AtomicU64::new(rand::random());
        let replies = Arc::new(Replies { id: bus.next_id(), next, waiting: Mutex::default() });
        let subscribed =
            bus.subscribe(account, format!("{reply_prefix}>").as_bytes(), None, Arc::clone(&replies) as _);
        assert!(subscribed.is_ok(), "a hash is a valid token");
        let calls = Gate::new(CALLS_MAX);
        Self { bus: Arc::clone(bus), account: Arc::clone(account), reply_prefix, replies, calls }
    }

    pub(super) const fn bus(&self) -> &Arc<Bus> {
        &self.bus
    }

    pub(super) const fn account(&self) -> &Arc<Account> {
        &self.account
    }

    /// Whether a request on this subject would have a receiver.
    pub(super) fn has_receiver(&self, subject: &[u8]) -> bool {
        // `Publisher::has_interest` would not count the subscription of the API.
        self.map(subject).is_some_and(|subject| !self.account.interest.plan(&subject).1.is_empty())
    }

    /// `js_api_timeout`.
    pub(super) fn timeout(&self) -> Duration {
        super::settings(&self.bus.options()).js_api_timeout
    }

    /// The number of concurrent calls that one connection may start. It shrinks to one as the account gets busy, so
    /// that waiting for a slot does not use up `js_api_timeout`.
    pub(super) fn concurrency(&self) -> usize {
        (CALLS_MAX.saturating_sub(self.calls.running()) / 4).max(1)
    }

    /// Runs calls concurrently, and returns their results in order.
    pub(super) async fn join<T, E>(
        &self,
        calls: Vec<impl Future<Output = Result<T, E>>>,
    ) -> Result<Vec<T>, E> {
        futures::stream::iter(calls).buffered(self.concurrency()).try_collect().await
    }

    /// Applies the account's mappings, which may lead to another domain. `None` if they drop the message.
    pub(super) fn map<'a>(&self, subject: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let mappings = self.account.has_mappings().then(|| self.account.mappings()).flatten();
        match mappings.map(|all| all.select_internal(subject, &mut Random::new(rand::random()))) {
            None | Some(Mapped::Unchanged) => Some(subject.into()),
            Some(Mapped::To(mapped)) => Some(mapped.into()),
            Some(Mapped::Lost) => None,
        }
    }

    /// Sends a message that needs no reply.
    pub(super) fn notify(&self, publisher: &mut Publisher, subject: &[u8], payload: &[u8]) {
        self.post(publisher, subject, None, payload);
    }

    /// Sends a message on a reply subject of this server, which other servers may watch.
    pub(super) fn announce(&self, suffix: &str) {
        let subject = format!("{}{suffix}", self.reply_prefix);
        self.notify(&mut Publisher::new(Arc::clone(&self.bus)), subject.as_bytes(), b"{}");
    }

    /// Sends a message whose replies the caller receives itself. Returns whether it has a receiver.
    pub(super) fn post(
        &self,
        publisher: &mut Publisher,
        subject: &[u8],
        reply: Option<&[u8]>,
        payload: &[u8],
    ) -> bool {
        let Some(subject) = &self.map(subject) else { return false };
        publisher.send(&self.account, &Envelope { to: subject, subject, reply, headers: b"", payload }) > 0
    }

    /// Sends a request, whose reply notifies `wake`. Returns `None` if it has no receiver. The caller must flush.
    pub(super) fn send(
        &self,
        publisher: &mut Publisher,
        request: &Owned,
        kind: &str,
        wake: Option<&Arc<Notify>>,
    ) -> Option<Pending> {
        let subject = &self.map(request.subject())?;
        let token = self.replies.next.fetch_add(1, Relaxed);
        let (sender, receiver) = oneshot::channel();
        self.replies.waiting.lock().insert(token, (sender, wake.cloned()));
        let pending = Pending { token, receiver, replies: Arc::clone(&self.replies) };
        let reply = format!("{}{kind}.{token:x}", self.reply_prefix);
        let message = Message { subject, reply: Some(reply.as_bytes()), ..request.message() };
        (publisher.send_joined(&self.account, message) > 0).then_some(pending)
    }

    /// Sends an idempotent request until it is answered or `js_api_timeout` has passed.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        request: &Owned,
        kind: &str,
    ) -> Result<T, StoreError> {
        let timeout = self.timeout();
        let deadline = Instant::now() + timeout;
        let mut failure = None;
        let attempts = async {
            let _permit = self.calls.enter(Some(timeout)).await;
            // The reply to an earlier attempt still counts, since JetStream may only be slow.
            let mut earlier: Option<Pending> = None;
            let mut refusals = 0;
            loop {
                let mut sent = self.send(&mut Publisher::new(Arc::clone(&self.bus)), request, kind, None);
                let wait = if sent.is_some() { timeout / 2 } else { RETRY_PAUSE };
                let reply = tokio::select! {
                    biased;
                    Some(reply) = Pending::take(&mut earlier) => reply,
                    Some(reply) = Pending::take(&mut sent) => reply,
                    () = sleep(wait) => {
                        earlier = sent.or(earlier);
                        continue;
                    }
                };
                match decode(request, &reply) {
                    Err(error) if error.is_transient() => failure = Some(error),
                    outcome => return outcome,
                }
                refusals += 1;
                sleep(pause_after(refusals)).await;
            }
        };
        let outcome = timeout_at(deadline, attempts).await;
        outcome.map_err(|_| failure.unwrap_or_else(|| StoreError::Unavailable(quoted(request.subject()))))?
    }
}

/// A request that waits for its reply. Dropping it abandons the request.
#[derive(Debug)]
pub(super) struct Pending {
    token: u64,
    receiver: oneshot::Receiver<Vec<u8>>,
    replies: Arc<Replies>,
}

impl Pending {
    /// The reply, if it has arrived.
    pub(super) fn try_reply(&mut self) -> Option<Vec<u8>> {
        self.receiver.try_recv().ok()
    }

    /// Waits for the reply, and then empties `slot`. Cancel safe.
    async fn take(slot: &mut Option<Self>) -> Option<Vec<u8>> {
        let reply = (&mut slot.as_mut()?.receiver).await.ok();
        *slot = None;
        reply
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.replies.waiting.lock().remove(&self.token);
    }
}

type Waiter = (oneshot::Sender<Vec<u8>>, Option<Arc<Notify>>);

/// Passes replies to their requests, by the last token of the reply subject.
#[derive(Debug)]
struct Replies {
    id: u64,
    next: AtomicU64,
    waiting: Mutex<HashMap<u64, Waiter>>,
}

impl Handler for Replies {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) -> bool {
        let last = subject::tokens(delivery.routed_by).next_back().unwrap_or_default();
        let token = str::from_utf8(last).ok().and_then(|token| u64::from_str_radix(token, 16).ok());
        let token = token.filter(|_| delivery.origin.client().is_none());
        let Some((sender, wake)) = token.and_then(|token| self.waiting.lock().remove(&token)) else {
            return false;
        };
        // The request may have been abandoned just now.
        let _ = sender.send(delivery.message.payload[delivery.message.header_len..].to_vec());
        if let Some(wake) = wake {
            wake.notify_one();
        }
        true
    }
}

impl From<StoreError> for Close {
    /// nats-server reports storage failures as protocol violations too.
    fn from(error: StoreError) -> Self {
        Self::refuse(Reason::ServerUnavailable, error)
    }
}
