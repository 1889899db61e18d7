//! Holds back the messages of one stream while its disk or its followers are behind, a removal is unfinished, or its server
//! has just resumed from a pause.
//!
//! Requests queue behind waiting messages, so that they see them. Pulls, acks and direct gets never wait.

use std::sync::atomic::Ordering::Relaxed;

use api::ApiError;
use api::error::jetstream::ErrorCode;

use super::Clients;
use crate::base::mailbox::Weighted;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::local::Local;
use crate::machines::shard::replica::log::Log;
use crate::runtime::input::ClientInput;

impl Clients {
    /// Whether the input can be handled now.
    #[inline]
    pub(crate) fn admits(&self, local: &Local, log: &Log, cx: &Context, input: &ClientInput) -> bool {
        let must_wait = if is_message(input) {
            self.has_backlog() || !takes_message(local, log, cx) || cx.blocked.contains(&local.group)
        } else {
            matches!(input, ClientInput::Request(..) | ClientInput::Reconfigure | ClientInput::Probe(_))
                && self.has_backlog()
        };
        !must_wait || !local.stream.is_leading() || local.failure().is_some()
    }

    /// Queues or refuses input that is not admitted.
    pub(crate) fn hold_back(&mut self, local: &Local, cx: &mut Context, input: ClientInput) {
        let is_blocked = is_message(&input) && cx.blocked.contains(&local.group);
        // The API bounds the number of requests.
        let is_bounded = matches!(input, ClientInput::Request(..) | ClientInput::Reconfigure);
        if is_bounded || !is_blocked && cx.admission.may_queue(self.backlog.len(), self.backlog.bytes()) {
            if self.backlog.is_empty() {
                cx.admission.waiting.push_back(local.group);
            }
            let bytes = size_of::<ClientInput>() + input.size();
            self.backlog.push_back(input, bytes, [&cx.admission.backlog_bytes]);
            self.publish_congestion(local, cx);
        } else {
            local.refuse(cx, input, ErrorCode::STREAM_TOO_MANY_REQUESTS);
        }
    }

    #[inline]
    pub(crate) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Whether the first input of the backlog can be handled now.
    pub(crate) fn can_resume(&self, local: &Local, log: &Log, cx: &Context) -> bool {
        let first = self.backlog.iter().next();
        // A failed stream refuses messages at once.
        first.is_some_and(|input| {
            !is_message(input) || takes_message(local, log, cx) || local.failure().is_some()
        })
    }

    /// Refuses the waiting messages and requests.
    pub(crate) fn refuse_backlog(&mut self, local: &Local, cx: &mut Context, error: &ApiError) {
        while let Some(input) = self.backlog.pop_front() {
            local.refuse(cx, input, error.clone());
        }
        self.publish_congestion(local, cx);
    }

    pub(crate) fn publish_congestion(&self, local: &Local, cx: &Context) {
        let is_congested = cx.admission.is_congested(self.backlog.len(), self.backlog.bytes());
        // Publishers read it for every message, so it is written only when it changes.
        if local.entry.is_congested.load(Relaxed) != is_congested {
            local.entry.is_congested.store(is_congested, Relaxed);
        }
    }

    /// Takes the first input of the backlog, if it can be handled now.
    pub(crate) fn resume(&mut self, local: &Local, log: &Log, cx: &Context) -> Option<ClientInput> {
        self.can_resume(local, log, cx).then(|| self.backlog.pop_front())?
    }
}

#[inline]
fn takes_message(local: &Local, log: &Log, cx: &Context) -> bool {
    let pending = local.effects.proposal.len() as u64;
    let has_share = !local.is_replicated() || cx.admission.may_propose(log.uncommitted_bytes(), pending);
    let is_held =
        local.is_durable() && cx.waits_for_disk(local.group, pending) || cx.shared.cluster.holds_messages();
    has_share && !is_held && local.stream.takes_messages()
}

#[inline]
fn is_message(input: &ClientInput) -> bool {
    matches!(input, ClientInput::Publish(_) | ClientInput::Sourced(..))
}
