//! Checks that the stream keeps a dead letter as safely as its job was kept, and removes nothing for it.
//!
//! A refused letter stays pending in its consumer, which keeps the job and shows the reason.

use api::error::jetstream::ErrorCode;
use api::jetstream::stream::Retention;

use super::{Accepted, Rejection, View, capacity, single};
use crate::durability::Durability;
use crate::stream::leader::message::PublishRequest;

/// Validates a dead letter. `job` is the value of its header with the job's durability.
pub(in crate::stream::leader) fn dead_letter(
    view: &View<'_>,
    request: &PublishRequest<'_>,
    job: &[u8],
) -> Result<Accepted, Rejection> {
    let config = view.config();
    let refused = |reason: &str| {
        let reason = format!("stream {:?} {reason}", config.name);
        Err(ErrorCode::STREAM_STORE_FAILED.because(reason).into())
    };
    // A pending update may change any of the conditions.
    view.wait_for_removals()?;
    let Some(job) = Durability::parse(job) else {
        let job = String::from_utf8_lossy(job);
        return refused(&format!("does not know the durability {job:.64?}; upgrade its server"));
    };
    if let Some(reason) = Durability::of(config).shortfall(job) {
        return refused(&reason);
    }
    if config.retention == Retention::Interest {
        if view.pending.has_consumer_changes() {
            return Err(Rejection::Wait);
        }
        if !view.state.consumers.needs(view.pending.last_sequence() + 1, request.subject) {
            return refused("has interest retention, and no consumer for the dead letter; create one");
        }
    }
    let accepted = single(view, request)?;
    match capacity::reached_limit(view, request) {
        None => Ok(accepted),
        // The pending messages may remove older ones, and so free more than they take.
        Some(_) if view.pending.messages() > 0 => Err(Rejection::Wait),
        Some(limit) => refused(&format!(
            "has reached {limit}, and removes no message for a dead letter; replay or discard letters, raise \
             the limit, or let max_age remove them"
        )),
    }
}
