//! Answers that describe consumers. Each needs its exact backlog, which may take many turns to count.

use std::collections::VecDeque;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::ConsumerInfo;
use budget::Queue;

use super::health;
use crate::consumer::{Consumer, Leader};
use crate::effect::{Effect, Effects};
use crate::reader::Reader;
use crate::request::{Response, Token};
use crate::stream::context::Context;
use crate::stream::state::Notes;

/// The consumers that one answer gets in a turn.
const TURN_CONSUMERS: usize = 1024;

/// An answer, and the consumers that it still lacks.
#[derive(Debug)]
pub(crate) struct Description {
    token: Token,
    response: Response,
    consumers: VecDeque<u64>,
    pub(super) has_health: bool,
    /// It has waited for a count.
    has_waited: bool,
}

impl Description {
    pub(crate) fn new(token: Token, response: Response, consumers: impl IntoIterator<Item = u64>) -> Self {
        Self {
            token,
            response,
            consumers: consumers.into_iter().collect(),
            has_health: false,
            has_waited: false,
        }
    }

    pub(crate) fn of_consumer(token: Token, id: u64) -> Self {
        Self::new(token, Response::Consumer(Box::default()), [id])
    }

    fn is_list(&self) -> bool {
        !matches!(self.response, Response::Consumer(_) | Response::Reset { .. })
    }

    /// The reader that counts for its next consumer.
    fn counter<'a>(&self, ctx: &'a Context<'_>) -> Option<&'a Reader> {
        ctx.state.consumers.get(*self.consumers.front()?).and_then(Consumer::leader).map(Leader::counter)
    }

    /// Sends the answer, or returns the rest for a later turn. Only a leader, which passes its `unlogged` notes, leaves a rest.
    pub(crate) fn advance(mut self, ctx: &mut Context<'_>, unlogged: Option<&Notes>) -> Option<Self> {
        let (may_wait, mut done) = (unlogged.is_some() && self.token != Token::NoReply, 0);
        while let Some(&id) = self.consumers.front() {
            if may_wait && done > 0 && (done == TURN_CONSUMERS || ctx.state.store.is_step_spent()) {
                return Some(self);
            }
            let info = ctx.call_consumer(id, |consumer, ctx| {
                let waits = may_wait && consumer.on_leader(|leader| leader.count_backlog(ctx));
                (!waits).then(|| consumer.info(ctx))
            });
            match info {
                Some(Some(info)) => self.add(ctx, unlogged, info),
                Some(None) => return Some(Self { has_waited: true, ..self }),
                None if self.is_list() => {}
                None => {
                    ctx.reply(self.token, Err(ErrorCode::CONSUMER_NOT_FOUND.into()));
                    return None;
                }
            }
            self.consumers.pop_front();
            done += 1;
        }
        if let Response::StreamPage { info, .. } = &mut self.response
            && let Some(own) = info.health.as_mut().filter(|_| done > 0)
        {
            health::finish(ctx, own);
        }
        ctx.reply(self.token, Ok(self.response));
        None
    }

    fn add(&mut self, ctx: &mut Context<'_>, unlogged: Option<&Notes>, mut info: ConsumerInfo) {
        if let Some(unlogged) = unlogged.filter(|_| self.has_health) {
            info.health = health::of_consumer(ctx, unlogged, &info).map(Box::new);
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
        size_of::<(Self, ConsumerInfo)>() + self.consumers.len() * size_of::<u64>()
    }
}

/// A leader's unfinished answers.
#[derive(Debug, Default)]
pub(crate) struct Descriptions {
    single: Queue<Description>,
    /// Only the first one advances, so the others take little memory.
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

    /// Like [`Self::begin`], unless other requests have had this turn's share of work.
    pub(crate) fn schedule(&mut self, ctx: &mut Context<'_>, unlogged: &Notes, description: Description) {
        let is_busy = ctx.state.store.is_step_spent() || description.is_list() && !self.lists.is_empty();
        if is_busy && !description.consumers.is_empty() && description.token != Token::NoReply {
            self.push(ctx, description);
        } else {
            self.begin(ctx, unlogged, description);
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
            if is_due { self.begin(ctx, unlogged, own) } else { self.schedule(ctx, unlogged, own) }
        }
        if let Some(rest) = self.lists.pop_front().and_then(|list| list.advance(ctx, Some(unlogged))) {
            let size = rest.size();
            self.lists.push_front(rest, size, ctx.limits().queues());
        }
        self.single
            .iter()
            .chain(self.lists.iter().next())
            .any(|own| !own.counter(ctx).is_some_and(Reader::is_waiting))
    }

    pub(crate) fn refuse(&mut self, effects: &mut Effects, error: &ApiError) {
        while let Some(own) = self.single.pop_front().or_else(|| self.lists.pop_front()) {
            effects.push(Effect::Reply(own.token, Err(error.clone())));
        }
    }
}
