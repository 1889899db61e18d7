//! Routes a client's publish to validation or to its batch, in arrival order.
//!
//! A publish whose validation depends on a pending removal waits here. The driver holds later messages back.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use bytes::Bytes;

use super::batch::is_fast_reply;
use super::message::{Publish, PublishRequest};
use super::proposer::ack_subject;
use super::pub_ack::{Ack, DetailedAck};
use super::validate::{self, Rejection, View};
use super::{Leader, dead_letters, reach, request_info};
use crate::headers::Known;
use crate::request::{Request, Token};
use crate::stream::context::Context;
use crate::stream::read::direct::PendingGets;

/// Input that waits for a pending removal.
#[derive(Debug)]
pub(super) enum Input {
    Publish(Publish),
    Request(Token, Box<Request>),
}

impl Leader {
    #[inline]
    pub(crate) fn handle_publish(&mut self, ctx: &mut Context<'_>, publish: Publish) {
        let waiting =
            if self.holds_input(&ctx.state) { Some(publish) } else { self.try_publish(ctx, publish) };
        if let Some(publish) = waiting {
            let bytes = publish.headers.len() + publish.payload.len();
            self.waiting.push_back(Input::Publish(publish), bytes, ctx.limits().queues());
        }
    }

    /// Handles the oldest waiting input. Returns false if there is none, or if it must wait again.
    pub(super) fn retry_waiting(&mut self, ctx: &mut Context<'_>, gets: &mut PendingGets) -> bool {
        match self.waiting.pop_front() {
            None => return false,
            Some(Input::Request(token, request)) => self.order_request(ctx, gets, token, *request),
            Some(Input::Publish(publish)) => {
                if let Some(publish) = self.try_publish(ctx, publish) {
                    let bytes = publish.headers.len() + publish.payload.len();
                    self.waiting.push_front(Input::Publish(publish), bytes, ctx.limits().queues());
                    return false;
                }
            }
        }
        true
    }

    /// Continues the input that has waited for a consumer to count its keys' backlogs. Returns true if there was any.
    pub(crate) fn retry_after_count(&mut self, ctx: &mut Context<'_>, gets: &mut PendingGets) -> bool {
        let waiting = self.waiting.len();
        if ctx.state.consumers.limits_backlogs() && !ctx.state.is_paused() {
            while !ctx.env.effects.is_entry_full() && self.retry_waiting(ctx, gets) {}
        }
        self.waiting.len() < waiting
    }

    /// Proposes or refuses a publish. Returns it unchanged if it must wait.
    #[inline]
    fn try_publish(&mut self, ctx: &mut Context<'_>, mut publish: Publish) -> Option<Publish> {
        if let Err(error) = reach::confine(ctx.state.config(), &mut publish) {
            self.proposer.refuse(ctx, publish.reply, &error);
            return None;
        }
        let (publish, fast_reply, original) = match request_info::strip(&publish) {
            Some((stripped, fast_reply)) => (stripped, fast_reply, Some(publish)),
            None => (publish, None, None),
        };
        let fast_reply =
            fast_reply.or_else(|| publish.reply.as_ref().filter(|reply| is_fast_reply(reply)).cloned());
        let waiting = match fast_reply {
            Some(fast_reply) => self.fast_batches.handle(ctx, &mut self.proposer, publish, &fast_reply),
            None => self.try_publish_plain(ctx, publish),
        };
        waiting.map(|publish| original.unwrap_or(publish))
    }

    /// Handles a publish that is not part of a fast batch.
    #[inline]
    fn try_publish_plain(&mut self, ctx: &mut Context<'_>, mut publish: Publish) -> Option<Publish> {
        let parsed;
        let known = if publish.headers.is_empty() {
            &Known::NONE
        } else {
            parsed = Known::parse(&publish.headers);
            &parsed
        };
        if let Some(job) = known.job_durability {
            return (!dead_letters::try_store(ctx, &mut self.proposer, &publish, job)).then_some(publish);
        }
        let transformed = ctx.state.rules.transformed(&publish.subject);
        let request = PublishRequest::new(&publish, transformed.as_ref(), known);
        let view = self.proposer.view(ctx);
        let verdict = match validate::check_writable(&view, &publish) {
            Ok(()) if known.batch_id.is_some() => {
                return self.atomic_batches.handle(ctx, &mut self.proposer, publish);
            }
            Ok(()) => validate::single(&view, &request),
            Err(error) => Err(error.into()),
        };
        match verdict {
            Ok(accepted) => {
                let ack = match (ack_subject(&ctx.state, publish.reply.take()), &accepted.counter) {
                    (None, _) => Ack::None,
                    (Some(reply), None) => Ack::Plain(reply),
                    (Some(reply), Some(counter)) => {
                        let value = Some(counter.value.to_string());
                        Ack::Detailed(Box::new(DetailedAck { reply, value, ..DetailedAck::default() }))
                    }
                };
                if let Some(subject) = transformed {
                    publish.subject = subject;
                }
                self.proposer.propose_message(ctx, publish, accepted, ack);
            }
            Err(Rejection::Wait) => return Some(publish),
            Err(Rejection::Duplicate(sequence)) => {
                self.proposer.acknowledge_duplicate(ctx, publish.reply, sequence)
            }
            Err(Rejection::Error(error)) => self.proposer.refuse(ctx, publish.reply, &error),
        }
        None
    }
}

/// Validates a publish without proposing it. See [`Stream::preview`](crate::Stream::preview).
pub(super) fn preview(view: &View<'_>, publish: &Publish) -> Result<(Bytes, bool), ApiError> {
    let (mut publish, fast_reply) = request_info::strip(publish).unwrap_or_else(|| (publish.clone(), None));
    reach::confine(view.config(), &mut publish)?;
    validate::check_writable(view, &publish)?;
    let (transformed, known) =
        (view.state.rules.transformed(&publish.subject), Known::parse(&publish.headers));
    let request = PublishRequest::new(&publish, transformed.as_ref(), &known);
    let is_fast = fast_reply.is_some() || publish.reply.as_deref().is_some_and(is_fast_reply);
    if !is_fast && known.batch_id.is_none() {
        match validate::single(view, &request) {
            Ok(_) | Err(Rejection::Wait) => {}
            Err(Rejection::Error(error)) => return Err(error),
            Err(Rejection::Duplicate(_)) => {
                let description = "msgid is duplicate".to_owned();
                return Err(ApiError { description, ..ErrorCode::STREAM_DUPLICATE_MESSAGE_CONFLICT.into() });
            }
        }
    }
    Ok((request.subject.clone(), view.is_unwanted(request.subject)))
}
