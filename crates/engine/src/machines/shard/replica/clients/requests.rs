//! The unanswered requests of a replica.

use std::collections::BTreeMap;

use api::ApiError;
use jetstream::Token;

use crate::base::host::Outgoing;
use crate::runtime::input::Respond;

#[derive(Default)]
pub(super) struct Requests {
    /// Requests that the stream has taken, by token.
    responders: BTreeMap<Token, Respond>,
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
}
