//! Periodic system events.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::events;
use crate::base::Life;
use crate::bus::Account;
use crate::report::accounts;
use crate::system::SystemService;

/// Delay of the first statistics event. It doubles up to `INTERVAL`.
const FIRST: Duration = Duration::from_millis(250);
/// Interval between statistics events.
const INTERVAL: Duration = Duration::from_secs(10);
/// Time between two counts of connections for each account that has some.
const ACCOUNTS_INTERVAL: Duration = Duration::from_secs(30);

/// Runs until the server stops.
pub(super) async fn run(service: Arc<SystemService>, account: Arc<Account>) {
    let mut pause = FIRST;
    let mut accounts_due = Instant::now() + ACCOUNTS_INTERVAL;
    while service.bus.life() < Life::Stopping {
        sleep(pause).await;
        pause = (pause * 2).min(INTERVAL);
        service.demand.expire(crate::base::clock::now());
        events::statistics(&service, &account);
        if Instant::now() >= accounts_due {
            accounts_due += ACCOUNTS_INTERVAL;
            for other in service.bus.accounts.all().iter().filter(|other| accounts::is_used(other)) {
                events::account_connections(&service, &account, other);
            }
        }
    }
}
