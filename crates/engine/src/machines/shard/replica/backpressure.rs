//! Holds back the messages of one stream while its disk or its followers are behind, or it applies a long command.
//!
//! Requests queue behind waiting messages, so that they see them. Pulls, acks and direct gets never wait.

use std::sync::atomic::Ordering::Relaxed;

use api::ApiError;

use super::Replica;
use crate::base::mailbox::{TURN_MESSAGES, Weighted};
use crate::machines::shard::context::Context;
use crate::runtime::input::ClientInput;

impl Replica {
    /// Whether the input can be handled now.
    #[inline]
    pub(super) fn admits(&self, cx: &Context, input: &ClientInput) -> bool {
        let must_wait = if is_message(input) {
            self.has_backlog() || !self.takes_message(cx) || cx.blocked.contains(&self.group)
        } else {
            matches!(input, ClientInput::Request(..) | ClientInput::Reconfigure | ClientInput::Probe(_))
                && self.has_backlog()
        };
        !must_wait || !self.stream.is_leading() || self.failure().is_some()
    }

    /// Queues or refuses input that is not admitted.
    pub(super) fn hold_back(&mut self, cx: &mut Context, input: ClientInput) {
        let is_blocked = is_message(&input) && cx.blocked.contains(&self.group);
        let Some(leader) = self.role.leader_mut() else { return self.dispatch(cx, input) };
        // The API bounds the number of requests.
        let is_bounded = matches!(input, ClientInput::Request(..) | ClientInput::Reconfigure);
        if is_bounded || !is_blocked && leader.backlog.has_room(&cx.admission) {
            if leader.backlog.is_empty() {
                cx.admission.waiting.push_back(self.group);
            }
            leader.backlog.push(input, &mut cx.admission);
            self.publish_congestion(cx);
        } else if let ClientInput::Publish(message) = input {
            // A mirror or source sees the gap instead, and asks again.
            message.reply.iter().for_each(|reply| self.refuse_publish(cx, reply));
        }
    }

    #[inline]
    fn takes_message(&self, cx: &Context) -> bool {
        let pending = self.effects.proposal.len() as u64;
        let has_share = !self.is_replicated() || cx.admission.may_propose(self.uncommitted_bytes(), pending);
        has_share && !(self.is_durable() && cx.is_disk_behind()) && !self.stream.is_applying()
    }

    #[inline]
    pub(in crate::machines::shard) fn has_backlog(&self) -> bool {
        self.role.leader().is_some_and(|leader| !leader.backlog.is_empty())
    }

    /// Whether the first input of the backlog can be handled now.
    pub(in crate::machines::shard) fn can_resume(&self, cx: &Context) -> bool {
        let first = self.role.leader().and_then(|leader| leader.backlog.front());
        // A failed stream refuses messages at once.
        first.is_some_and(|input| !is_message(input) || self.takes_message(cx) || self.failure().is_some())
    }

    /// Handles waiting input as far as the stream's share and `bytes_left` allow.
    pub(in crate::machines::shard) fn resume(&mut self, cx: &mut Context, bytes_left: &mut usize) {
        for _ in 0..TURN_MESSAGES {
            if *bytes_left == 0 || !self.can_resume(cx) {
                break;
            }
            let Some(input) = self.pop_backlog(cx) else { break };
            *bytes_left = bytes_left.saturating_sub(input.size());
            self.dispatch(cx, input);
        }
        self.publish_congestion(cx);
    }

    /// Drops the waiting messages, and answers the waiting requests with `error`.
    pub(super) fn refuse_backlog(&mut self, cx: &mut Context, error: &ApiError) {
        while let Some(input) = self.pop_backlog(cx) {
            if let ClientInput::Request(_, respond) = input {
                respond(&mut *cx.outgoing, Err(error.clone()));
            }
        }
        self.publish_congestion(cx);
    }

    fn pop_backlog(&mut self, cx: &mut Context) -> Option<ClientInput> {
        self.role.leader_mut()?.backlog.pop(&mut cx.admission)
    }

    fn publish_congestion(&self, cx: &Context) {
        let is_congested =
            self.role.leader().is_some_and(|leader| leader.backlog.is_congested(&cx.admission));
        // Publishers read it for every message, so it is written only when it changes.
        if self.entry.is_congested.load(Relaxed) != is_congested {
            self.entry.is_congested.store(is_congested, Relaxed);
        }
    }
}

#[inline]
fn is_message(input: &ClientInput) -> bool {
    matches!(input, ClientInput::Publish(_) | ClientInput::Sourced(..))
}
