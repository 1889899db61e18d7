//! Refuses the removal of a server at once while an earlier removal is stuck, usually for lack of a quorum.

use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::peer::request::ApiRequest;

/// A removal that has taken this long is stuck. Pipelined removals in a healthy cluster are all served.
const STUCK_AFTER: Duration = Duration::from_millis(500);

/// The oldest `SERVER.REMOVE` that this server is working on.
#[derive(Default)]
pub(super) struct Removal {
    /// Ends when the request is answered or forwarded.
    claim: Weak<()>,
    since: Duration,
}

impl Removal {
    /// Returns false if the request is a removal that has to be refused.
    pub(super) fn admit(&mut self, request: &mut ApiRequest, now: Duration) -> bool {
        let is_removal = request.account.is_system && request.itinerary.path == "SERVER.REMOVE";
        if !is_removal || !request.is_unstarted() {
            return true;
        }
        if self.claim.strong_count() > 0 {
            return now < self.since + STUCK_AFTER;
        }
        *self = Self { claim: Arc::downgrade(request.claim.insert(Arc::default())), since: now };
        true
    }
}
