//! The API machine: finds the server that owns each request, and there passes it to a shard or the meta machine.
//!
//! A request goes to exactly one server at a time, so it can be routed again when a leader has changed. The
//! owner answers the client directly.

mod backup;
mod cluster;
mod consumer;
mod context;
mod continuous_backup;
mod dead_letters;
mod digest;
mod list;
mod operation;
mod problems;
mod refusal;
mod removal;
mod removal_log;
mod rescue;
mod restore;
mod route;
mod stream;
mod transfers;
mod watchers;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::advisory::ApiLimitReached;
use api::jetstream::job_requests::Action;
use api::jetstream::response::{ConsumerList, LIST_LIMIT, MetaServerRemove, Paged};

use crate::base::host::{Machine, Now, Outgoing, Wait, Waker};
use crate::peer::request::{ApiRequest, Stage};
use crate::runtime::advisory;
use crate::runtime::input::{ApiInput, Change, Task};
use crate::runtime::shared::Shared;
use context::Ctx;
use operation::Call;
pub use operation::Operation;
use route::Route;

/// How often waiting requests are routed again without a reason to.
const RETRY_EVERY: Duration = Duration::from_millis(25);
/// After this many hops the servers disagree about the leader, and each delays the request.
const PROMPT_HOPS: u8 = 3;

pub(crate) struct Api {
    shared: Arc<Shared>,
    outgoing: Box<Outgoing>,
    /// Requests that wait for a leader or for the catalogue. They keep their memory permits.
    waiting: Vec<ApiRequest>,
    retry_at: Duration,
    lists: list::Lists,
    removal: removal::Removal,
    transfers: transfers::Transfers,
    tasks: Vec<(Duration, Box<dyn Task>)>,
    /// Dropped requests that an advisory has reported.
    reported_drops: u64,
    now: Now,
    is_finished: bool,
}

impl Api {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            outgoing: shared.host.publisher(),
            waiting: Vec::new(),
            retry_at: Duration::ZERO,
            lists: list::Lists::default(),
            removal: removal::Removal::default(),
            transfers: transfers::Transfers::default(),
            tasks: Vec::new(),
            reported_drops: 0,
            now: shared.now(),
            is_finished: false,
            shared,
        }
    }

    fn handle(&mut self, input: ApiInput) {
        match input {
            ApiInput::Request(request) => self.receive(*request),
            ApiInput::Retry(request) => self.delay(*request, ErrorCode::CLUSTER_NOT_AVAIL),
            ApiInput::ListItem { list, name, info } => {
                self.lists.receive(&mut *self.outgoing, list, name, info)
            }
            ApiInput::Watched(copy) => watchers::show(&self.shared, &mut *self.outgoing, &copy.0),
            ApiInput::Task(task) => self.tasks.push((Duration::ZERO, task)),
            ApiInput::Wake => self.retry_waiting(),
            ApiInput::Stop => self.is_finished = true,
        }
    }

    fn receive(&mut self, mut request: ApiRequest) {
        watchers::announce(&self.shared, &mut *self.outgoing, &request);
        if !self.removal.admit(&mut request, self.now.monotonic) {
            let error = ErrorCode::CLUSTER_SERVER_MEMBER_CHANGE_INFLIGHT.into();
            refusal::refuse_path(Ctx::new(Arc::clone(&self.shared), request), &mut *self.outgoing, error);
        } else if request.itinerary.hops <= PROMPT_HOPS {
            self.route(request);
        } else {
            self.delay(request, ErrorCode::CLUSTER_NOT_AVAIL);
        }
    }

    fn retry_waiting(&mut self) {
        for request in std::mem::take(&mut self.waiting) {
            self.route(request);
        }
    }

    fn route(&mut self, mut request: ApiRequest) {
        // A change is still carried out, because its client need not wait for the answer.
        if route::is_overdue(&self.shared, &request, self.now.monotonic) && request.is_read() {
            self.shared.counters.dropped_requests.fetch_add(1, Relaxed);
            return request.message.reply.abandon("its client has given up");
        }
        // Set before looking, so that no change is missed.
        self.shared.mailboxes.set_api_waiting(self.shared.config.clustered);
        let route = route::route(&self.shared, &mut request);
        request.is_leaderless = matches!(route, Route::Leaderless);
        match route {
            Route::Here | Route::Leaderless => self.dispatch(Ctx::new(Arc::clone(&self.shared), request)),
            Route::Confirm => {
                Ctx::new(Arc::clone(&self.shared), request).change(Change::Barrier, |ctx, _, result| {
                    match result {
                        Ok(_) => ctx.advance(Stage::Confirmed),
                        Err(_) => ctx.retry(),
                    }
                })
            }
            Route::To(node) if route::forward(&self.shared, &mut *self.outgoing, &request, node) => {
                request.message.reply.mark_forwarded()
            }
            Route::To(_) => self.delay(request, ErrorCode::CLUSTER_NOT_AVAIL),
            Route::Wait(code) => self.delay(request, code),
        }
    }

    /// Lets a request wait, or refuses it with `code` if it has waited long enough, here or on its whole way.
    fn delay(&mut self, mut request: ApiRequest, code: ErrorCode) {
        let since = *request.waiting_since.get_or_insert(self.now.monotonic);
        if self.now.monotonic < since + route::patience(&self.shared, &request, code)
            && !route::is_overdue(&self.shared, &request, self.now.monotonic)
        {
            if self.waiting.is_empty() {
                self.retry_at = self.now.monotonic + RETRY_EVERY;
            }
            return self.waiting.push(request);
        }
        let mut error = ApiError::from(code);
        if let Some(problem) = self.shared.cluster.load().problems.first() {
            error.description = format!("{}: {problem}", error.description);
        }
        let stage = request.itinerary.stage.clone();
        let (ctx, outgoing) = (Ctx::new(Arc::clone(&self.shared), request), &mut *self.outgoing);
        match stage {
            Stage::ListItem { .. } => list::send_item(ctx, outgoing, Err(error)),
            Stage::DeadLetters(batch) => dead_letters::fail(ctx, outgoing, *batch, error),
            // The deletion has committed, and the replica will follow.
            Stage::Deleted { name, .. } => stream::confirm_delete(ctx, outgoing, &name),
            _ => refusal::refuse_path(ctx, outgoing, error),
        }
    }

    fn dispatch(&mut self, ctx: Ctx) {
        let outgoing = &mut *self.outgoing;
        match ctx.request.itinerary.stage.clone() {
            Stage::Created { name } => return stream::finish_create(ctx, outgoing, &name, false),
            Stage::Restored { name } => return stream::finish_create(ctx, outgoing, &name, true),
            Stage::Updated { name, kind } => return stream::finish_update(ctx, outgoing, &name, kind),
            Stage::Deleted { name, group, remaining } => {
                return stream::finish_delete(ctx, name, group, remaining);
            }
            Stage::DeadLetters(batch) => return dead_letters::take_step(ctx, outgoing, batch),
            Stage::RemovalProposed(node) => return cluster::announce_removal(ctx, outgoing, node),
            Stage::ServerRemoved(_) => return ctx.answer(outgoing, Ok(MetaServerRemove::done())),
            Stage::RescueRefused(error) => return rescue::refuse(ctx, outgoing, error),
            Stage::ListItem { name, .. } => return list::item(ctx, outgoing, &name),
            _ => {}
        }
        let path = ctx.request.itinerary.path.clone();
        let call = Call::parse(&path);
        let refused = if ctx.request.account.is_system && ctx.request.is_health_check() {
            return self.lists.begin(ctx, outgoing, self.now);
        } else if ctx.request.account.is_system {
            return cluster::system_request(ctx, outgoing, &path);
        } else if continuous_backup::is_request(&path) {
            let error =
                ErrorCode::STREAM_GENERAL.because("backup requests need a user of the system account");
            return ctx.answer::<api::jetstream::response::System>(outgoing, Err(error));
        } else if call.is_some_and(|call| refusal::needs_cluster(call.operation))
            && !self.shared.config.clustered
        {
            ErrorCode::CLUSTER_REQUIRED
        } else if !ctx.request.account.is_enabled() {
            if self.shared.host.has_leafnodes(&ctx.request.account.name) {
                // JetStream on the other side may be answering.
                return ctx.ignore();
            }
            ErrorCode::NOT_ENABLED_FOR_ACCOUNT
        } else if let Some(name) = ctx.request.probed_stream().map(str::to_owned) {
            return stream::answer_probe(ctx, outgoing, &name);
        } else if !ctx.meets_level() {
            let error = call.and_then(|call| consumer::unreadable_create(&ctx, call.operation));
            return refusal::refuse_path(
                ctx,
                outgoing,
                error.unwrap_or_else(|| ErrorCode::REQUIRED_API_LEVEL.into()),
            );
        } else if let Some(call) = call {
            return self.account_request(ctx, call);
        } else {
            return ctx.ignore();
        };
        refusal::refuse_path(ctx, outgoing, refused.into());
    }

    fn account_request(&mut self, ctx: Ctx, call: Call<'_>) {
        let outgoing = &mut *self.outgoing;
        let [stream, name] = call.names();
        match call.operation {
            Operation::Info => list::account_info(ctx, outgoing),
            Operation::StreamCreate => stream::create(ctx, outgoing, stream),
            Operation::StreamUpdate => stream::update(ctx, outgoing, stream),
            Operation::StreamNames => list::stream_names(ctx, outgoing),
            Operation::StreamList | Operation::Problems => self.lists.begin(ctx, outgoing, self.now),
            Operation::StreamInfo => stream::info(ctx, outgoing, stream),
            Operation::StreamDelete => stream::delete(ctx, outgoing, stream),
            Operation::StreamPurge => stream::purge(ctx, outgoing, stream),
            Operation::StreamMsgGet | Operation::StreamMsgDelete
                if ctx.request.dead_letter_action().is_some() =>
            {
                dead_letters::begin(ctx, outgoing, stream)
            }
            Operation::StreamMsgGet => stream::get_message(ctx, outgoing, stream),
            Operation::StreamMsgDelete => stream::delete_message(ctx, outgoing, stream),
            Operation::StreamImport => stream::import(ctx, outgoing, stream),
            Operation::StreamSnapshot => backup::begin(ctx, outgoing, stream, &mut self.transfers),
            Operation::StreamRestore => restore::begin(ctx, outgoing, stream, &mut self.transfers),
            Operation::ConsumerCreate => {
                consumer::create(ctx, outgoing, stream, call.arguments[1], call.arguments[2])
            }
            Operation::ConsumerDurableCreate => consumer::create_durable(ctx, outgoing, stream, name),
            Operation::ConsumerNames => consumer::names(ctx, outgoing, stream),
            // Unlike a single nats-server, its cluster has an empty list for an unknown stream.
            Operation::ConsumerList if self.shared.config.clustered && ctx.stream(stream).is_err() => {
                let page = Paged { total: 0, offset: 0, limit: LIST_LIMIT };
                ctx.answer(outgoing, Ok(ConsumerList { page, ..ConsumerList::default() }));
            }
            Operation::ConsumerList => consumer::list(ctx, outgoing, stream),
            Operation::ConsumerInfo => consumer::info(ctx, outgoing, stream, name),
            Operation::ConsumerDelete => consumer::delete(ctx, outgoing, stream, name),
            Operation::ConsumerPause => consumer::pause(ctx, outgoing, stream, name),
            Operation::ConsumerUnpin => consumer::unpin(ctx, outgoing, stream, name),
            Operation::ConsumerReset => consumer::reset(ctx, outgoing, stream, name),
            Operation::JobsKeys => consumer::jobs(ctx, outgoing, Action::Keys, call),
            Operation::JobsList => consumer::jobs(ctx, outgoing, Action::List, call),
            Operation::JobsInfo => consumer::jobs(ctx, outgoing, Action::Info, call),
            Operation::JobsCancel => consumer::jobs(ctx, outgoing, Action::Cancel, call),
            _ => cluster::stream_request(ctx, outgoing, call),
        }
    }

    fn report_drops(&mut self) {
        let total = self.shared.counters.dropped_requests.load(Relaxed);
        let dropped = (total - std::mem::replace(&mut self.reported_drops, total)) as i64;
        if dropped > 0 {
            let body = ApiLimitReached {
                server: self.shared.config.server_name.clone(),
                domain: self.shared.domain(),
                dropped,
            };
            advisory::publish_system(&self.shared, &mut *self.outgoing, "ADVISORY.API.LIMIT_REACHED", body);
        }
    }
}

impl Machine for Api {
    fn turn(&mut self) {
        let mut inputs = VecDeque::new();
        self.shared.mailboxes.api.take(&mut inputs, false);
        self.now = self.shared.now();
        if self.retry_at <= self.now.monotonic {
            self.retry_waiting();
        }
        for input in inputs {
            self.handle(input);
        }
        self.tasks.retain_mut(|(due, task)| {
            task.poll(None, &mut *self.outgoing, self.now).map(|next| *due = next).is_some()
        });
        self.lists.expire(&mut *self.outgoing, self.now);
        self.report_drops();
        self.outgoing.flush();
    }

    fn wait(&mut self) -> Wait {
        if self.is_finished {
            return Wait::Finished;
        }
        let retry = (!self.waiting.is_empty()).then_some(self.retry_at);
        let tasks = self.tasks.iter().map(|(due, _)| *due);
        self.shared.mailboxes.api.wait(tasks.chain(retry).chain(self.lists.deadline()).min(), false)
    }

    fn set_waker(&self, waker: Waker) {
        self.shared.mailboxes.api.set_waker(waker);
    }
}
