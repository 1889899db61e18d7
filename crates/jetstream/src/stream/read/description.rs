//! Answers that describe consumers. Each needs its exact backlog, which may take many turns to count. So may a page of subjects.
//!
//! Monitoring must not time out meanwhile. Its lists leave out the consumers that are not counted in time, and those counts
//! continue for the next request.

use std::collections::VecDeque;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::ConsumerInfo;
use budget::Queue;
use store::Timestamp;

use super::health;
use super::subject_page::SubjectPage;
use crate::consumer::{Consumer, Leader};
use crate::effect::{Effect, Effects};
use crate::reader::Reader;
use crate::request::{Response, Token};
use crate::stream::context::Context;
use crate::stream::state::Notes;

/// The work of describing one consumer, in the unit of the meter.
const CONSUMER_WORK: u64 = 32;
/// How long monitoring waits for counts. Afterwards it takes as long again for the consumers that need no wait.
const MONITORING_WAIT: Duration = Duration::from_millis(1500);
/// A queue of this size refuses new requests. That is more than 10,000 requests about one consumer.
const QUEUE_BYTES_MAX: usize = 16 << 20;

/// An answer, and the subjects and consumers that it still lacks.
#[derive(Debug)]
pub(crate) struct Description {
    /// `None` if the answer has been sent, and only its counts continue.
    token: Option<Token>,
    response: Response,
    subjects: Option<Box<SubjectPage>>,
    consumers: VecDeque<u64>,
    pub(super) has_health: bool,
    /// When monitoring has asked for it. `None` for an answer that has to be complete.
    pub(in crate::stream) monitored_at: Option<Timestamp>,
    left_out: Vec<u64>,
    /// It has waited for a count.
    has_waited: bool,
}

impl Description {
    pub(crate) fn new(token: Token, response: Response, consumers: impl IntoIterator<Item = u64>) -> Self {
        Self {
            token: Some(token),
            response,
            subjects: None,
            consumers: consumers.into_iter().collect(),
            has_health: false,
            monitored_at: None,
            left_out: Vec::new(),
            has_waited: false,
        }
    }

    pub(crate) fn of_consumer(token: Token, id: u64) -> Self {
        Self::new(token, Response::Consumer(Box::default()), [id])
    }

    /// Adds the next subjects of a page to a stream's info, and keeps the rest of the page.
    pub(super) fn add_subjects(&mut self, ctx: &Context<'_>, page: Option<SubjectPage>) {
        if let Response::StreamPage { info, subjects } = &mut self.response {
            let rest = page.and_then(|page| page.advance(&*ctx.state.store, &mut info.state, subjects));
            self.subjects = rest.map(Box::new);
        }
    }

    fn is_list(&self) -> bool {
        !matches!(self.response, Response::Consumer(_) | Response::Reset { .. })
    }

    fn is_overdue(&self, ctx: &Context<'_>, wait: Duration) -> bool {
        self.is_list() && self.monitored_at.is_some_and(|at| at.saturating_add(wait) <= ctx.now())
    }

    /// The reader that counts for its next consumer.
    fn counter<'a>(&self, ctx: &'a Context<'_>) -> Option<&'a Reader> {
        ctx.state.consumers.get(*self.consumers.front()?).and_then(Consumer::leader).map(Leader::counter)
    }

    /// Sends the answer, or returns the rest for a later turn. Only a leader, which passes its `unlogged` notes, leaves a rest.
    pub(crate) fn advance(mut self, ctx: &mut Context<'_>, unlogged: Option<&Notes>) -> Option<Self> {
        let (may_wait, mut done) = (unlogged.is_some() && self.token != Some(Token::NoReply), 0);
        // A paused command is half applied.
        while let Some(page) = self.subjects.take_if(|_| !may_wait || !ctx.state.is_paused()) {
            self.add_subjects(ctx, Some(*page));
            if may_wait && ctx.state.store.is_step_spent() {
                break;
            }
        }
        if self.subjects.is_some() {
            return Some(self);
        }
        if !self.left_out.is_empty() && self.is_overdue(ctx, 2 * MONITORING_WAIT) {
            self.left_out.extend(self.consumers.drain(..));
        }
        while let Some(&id) = self.consumers.front() {
            if may_wait && done > 0 && ctx.state.store.is_step_spent() {
                return Some(self);
            }
            let info = ctx.call_consumer(id, |consumer, ctx| {
                let waits = may_wait && consumer.on_leader(|leader| leader.count_backlog(ctx));
                (!waits).then(|| consumer.info(ctx))
            });
            match info {
                Some(Some(_)) if self.token.is_none() => {}
                Some(Some(info)) => self.add(ctx, unlogged, info),
                Some(None) if self.is_overdue(ctx, MONITORING_WAIT) => self.left_out.push(id),
                Some(None) => return Some(Self { has_waited: true, ..self }),
                None if self.is_list() => {}
                None => {
                    ctx.reply(self.token?, Err(ErrorCode::CONSUMER_NOT_FOUND.into()));
                    return None;
                }
            }
            self.consumers.pop_front();
            ctx.state.store.meter().spend(CONSUMER_WORK);
            done += 1;
        }
        if let Response::StreamPage { info, .. } = &mut self.response
            && let Some(own) = info.health.as_mut().filter(|_| done > 0 || !self.left_out.is_empty())
        {
            health::finish(ctx, own, self.left_out.len());
        }
        ctx.reply(self.token?, Ok(self.response));
        (!self.left_out.is_empty()).then(|| Self::without_answer(self.left_out))
    }

    /// A list that only counts the backlogs of these consumers.
    fn without_answer(consumers: Vec<u64>) -> Self {
        let response = Response::Consumers { total: 0, infos: Vec::new(), names: Vec::new() };
        Self { token: None, ..Self::new(Token::NoReply, response, consumers) }
    }

    fn add(&mut self, ctx: &mut Context<'_>, unlogged: Option<&Notes>, mut info: ConsumerInfo) {
        if let Some(unlogged) = unlogged.filter(|_| self.has_health) {
            let is_detailed = matches!(self.response, Response::Consumer(_));
            info.health = health::of_consumer(ctx, unlogged, &info, is_detailed).map(Box::new);
        }
        match &mut self.response {
            Response::Consumer(own) | Response::Reset { info: own, .. } => **own = info,
            Response::Consumers { infos, .. } => infos.push(info),
            Response::StreamPage { info: stream, .. } => {
                health::add_consumer(stream.health.get_or_insert_default(), info)
            }
            _ => {}
        }
    }

    fn size(&self) -> usize {
        size_of::<(Self, ConsumerInfo)>()
            + self.consumers.len() * size_of::<u64>()
            + self.subjects.as_ref().map_or(0, |page| page.bytes as usize)
    }
}

/// A leader's unfinished answers.
#[derive(Debug, Default)]
pub(crate) struct Descriptions {
    single: Queue<Description>,
    /// Only the first one and the overdue ones advance, so the others take little memory.
    lists: Queue<Description>,
}

impl Descriptions {
    /// Whether an answer about one consumer is unfinished.
    pub(crate) fn has_single(&self) -> bool {
        !self.single.is_empty()
    }

    /// Answers at once, as far as that is quick.
    pub(crate) fn begin(&mut self, ctx: &mut Context<'_>, unlogged: &Notes, description: Description) {
        if let Some(rest) = description.advance(ctx, Some(unlogged)) {
            self.push(ctx, rest);
        }
    }

    /// Like [`Self::begin`] for a request that has changed nothing. It waits if other requests have had this turn's share
    /// of work, and is refused if too many wait.
    pub(crate) fn schedule(&mut self, ctx: &mut Context<'_>, unlogged: &Notes, description: Description) {
        let Some(rest) = self.attempt(ctx, unlogged, description) else { return };
        let queue = if rest.is_list() { &self.lists } else { &self.single };
        if queue.bytes() < QUEUE_BYTES_MAX {
            self.push(ctx, rest);
        } else if let Some(token) = rest.token {
            ctx.reply(token, Err(ErrorCode::CLUSTER_NOT_AVAIL.into()));
        }
    }

    /// Advances an answer if it is its turn, and returns the rest.
    fn attempt(&self, ctx: &mut Context<'_>, unlogged: &Notes, own: Description) -> Option<Description> {
        let is_busy = ctx.state.store.is_step_spent() || own.is_list() && !self.lists.is_empty();
        if is_busy
            && (own.subjects.is_some() || !own.consumers.is_empty())
            && own.token != Some(Token::NoReply)
        {
            Some(own)
        } else {
            own.advance(ctx, Some(unlogged))
        }
    }

    fn push(&mut self, ctx: &Context<'_>, description: Description) {
        let (size, queue) =
            (description.size(), if description.is_list() { &mut self.lists } else { &mut self.single });
        queue.push_back(description, size, ctx.limits().queues());
    }

    /// Continues the answers. Returns true if another turn can do more.
    #[inline]
    pub(crate) fn advance(&mut self, ctx: &mut Context<'_>, unlogged: &Notes) -> bool {
        // A paused command is half applied. Lists continue anyway, because monitoring must not wait for a long purge.
        for _ in 0..if ctx.state.is_paused() { 0 } else { self.single.len() } {
            let Some(own) = self.single.pop_front() else { break };
            // Deliveries begin in this turn if the consumer has finished the count itself.
            let is_due = own.has_waited && !own.counter(ctx).is_some_and(Reader::is_unfinished);
            let rest =
                if is_due { own.advance(ctx, Some(unlogged)) } else { self.attempt(ctx, unlogged, own) };
            rest.into_iter().for_each(|rest| self.push(ctx, rest));
        }
        for position in 0..self.lists.len() {
            let Some(own) = self.lists.pop_front() else { break };
            let is_due = position == 0 || own.is_overdue(ctx, MONITORING_WAIT);
            let rest = if is_due { own.advance(ctx, Some(unlogged)) } else { Some(own) };
            rest.into_iter().for_each(|rest| self.push(ctx, rest));
        }
        let mut next = self.single.iter().chain(self.lists.iter().next());
        next.any(|own| !own.counter(ctx).is_some_and(Reader::is_waiting))
            || self.lists.iter().any(|own| own.is_overdue(ctx, MONITORING_WAIT))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.single.is_empty() && self.lists.is_empty()
    }

    pub(crate) fn refuse(&mut self, effects: &mut Effects, error: &ApiError) {
        while let Some(own) = self.single.pop_front().or_else(|| self.lists.pop_front()) {
            own.token.into_iter().for_each(|token| effects.push(Effect::Reply(token, Err(error.clone()))));
        }
    }
}
