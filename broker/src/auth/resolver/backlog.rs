//! Paces the messages that a resolver sends to its peers.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::bus::{Account, Sink};

/// Backlog of the receiver at which sending pauses.
const BACKLOG_MAX: usize = 1 << 20;
/// Time for which a receiver may keep that backlog.
const STALL_MAX: Duration = Duration::from_secs(5);
const STALL_POLL: Duration = Duration::from_millis(5);

/// Waits until the receivers of `reply` have a short backlog. False if there are none, or they do not read.
pub(super) async fn wait_for_room(system: &Account, reply: &[u8]) -> bool {
    let deadline = Instant::now() + STALL_MAX;
    while Instant::now() < deadline {
        let (_, plan) = system.interest.plan(reply);
        let mut sinks =
            plan.plain.iter().map(|one| &one.sink).chain(plan.routes.iter().map(|route| &route.sink));
        let is_behind = sinks.any(|sink| match sink {
            Sink::Client(client) => client.out.pending() > BACKLOG_MAX,
            Sink::Link(link) => link.out.pending() > BACKLOG_MAX,
            _ => false,
        });
        if !is_behind {
            return !plan.is_empty();
        }
        sleep(STALL_POLL).await;
    }
    false
}
