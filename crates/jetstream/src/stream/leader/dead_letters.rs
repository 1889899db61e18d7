//! Stores the dead letters that consumers send, and confirms that the stream keeps them.
//!
//! The answer ends a job, so it is sent even with `no_ack`.

use super::message::{Publish, PublishRequest};
use super::proposer::Proposer;
use super::pub_ack::{Ack, DetailedAck};
use super::validate::{self, Rejection};
use crate::dead_letter::without_conditions;
use crate::headers::Known;
use crate::stream::context::Context;

/// Proposes or refuses a dead letter whose job has this durability. Returns false if it must wait.
#[cold]
pub(super) fn try_store(ctx: &mut Context<'_>, proposer: &mut Proposer, sent: &Publish, job: &[u8]) -> bool {
    let letter = Publish {
        subject: ctx.state.rules.transformed(&sent.subject).unwrap_or_else(|| sent.subject.clone()),
        reply: None,
        headers: without_conditions(&sent.headers).map_or_else(|| sent.headers.clone(), Into::into),
        payload: sent.payload.clone(),
    };
    let (view, known) = (proposer.view(ctx), Known::parse(&letter.headers));
    let verdict = validate::check_writable(&view, &letter)
        .map_err(Rejection::Error)
        .and_then(|()| validate::dead_letter(&view, &PublishRequest::new(&letter, None, &known), job));
    let ack = sent.reply.clone().map(|reply| DetailedAck { reply, kept: true, ..DetailedAck::default() });
    match (verdict, ack) {
        (Ok(accepted), ack) => {
            let ack = ack.map_or(Ack::None, |ack| Ack::Detailed(Box::new(ack)));
            proposer.propose_message(ctx, letter, accepted, ack);
        }
        (Err(Rejection::Wait), _) => return false,
        (Err(Rejection::Duplicate(sequence)), Some(ack)) => {
            let ack = DetailedAck { duplicate: true, ..ack };
            let payload = proposer.acks.detailed(sequence, &ack);
            proposer.send_after(ctx, sequence, ack.reply, payload);
        }
        (Err(Rejection::Duplicate(_)), None) => {}
        (Err(Rejection::Error(error)), ack) => {
            proposer.count_rejection(ctx, &error);
            if let Some(ack) = ack {
                ctx.send(ack.reply, proposer.acks.refused(&error));
            }
        }
    }
    true
}
