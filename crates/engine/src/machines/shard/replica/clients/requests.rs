//! The unanswered requests of a replica.

use std::collections::BTreeMap;

use api::ApiError;
use budget::Queue;
use jetstream::Token;

use crate::base::host::Outgoing;
use crate::base::mailbox::Weighted;
use crate::machines::shard::context::Context;
use crate::runtime::input::{ClientInput, Respond};

/// Requests that may wait for a stream while its files are opened, and again while it starts.
pub(in crate::machines::shard) const EARLY_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct Requests {
    /// Requests that the stream has taken, by token.
    responders: BTreeMap<Token, Respond>,
    /// Requests and direct gets that wait for a leader to serve.
    early: Queue<ClientInput, 1>,
    last_token: u64,
}

impl Requests {
    /// A new token for a request or a read barrier. Never zero.
    pub(super) fn next_token(&mut self) -> u64 {
        self.last_token += 1;
        self.last_token
    }

    pub(super) fn last_token(&self) -> u64 {
        self.last_token
    }

    pub(super) fn register(&mut self, respond: Respond) -> Token {
        let token = Token::Reply(self.next_token());
        self.responders.insert(token, respond);
        token
    }

    pub(super) fn has_responders(&self) -> bool {
        !self.responders.is_empty()
    }

    pub(super) fn take_responder(&mut self, token: Token) -> Option<Respond> {
        let respond = self.responders.remove(&token)?;
        if self.responders.is_empty() {
            // Frees the map's last node, which matters with many idle streams.
            self.responders.clear();
        }
        Some(respond)
    }

    /// Answers the requests that the stream has taken with an error.
    pub(super) fn refuse_taken(&mut self, outgoing: &mut Outgoing, error: &ApiError) {
        for respond in std::mem::take(&mut self.responders).into_values() {
            respond(outgoing, Err(error.clone()));
        }
    }

    pub(super) fn has_room_for_early(&self, cx: &Context) -> bool {
        self.early.len() < EARLY_MAX && cx.admission.may_queue(0, self.early.bytes())
    }

    pub(super) fn push_early(&mut self, input: ClientInput, cx: &Context) {
        let bytes = size_of::<ClientInput>() + input.size();
        self.early.push_back(input, bytes, [&cx.admission.backlog_bytes]);
    }

    pub(super) fn take_early(&mut self) -> Vec<ClientInput> {
        let mut early = std::mem::take(&mut self.early);
        std::iter::from_fn(|| early.pop_front()).collect()
    }
}
