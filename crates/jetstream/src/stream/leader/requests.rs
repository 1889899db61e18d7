//! Orders API requests among the pending commands, and handles those that change the stream.
//!
//! A request sees the effect of all input that arrived before it, so it may wait until that is applied.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::{ConsumerAction, ConsumerConfig};
use api::jetstream::request::{MsgGet, Purge};
use api::jetstream::stream::{Retention, SEQUENCE_MAX, StreamConfig};
use budget::Permit;
use store::Timestamp;

use super::consumer_requests::{Creation, Handled};
use super::pending::PendingCommand;
use super::publish::Input;
use super::validate::{View, staged_error};
use super::{Leader, consumer_requests as consumers, import, replay, retirements};
use crate::command::Command;
use crate::consumer::Consumer;
use crate::request::{Request, Response, Token, check_purge};
use crate::stream::context::Context;
use crate::stream::read;
use crate::stream::read::direct::{self, PendingGets};

impl Leader {
    pub(crate) fn handle_request(
        &mut self,
        ctx: &mut Context<'_>,
        gets: &mut PendingGets,
        token: Token,
        request: Request,
    ) {
        if !self.holds_input(&ctx.state) {
            return self.order_request(ctx, gets, token, request);
        }
        if let Some(bytes) = admit(ctx, &request, self.waiting.bytes()) {
            self.waiting.push_back(Input::Request(token, Box::new(request)), bytes, ctx.limits().queues());
        }
    }

    /// Executes a request, or queues it behind the pending commands.
    pub(super) fn order_request(
        &mut self,
        ctx: &mut Context<'_>,
        gets: &mut PendingGets,
        token: Token,
        request: Request,
    ) {
        // The timer may be late, and the info must not count messages that have expired.
        if matches!(request, Request::StreamInfo(_)) && !ctx.state.rules.is_staged {
            self.expirer.handle_timeout(ctx, &mut self.proposer);
            self.info_awaits_expiry(ctx);
        }
        if !self.must_wait(ctx, &request) {
            self.execute(ctx, gets, token, request);
        } else if let Some(bytes) = admit(ctx, &request, self.proposer.pending.requests() * size(&request)) {
            let permit = Permit::new(ctx.limits().queues(), bytes as u64);
            self.proposer.pending.push(PendingCommand::Request(token, Box::new((request, permit))));
        }
    }

    fn must_wait(&mut self, ctx: &mut Context<'_>, request: &Request) -> bool {
        match request {
            // No command changes it.
            Request::Lineage { .. } => false,
            // The log orders these.
            Request::UpdateStream { .. }
            | Request::Purge(_)
            | Request::DeleteMessage { .. }
            | Request::DeleteMessages(_) => false,
            Request::DirectGet { request, .. } if is_unaffected(&self.proposer.view(ctx), request) => false,
            // Under the other policies, acks remove messages.
            _ if ctx.state.config().retention != Retention::Limits || awaits_ack(ctx, request) => {
                self.proposer.propose_consumer_states(ctx);
                !self.proposer.pending.is_empty()
            }
            _ => self.proposer.pending.has_changes(),
        }
    }

    /// Executes the requests that no longer wait. A change of the consumers holds up the requests after it.
    #[inline]
    pub(crate) fn execute_ready_requests(&mut self, ctx: &mut Context<'_>, gets: &mut PendingGets) {
        if self.watchers.is_held_up {
            self.repeat_oldest_watcher(ctx, gets);
        }
        // A cancellation goes before the next change of the consumers, or it could wait forever.
        if self.job_queries.is_cancelling() {
            self.continue_job_queries(ctx);
        }
        while let Some(waiting) = self.proposer.pending.pop_request() {
            match waiting {
                PendingCommand::Reply(token, response) => ctx.reply(token, Ok(*response)),
                PendingCommand::UpdateReply(reply) => self.continue_update_reply(ctx, reply),
                PendingCommand::Request(token, request)
                    if matches!(request.0, Request::StreamInfo(_)) && self.info_awaits_expiry(ctx) =>
                {
                    self.proposer.pending.push(PendingCommand::Request(token, request));
                }
                PendingCommand::Request(token, request) if !self.proposer.pending.has_consumer_changes() => {
                    self.execute(ctx, gets, token, request.0);
                }
                held_up => self.proposer.pending.push(held_up),
            }
        }
    }

    /// Executes a request against the applied state.
    pub(crate) fn execute(
        &mut self,
        ctx: &mut Context<'_>,
        gets: &mut PendingGets,
        token: Token,
        request: Request,
    ) {
        let (proposer, retirement) = (&mut self.proposer, retirements::candidate(&ctx.state, &request));
        let handled = match request {
            Request::Purge(_)
            | Request::DeleteMessage { .. }
            | Request::DeleteMessages(_)
            | Request::ReturnLetters(_)
            | Request::CreateConsumer { .. }
            | Request::ResetConsumer { .. }
                if ctx.state.rules.is_staged =>
            {
                Err(staged_error())
            }
            Request::UpdateStream { config, version } => self.update(ctx, token, &config, version),
            Request::Purge(purge) => self.purge(ctx, token, &purge),
            Request::DeleteMessage { sequence, erase } => self.delete_message(ctx, token, sequence, erase),
            Request::DeleteMessages(sequences) => self.delete_messages(ctx, token, &sequences),
            Request::ReplayEpoch { consumer } => replay::epoch(ctx, &consumer),
            Request::ReturnLetters(request) => replay::take_back(ctx, proposer, token, &request),
            Request::SettleReplay { consumer, ids } => replay::settle(ctx, proposer, token, &consumer, &ids),
            Request::DismissLetters { consumer, count } => replay::dismiss(ctx, proposer, &consumer, count),
            Request::Import { import, payload_max } => {
                let proposed =
                    import::handle(ctx, proposer, &mut self.import_parts, token, *import, payload_max);
                proposed.map(|is_proposed| (!is_proposed).then(|| self.stream_response(ctx)))
            }
            Request::CreateConsumer { config, if_new, action, pedantic } => {
                let config = if_new
                    .filter(|own| ctx.state.consumers.find(own.effective_name()).is_none())
                    .unwrap_or(config);
                self.create_consumer(ctx, token, config, action, pedantic).map(|()| None)
            }
            Request::DeleteConsumer { consumer } => consumers::delete(ctx, proposer, token, &consumer),
            Request::PauseConsumer { consumer, until } => {
                consumers::pause(ctx, proposer, token, &consumer, until)
            }
            Request::UnpinConsumer { consumer, group } => consumers::unpin(ctx, &consumer, &group),
            Request::ResetConsumer { consumer, sequence } => {
                consumers::reset(ctx, proposer, token, &consumer, sequence)
            }
            Request::Jobs(request) => return self.job_queries.begin(ctx, token, *request),
            Request::StreamInfo(_)
            | Request::WithHealth(..)
            | Request::Lineage { .. }
            | Request::GetMessage(_)
            | Request::DirectGet { .. }
            | Request::ConsumerInfo { .. }
            | Request::ListConsumers { .. } => return self.schedule_read(ctx, gets, token, request),
        };
        match handled {
            Ok(None) => {}
            Ok(Some(response)) => ctx.reply(token, Ok(response)),
            Err(error) => self.retirements.refuse_or_hold(ctx, token, retirement, error),
        }
    }

    fn create_consumer(
        &mut self,
        ctx: &mut Context<'_>,
        token: Token,
        config: Box<ConsumerConfig>,
        action: ConsumerAction,
        pedantic: bool,
    ) -> Result<(), ApiError> {
        let (proposer, request) = (&mut self.proposer, (&*config, action, pedantic));
        if self.returned.replace(ctx, proposer, token, request) {
            return Ok(());
        }
        match consumers::create(ctx, proposer, &mut self.watchers, token, request)? {
            Creation::Proposed => {}
            Creation::Unchanged(id) => {
                let description = read::Description::of_consumer(token, id);
                self.descriptions.schedule(ctx, &proposer.tallies.changed, description);
            }
            Creation::Waits => {
                self.watchers
                    .waiting
                    .push_back((token, Request::CreateConsumer { config, if_new: None, action, pedantic }));
            }
        }
        Ok(())
    }

    /// Repeats the oldest request that waits for a listing. Returns true if another turn can do more.
    pub(crate) fn continue_watchers(&mut self, ctx: &mut Context<'_>, gets: &mut PendingGets) -> bool {
        // The end of a paused command or of a change of the consumers brings another turn.
        if self.watchers.waiting.is_empty() || ctx.state.is_paused() {
            return false;
        }
        self.repeat_oldest_watcher(ctx, gets);
        !self.watchers.waiting.is_empty() && !self.watchers.is_held_up
    }

    /// A request that a change of the consumers holds up goes before the next such change, or it could wait forever.
    fn repeat_oldest_watcher(&mut self, ctx: &mut Context<'_>, gets: &mut PendingGets) {
        self.watchers.is_held_up = self.proposer.pending.has_consumer_changes();
        if self.watchers.is_held_up {
            return;
        }
        let mut waiting = std::mem::take(&mut self.watchers.waiting);
        if let Some((token, request)) = waiting.pop_front() {
            self.execute(ctx, gets, token, request);
        }
        self.watchers.waiting.drain(..).for_each(|unfinished| waiting.push_front(unfinished));
        self.watchers.waiting = waiting;
    }

    fn schedule_read(
        &mut self,
        ctx: &mut Context<'_>,
        gets: &mut PendingGets,
        token: Token,
        request: Request,
    ) {
        if self.reads.is_empty() && !ctx.state.store.is_step_spent() {
            self.answer_read(ctx, gets, token, request, None);
        } else if let Some(bytes) = admit(ctx, &request, self.reads.bytes()) {
            self.reads.push_back((token, request), bytes, ctx.limits().queues());
        }
    }

    /// Answers the waiting reads until the meter is spent. Returns true if more are left.
    pub(crate) fn continue_reads(&mut self, ctx: &mut Context<'_>, gets: &mut PendingGets) -> bool {
        // A paused command is half applied. Its end brings another turn.
        if ctx.state.is_paused() {
            return false;
        }
        while !ctx.state.store.is_step_spent()
            && let Some((token, request)) = self.reads.pop_front()
        {
            self.answer_read(ctx, gets, token, request, None);
        }
        !self.reads.is_empty()
    }

    /// Whether reads, watchers or descriptions wait for a later turn.
    #[inline]
    pub(crate) fn has_waiting_reads(&self) -> bool {
        !self.reads.is_empty()
            || !self.watchers.waiting.is_empty()
            || !self.descriptions.is_empty()
            || !self.job_queries.is_empty()
    }

    /// Continues the requests about keys and jobs. Returns true if another turn can do more.
    pub(crate) fn continue_job_queries(&mut self, ctx: &mut Context<'_>) -> bool {
        self.job_queries.advance(ctx, &mut self.proposer)
    }

    /// Continues the answers that describe consumers. Returns true if another turn can do more.
    pub(crate) fn continue_descriptions(&mut self, ctx: &mut Context<'_>) -> bool {
        self.descriptions.advance(ctx, &self.proposer.tallies.changed)
    }

    /// Answers a read without waiting for other input. `monitored_at` is the time of a request of monitoring.
    pub(crate) fn answer_read(
        &mut self,
        ctx: &mut Context<'_>,
        gets: &mut PendingGets,
        token: Token,
        request: Request,
        monitored_at: Option<Timestamp>,
    ) {
        if let Request::Jobs(request) = request {
            return self.job_queries.begin(ctx, token, *request);
        }
        let start = ctx.env.effects.queue.len();
        let info = |ctx: &Context<'_>| self.stream_info(&ctx.state, ctx.health, ctx.now());
        let unlogged = &self.proposer.tallies.changed;
        if let Some(mut description) = read::answer(ctx, gets, token, request, Some(unlogged), info) {
            description.monitored_at = monitored_at;
            self.descriptions.schedule(ctx, unlogged, description);
        }
        ctx.charge_answers(start);
    }

    fn update(
        &mut self,
        ctx: &mut Context<'_>,
        token: Token,
        config: &StreamConfig,
        version: u64,
    ) -> Handled {
        if ctx.state.is_outdated(version) {
            self.answer_update(ctx, token);
            return Ok(None);
        }
        let encoded = serde_json::to_vec(config).map_err(|error| ErrorCode::STREAM_UPDATE.because(error))?;
        self.sources.prepare_update(ctx, &mut self.proposer);
        self.proposer.propose(
            ctx,
            &Command::Update { config: &encoded, version },
            PendingCommand::Removal(Some(token)),
        );
        // An update in the first entry moves an unused stream to its `first_seq`. The entry's end is not known
        // here, so the move is made explicit.
        if ctx.state.history.is_before_first_entry() && self.proposer.pending.last_sequence() == 0 {
            self.proposer.propose_first_sequence(ctx, config.first_seq);
        }
        Ok(None)
    }

    fn purge(&mut self, ctx: &mut Context<'_>, token: Token, purge: &Purge) -> Handled {
        check_purge(purge)?;
        check_purgeable(ctx.state.config())?;
        let filter = purge.filter.as_bytes();
        // An unfiltered purge also uses up the sequences below its bound.
        if (filter.is_empty() || filter == b">") && purge.seq > 0 {
            if purge.seq > SEQUENCE_MAX {
                let reason = format_args!("sequence can not be above {SEQUENCE_MAX}");
                return Err(ErrorCode::STREAM_PURGE_FAILED.because(reason));
            }
            self.proposer.pending.skip_to(purge.seq - 1);
        }
        // A purge that keeps the newest messages, such as those after the ack floor, keeps the replayed jobs too.
        if purge.keep == 0 && purge.seq == 0 {
            let is_purged = |subject: &[u8]| filter.is_empty() || subject::matches(subject, filter);
            let holders = ctx.state.consumers.iter_with_ids().filter(|(_, own)| own.replayed_jobs() > 0);
            for id in Vec::from_iter(holders.map(|(id, _)| id)) {
                ctx.call_consumer(id, |consumer, ctx| {
                    consumer.on_leader(|leader| leader.purge_replayed(ctx, is_purged))
                });
                self.proposer.propose_consumer_states(ctx);
            }
        }
        let command = Command::Purge { filter, below: purge.seq, keep: purge.keep };
        self.proposer.propose(ctx, &command, PendingCommand::Removal(Some(token)));
        Ok(None)
    }

    fn delete_message(&mut self, ctx: &mut Context<'_>, token: Token, sequence: u64, erase: bool) -> Handled {
        check_deletable(ctx.state.config())?;
        self.proposer.propose(
            ctx,
            &Command::Remove { sequence, erase },
            PendingCommand::Removal(Some(token)),
        );
        Ok(None)
    }

    fn delete_messages(&mut self, ctx: &mut Context<'_>, token: Token, sequences: &[u64]) -> Handled {
        check_deletable(ctx.state.config())?;
        for (&sequence, number) in sequences.iter().zip(1..) {
            let pending = PendingCommand::Deletion((number == sequences.len()).then_some(token));
            self.proposer.propose(ctx, &Command::Remove { sequence, erase: false }, pending);
        }
        Ok(sequences.is_empty().then_some(Response::Purged(0)))
    }
}

/// Refuses the deletion of a message if the configuration forbids it.
pub fn check_deletable(config: &StreamConfig) -> Result<(), ApiError> {
    if config.sealed {
        return Err(ErrorCode::STREAM_SEALED.into());
    }
    if config.deny_delete {
        return Err(ErrorCode::STREAM_MSG_DELETE_FAILED.because("message delete not permitted"));
    }
    Ok(())
}

/// Refuses a purge that the configuration forbids.
pub fn check_purgeable(config: &StreamConfig) -> Result<(), ApiError> {
    if config.sealed {
        return Err(ErrorCode::STREAM_SEALED.into());
    }
    if config.deny_purge {
        return Err(ErrorCode::STREAM_PURGE_FAILED.because("stream purge not permitted"));
    }
    Ok(())
}

/// Whether the request asks about a consumer whose state shows a large ack only once that is applied.
fn awaits_ack(ctx: &Context<'_>, request: &Request) -> bool {
    let (Request::ConsumerInfo { consumer } | Request::ResetConsumer { consumer, .. }) = request else {
        return false;
    };
    let consumers = &ctx.state.consumers;
    consumers
        .find(consumer)
        .and_then(|id| consumers.get(id))
        .and_then(Consumer::leader)
        .is_some_and(|own| own.has_deferred_ack())
}

/// Whether a direct get asks for one message that no pending command can change. Reads of a key-value bucket
/// thus do not wait for writes to other keys.
fn is_unaffected(view: &View<'_>, request: &MsgGet) -> bool {
    let has_removals = view.has_removals() || view.pending.has_removing_acks();
    if request.batch != 0 || !request.multi_last.is_empty() || has_removals {
        return false;
    }
    match request.last_by_subj.as_bytes() {
        b"" => {
            request.next_by_subj.is_empty()
                && (1..=view.state.store.state().last_sequence).contains(&request.seq)
        }
        subject => !subject::has_wildcard(subject) && view.pending.subject(subject).is_none(),
    }
}

/// Returns the charge for a request that joins a queue of `queued` bytes, or refuses a direct get that does not fit.
fn admit(ctx: &mut Context<'_>, request: &Request, queued: usize) -> Option<usize> {
    let bytes = size(request);
    if let Request::DirectGet { reply, .. } = request
        && !ctx.limits().may_queue(queued, bytes)
    {
        direct::send_status(ctx.env.effects, reply.clone(), direct::BUSY);
        return None;
    }
    Some(bytes)
}

/// The API has charged all requests except direct gets.
fn size(request: &Request) -> usize {
    let Request::DirectGet { reply, request: get } = request else { return 0 };
    let subjects = get.multi_last.iter().chain([&get.last_by_subj, &get.next_by_subj]);
    size_of::<Request>()
        + size_of::<MsgGet>()
        + reply.len()
        + subjects.map(|subject| size_of::<String>() + subject.len()).sum::<usize>()
}
