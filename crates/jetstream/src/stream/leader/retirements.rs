//! Requests that delete a consumer or its dead-letter subject, and wait until its replayed jobs are dead letters again.

use std::collections::VecDeque;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use store::Timestamp;

use crate::consumer::Consumer;
use crate::request::{Request, Token};
use crate::stream::context::Context;
use crate::stream::state::ReplicatedState;

/// Most clients wait five seconds for an answer.
const WAIT_MAX: Duration = Duration::from_secs(4);

#[derive(Debug)]
struct Waiting {
    consumer: u64,
    token: Token,
    request: Request,
    /// The answer at `until`.
    error: ApiError,
    until: Timestamp,
}

/// The oldest is first. The API has charged their memory.
#[derive(Debug, Default)]
pub(super) struct Retirements(VecDeque<Waiting>);

/// The id of the consumer and a copy of the request, if that may have to wait.
pub(super) fn candidate(state: &ReplicatedState, request: &Request) -> Option<(u64, Request)> {
    let holder = |name| state.consumers.find(name).filter(|id| has_jobs(state, *id));
    Some(match request {
        Request::DeleteConsumer { consumer } => {
            (holder(consumer)?, Request::DeleteConsumer { consumer: consumer.clone() })
        }
        Request::CreateConsumer { config, if_new, action, pedantic } => (
            holder(config.effective_name())?,
            Request::CreateConsumer {
                config: config.clone(),
                if_new: if_new.clone(),
                action: *action,
                pedantic: *pedantic,
            },
        ),
        _ => return None,
    })
}

fn has_jobs(state: &ReplicatedState, id: u64) -> bool {
    state.consumers.get(id).map_or(0, Consumer::replayed_jobs) > 0
}

impl Retirements {
    /// Answers a request that has failed, unless it only has to wait for the jobs.
    pub(super) fn refuse_or_hold(
        &mut self,
        ctx: &mut Context<'_>,
        token: Token,
        candidate: Option<(u64, Request)>,
        error: ApiError,
    ) {
        match candidate.filter(|_| ErrorCode::CONSUMER_HAS_REPLAYED_JOBS.is(&error)) {
            Some((consumer, request)) => {
                let until = ctx.now().saturating_add(WAIT_MAX);
                self.0.push_back(Waiting { consumer, token, request, error, until });
            }
            None => ctx.reply(token, Err(error)),
        }
    }

    /// Takes a request whose consumer has no jobs left.
    #[inline]
    pub(super) fn pop_ready(&mut self, state: &ReplicatedState) -> Option<(Token, Request)> {
        let at = self.0.iter().position(|own| !has_jobs(state, own.consumer))?;
        self.0.remove(at).map(|own| (own.token, own.request))
    }

    pub(super) fn poll_timeout(&self) -> Option<Timestamp> {
        self.0.front().map(|own| own.until)
    }

    pub(super) fn handle_timeout(&mut self, ctx: &mut Context<'_>) {
        while let Some(overdue) = self.0.pop_front_if(|own| own.until <= ctx.now()) {
            ctx.reply(overdue.token, Err(overdue.error));
        }
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Token> {
        self.0.drain(..).map(|own| own.token)
    }
}
