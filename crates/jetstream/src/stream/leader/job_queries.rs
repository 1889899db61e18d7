//! The unfinished requests about the keys and jobs of consumers. Only the oldest advances, so the others take little memory.

use std::collections::VecDeque;
use std::task::Poll;

use api::ApiError;
use api::error::jetstream::ErrorCode;

use super::pending::PendingCommand;
use super::proposer::Proposer;
use super::validate::staged_error;
use crate::consumer::JobQuery;
use crate::request::{JobRequest, Response, Token};
use crate::stream::context::Context;
use crate::stream::read::find_consumer;

/// Further requests are refused.
const WAITING_MAX: usize = 1024;

/// Each with the id of its consumer.
#[derive(Debug, Default)]
pub(super) struct JobQueries(VecDeque<(Token, u64, JobQuery)>);

impl JobQueries {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the oldest request cancels jobs.
    #[inline]
    pub(super) fn is_cancelling(&self) -> bool {
        self.0.front().is_some_and(|(.., query)| query.is_cancel())
    }

    pub(super) fn begin(&mut self, ctx: &mut Context<'_>, token: Token, request: JobRequest) {
        let begun = find_consumer(&ctx.state, &request.consumer).and_then(|id| {
            if ctx.state.rules.is_staged {
                return Err(staged_error());
            } else if self.0.len() >= WAITING_MAX {
                return Err(ErrorCode::STREAM_TOO_MANY_REQUESTS.into());
            }
            let query = ctx
                .call_consumer(id, |own, ctx| own.on_leader(|leader| Some(leader.begin_query(ctx, request))));
            Ok((token, id, query.flatten().ok_or_else(not_found)??))
        });
        match begun {
            Ok(query) => self.0.push_back(query),
            Err(error) => ctx.reply(token, Err(error)),
        }
    }

    /// Returns true if another turn can do more.
    pub(super) fn advance(&mut self, ctx: &mut Context<'_>, proposer: &mut Proposer) -> bool {
        while let Some((_, id, query)) = self.0.front_mut() {
            // A cancellation must follow these commands in the state as it does in the log. Their end brings another turn.
            if query.is_cancel() && (ctx.state.is_paused() || proposer.pending.has_consumer_changes()) {
                return false;
            }
            let polled = ctx.call_consumer(*id, |own, ctx| {
                own.on_leader(|leader| Some(leader.advance_query(ctx, query)))
            });
            let Poll::Ready(result) = polled.flatten().unwrap_or_else(|| Poll::Ready(Err(not_found())))
            else {
                return !query.is_waiting();
            };
            let Some((token, _, query)) = self.0.pop_front() else { break };
            let (start, is_cancel) = (ctx.env.effects.queue.len(), query.is_cancel());
            if is_cancel {
                proposer.propose_consumer_states(ctx);
            }
            match result.map(|()| Response::Jobs(Box::new(query.page))) {
                Ok(answer) if is_cancel && !proposer.pending.is_empty() => {
                    proposer.pending.push(PendingCommand::Reply(token, Box::new(answer)));
                }
                answer => ctx.reply(token, answer),
            }
            ctx.charge_answers(start);
        }
        false
    }

    /// Removes all requests.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Token> {
        self.0.drain(..).map(|(token, ..)| token)
    }
}

fn not_found() -> ApiError {
    ErrorCode::CONSUMER_NOT_FOUND.into()
}
