//! Answers a stream update once the messages that the new configuration does not keep are removed.
//!
//! Applying an update enforces the limits on count and size. Expiry, and the deliveries that a change to interest
//! retention turns into acks, are commands of their own, which the answer waits for. A stream info waits for
//! expiry in the same way.

use std::time::Duration;

use api::jetstream::stream::Retention;

use super::Leader;
use super::pending::{PendingCommand, UpdateReply};
use crate::request::Token;
use crate::stream::context::Context;

/// After this time the answer waits for no further expiry command, so that the client does not time out.
const EXPIRY_WAIT_MAX: Duration = Duration::from_secs(1);

impl Leader {
    /// Whether a stream info waits for another expiry command. All infos share one time limit, which starts again
    /// only when the expiry has caught up.
    pub(super) fn info_awaits_expiry(&mut self, ctx: &mut Context<'_>) -> bool {
        let since = self.info_waits_since.unwrap_or_else(|| ctx.now());
        let is_behind = self.expirer.expire_aged(ctx, &mut self.proposer, since);
        self.info_waits_since = is_behind.then_some(since);
        is_behind && ctx.now() < since.saturating_add(EXPIRY_WAIT_MAX)
    }

    /// Answers an applied update, or queues the answer behind the commands that the update has caused.
    pub(super) fn answer_update(&mut self, ctx: &mut Context<'_>, token: Token) {
        if ctx.state.config().retention != Retention::Limits {
            self.proposer.propose_consumer_states(ctx);
        }
        let reply = UpdateReply { token, updated_at: ctx.now() };
        self.expirer.expire_aged(ctx, &mut self.proposer, reply.updated_at);
        if self.proposer.pending.is_empty() {
            self.continue_update_reply(ctx, reply);
        } else {
            self.proposer.pending.push(PendingCommand::UpdateReply(reply));
        }
    }

    /// Sends an answer whose preceding commands are applied, unless more messages were too old at the update.
    pub(super) fn continue_update_reply(&mut self, ctx: &mut Context<'_>, reply: UpdateReply) {
        let may_wait = ctx.now() < reply.updated_at.saturating_add(EXPIRY_WAIT_MAX);
        if may_wait && self.expirer.expire_aged(ctx, &mut self.proposer, reply.updated_at) {
            self.proposer.pending.push(PendingCommand::UpdateReply(reply));
        } else {
            let response = self.stream_response(ctx);
            ctx.reply(reply.token, Ok(response));
        }
    }
}
