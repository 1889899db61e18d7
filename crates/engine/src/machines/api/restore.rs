//! `STREAM.RESTORE`: builds a stream from a backup that a client sends in chunks.
//!
//! The meta leader builds a draft, and the catalogue takes it once it is complete and durable. Until then it
//! is invisible, and a failure leaves nothing behind.

use std::sync::Arc;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::advisory::{RestoreComplete, RestoreCreate};
use api::jetstream::publish_scope::PublishScope;
use api::jetstream::request::{self, StreamRequest};
use api::jetstream::response;
use bytes::Bytes;
use jetstream::Stream;
use multiraft::NodeId;
use parking_lot::Mutex;

use super::context::{Ctx, encode};
use super::transfers::{Slot, Transfer, Transfers};
use crate::base::clock::api_time;
use crate::base::host::{Handler, Now, Outgoing};
use crate::base::message::{Inbound, Message, Outbound};
use crate::catalogue::Asset;
use crate::directory::AccountEntry;
use crate::peer::request::{ApiRequest, Itinerary, Stage};
use crate::planning::dead_letter_cycles;
use crate::runtime::advisory;
use crate::runtime::handlers::Subscriptions;
use crate::runtime::input::{ApiInput, Change, MetaInput, StreamChange, Task};
use crate::runtime::shared::Shared;
use crate::storage::draft::Draft;

const CHUNK_WITHIN: Duration = Duration::from_secs(5);
/// The charge for a waiting chunk in addition to its payload.
const CHUNK_OVERHEAD_BYTES: usize = 512;

pub(super) fn begin(ctx: Ctx, outgoing: &mut Outgoing, name: &str, transfers: &mut Transfers) {
    let mut config = match ctx.required_body::<request::Restore>() {
        Ok(body) => body.config,
        Err(error) => return ctx.answer::<response::StreamRestore>(outgoing, Err(error)),
    };
    if config.name.is_empty() {
        name.clone_into(&mut config.name);
    }
    let Some(slot) = transfers.begin(Transfer::Restore, &ctx.request.account) else {
        let error = ErrorCode::STREAM_RESTORE.because("too many concurrent restores");
        return ctx.answer::<response::StreamRestore>(outgoing, Err(error));
    };
    let request = Box::new(StreamRequest { config, pedantic: false, storage_given: true });
    let change = ctx.stream_change(name, StreamChange::Reserve(request.clone(), ctx.origin()));
    ctx.change(change, |ctx, outgoing, result| match result {
        Ok(Some(asset)) => {
            let shared = Arc::clone(&ctx.shared);
            shared.mailboxes.api.push(ApiInput::Task(Box::new(Restore::new(ctx, request, asset, slot))));
        }
        result => ctx.answer(outgoing, result.map(|_| response::StreamRestore::default())),
    });
}

/// The result of a background step.
enum Step {
    /// The draft is ready for the next chunk.
    Ready(Box<Draft>),
    Durable(Box<Draft>),
    Committed,
}

/// Receives the client's chunks and the results of background steps.
struct Inbox {
    shared: Arc<Shared>,
    account: Arc<AccountEntry>,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    chunks: budget::Queue<Inbound>,
    has_overflowed: bool,
    is_closed: bool,
    step: Option<Result<Step, ApiError>>,
}

impl Drop for Queue {
    fn drop(&mut self) {
        while let Some(mut chunk) = self.chunks.pop_front() {
            chunk.reply.abandon("its restore has ended");
        }
    }
}

impl Inbox {
    fn complete(&self, step: Result<Step, ApiError>) {
        self.queue.lock().step = Some(step);
        self.shared.mailboxes.api.push(ApiInput::Wake);
    }
}

impl Handler for Inbox {
    fn deliver(&self, message: &Message<'_>, _client: Option<u64>) -> bool {
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return false;
        }
        let (limits, bytes) = (self.account.limits.load(), CHUNK_OVERHEAD_BYTES + message.payload.len());
        // A client that waits for each answer is never refused.
        queue.has_overflowed = !queue.chunks.is_empty() && !limits.may_queue(queue.chunks.bytes(), bytes);
        queue.is_closed = queue.has_overflowed || message.reply.is_none() || message.payload.is_empty();
        if !queue.has_overflowed {
            queue.chunks.push_back(Inbound::copy(message), bytes, limits.queues());
        }
        self.shared.mailboxes.api.lock().push_optional(ApiInput::Wake);
        !queue.has_overflowed
    }
}

struct Restore {
    inbox: Arc<Inbox>,
    account: Arc<AccountEntry>,
    request: Box<StreamRequest>,
    /// The server that took the request.
    origin: NodeId,
    /// The initial request, until the draft is open.
    ctx: Option<Ctx>,
    /// `None` while a background step runs.
    draft: Option<Box<Draft>>,
    /// The reply subject of the chunk in progress.
    reply: Option<Bytes>,
    subscriptions: Subscriptions,
    /// Published at the end.
    advisory: RestoreComplete,
    deadline: Duration,
    _slot: Slot,
}

impl Restore {
    fn new(ctx: Ctx, request: Box<StreamRequest>, asset: Arc<Asset>, slot: Slot) -> Self {
        let (shared, account) = (Arc::clone(&ctx.shared), Arc::clone(&ctx.request.account));
        let (stream, start) = (asset.config.name.clone(), api_time(shared.now().wall));
        let outside = shared.isolated(&account);
        let (storage, payload_max) = (Arc::clone(&shared.storage), shared.settings.load().limits.payload_max);
        let scopes = PublishScope::read_all(&ctx.request.message.headers);
        let restore = Self {
            advisory: RestoreComplete {
                stream,
                start,
                end: start,
                bytes: 0,
                client: ctx.client(),
                domain: shared.domain(),
            },
            inbox: Arc::new(Inbox { shared, account: Arc::clone(&account), queue: Mutex::default() }),
            origin: ctx.origin(),
            ctx: Some(ctx),
            draft: None,
            reply: None,
            subscriptions: Subscriptions::default(),
            deadline: Duration::ZERO,
            _slot: slot,
            account,
            request,
        };
        restore.spawn(move || {
            Ok(Step::Ready(Box::new(Draft::open(storage, outside, asset, payload_max, scopes)?)))
        });
        restore
    }

    fn spawn(&self, step: impl FnOnce() -> Result<Step, ApiError> + Send + 'static) {
        let inbox = Arc::clone(&self.inbox);
        self.inbox.shared.host.spawn(Box::new(move || {
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(step));
            inbox.complete(
                result.unwrap_or_else(|_| Err(ErrorCode::STREAM_RESTORE.because("internal server error"))),
            );
        }));
    }

    /// Asks the client for the first or the next chunk.
    fn request_chunk(&mut self, outgoing: &mut Outgoing) {
        let account = &self.account.name;
        if let Some(reply) = self.reply.take() {
            outgoing.send(account, &Outbound::new(&reply, b"", b""));
        }
        let Some(mut ctx) = self.ctx.take() else { return };
        let RestoreComplete { stream, client, domain, .. } = self.advisory.clone();
        let deliver_subject = format!("$JS.SNAPSHOT.RESTORE.{stream}.{}", ctx.shared.unique_id());
        self.subscriptions
            .update(outgoing, account, vec![deliver_subject.clone()], None, || self.inbox.clone());
        let subject = format!("ADVISORY.STREAM.RESTORE_CREATE.{stream}");
        advisory::publish(&ctx.shared, outgoing, account, &subject, RestoreCreate { stream, client, domain });
        ctx.await_interest([deliver_subject.clone()]);
        ctx.answer(outgoing, Ok(response::StreamRestore { deliver_subject }));
    }

    /// Starts the step for the next chunk, if one has arrived.
    fn take_chunk(&mut self) {
        let mut queue = self.inbox.queue.lock();
        let Some(mut draft) = self.draft.take_if(|_| queue.has_overflowed || !queue.chunks.is_empty()) else {
            return;
        };
        let Inbound { mut reply, payload, .. } = queue.chunks.pop_front().unwrap_or_default();
        self.reply = reply.take();
        let refusal = if queue.has_overflowed {
            Some("too many unacknowledged chunks; wait for the answer to each".to_owned())
        } else {
            let (account, name) = (&self.account.name, &self.advisory.stream);
            self.reply.is_none().then(|| {
                format!("restore for stream '{account} > {name}' requires reply subject for each chunk")
            })
        };
        drop(queue);
        self.advisory.bytes += if refusal.is_none() { payload.len() as i64 } else { 0 };
        self.spawn(move || match refusal {
            Some(reason) => Err(ErrorCode::STREAM_RESTORE.because(reason)),
            None if payload.is_empty() => {
                draft.finish().map(|()| Step::Durable(draft)).map_err(|error| error.answer())
            }
            None => draft.push(&payload).map(|()| Step::Ready(draft)).map_err(|error| error.answer()),
        });
    }

    fn adopt(&self, mut draft: Box<Draft>) {
        let consumers = draft.consumer_configs();
        let guards = match dead_letter_cycles::check_restored(&self.account, &draft.asset.config, &consumers)
        {
            Ok(guards) => guards,
            Err(error) => {
                return self.spawn(move || {
                    drop(draft);
                    Err(error)
                });
            }
        };
        let (account, name) = (Arc::clone(&self.account), self.advisory.stream.clone());
        let change = Change::Stream {
            account,
            name,
            change: StreamChange::Adopt(self.request.clone(), draft, self.origin),
        };
        let inbox = Arc::clone(&self.inbox);
        let respond = Box::new(move |_: &mut Outgoing, result: Result<_, ApiError>| {
            drop(guards);
            inbox.complete(result.map(|_| Step::Committed).map_err(|error| {
                match ErrorCode::CLUSTER_NOT_LEADER.is(&error) {
                    true => ErrorCode::STREAM_RESTORE.because("the meta leader has changed; restore again"),
                    false => error,
                }
            }));
        });
        self.inbox.shared.mailboxes.meta.push(MetaInput::Change(Box::new(change), respond));
    }

    fn finish(&mut self, outgoing: &mut Outgoing, result: Result<(), ApiError>, now: Now) {
        let (shared, account, name) = (&self.inbox.shared, &self.account.name, &self.advisory.stream);
        if let Some(ctx) = self.ctx.take() {
            return ctx.answer(outgoing, result.map(|()| response::StreamRestore::default()));
        }
        self.subscriptions.clear(outgoing, account);
        let complete = RestoreComplete { end: api_time(now.wall), ..self.advisory.clone() };
        advisory::publish(
            shared,
            outgoing,
            account,
            &format!("ADVISORY.STREAM.RESTORE_COMPLETE.{name}"),
            complete,
        );
        if let Err(error) = result {
            tracing::warn!("JetStream restore of '{account} > {name}': {}", error.description);
            if let Some(reply) = &self.reply {
                outgoing
                    .send(account, &Outbound::new(reply, b"", &encode::<response::StreamCreate>(Err(error))));
            }
            return;
        }
        tracing::info!("JetStream restored stream '{account} > {name}'");
        let stage = Stage::Restored { name: name.clone() };
        let itinerary =
            Itinerary { path: format!("STREAM.CREATE.{name}"), stage: stage.clone(), ..Itinerary::default() };
        let message = Inbound { reply: self.reply.take().into(), ..Inbound::default() };
        Ctx::new(
            Arc::clone(shared),
            ApiRequest::new(Arc::clone(&self.account), itinerary, message, shared.now().monotonic),
        )
        .advance(stage);
    }
}

impl Task for Restore {
    fn poll(&mut self, _stream: Option<&mut Stream>, outgoing: &mut Outgoing, now: Now) -> Option<Duration> {
        if self.draft.is_none() {
            self.deadline = now.monotonic + CHUNK_WITHIN;
        }
        let step = self.inbox.queue.lock().step.take();
        match step {
            None => {}
            Some(Ok(Step::Ready(draft))) => {
                self.draft = Some(draft);
                self.request_chunk(outgoing);
            }
            Some(Ok(Step::Durable(draft))) => self.adopt(draft),
            Some(result) => {
                self.finish(outgoing, result.map(drop), now);
                return None;
            }
        }
        self.take_chunk();
        let Some(draft) = self.draft.take_if(|_| self.deadline <= now.monotonic) else {
            return Some(self.deadline);
        };
        tracing::warn!("restore for stream '{} > {}' is stalled", self.account.name, self.advisory.stream);
        self.subscriptions.clear(outgoing, &self.account.name);
        self.inbox.shared.host.spawn(Box::new(|| drop(draft)));
        None
    }
}
