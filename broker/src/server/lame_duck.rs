//! Lame duck mode: stop accepting clients, announce it, close clients gradually, then shut down.

use std::sync::Arc;
use std::time::Duration;

use protocol::error::CloseReason;
use routing::random::Random;
use tokio::time::sleep;

use crate::base::Life;
use crate::server::Server;

/// Longest pause between two clients, so that few clients do not take the whole duration.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Enters lame duck mode; the server stops at its end. Does nothing if it is on its way out already.
pub(super) fn enter(server: &Arc<Server>) {
    if !server.bus.lifecycle.advance(Life::LameDuck) {
        return;
    }
    tracing::info!("Entering lame duck mode, stop accepting new clients");
    tokio::spawn(run(Arc::clone(server)));
}

async fn run(server: Arc<Server>) {
    server.client_service.close_listener().await;
    server.leaf_service.close_listener().await;
    server.with_jetstream(crate::jetstream::JetStream::hand_over).await;
    crate::system::events::lame_duck(&server.system);
    server.route_service.announce_lame_duck();
    server.bus.announce_lame_duck();
    if server.bus.clients.count() > 0 {
        let times = server.bus.options().lame_duck.clone();
        sleep(times.grace_period).await;
        close_clients(&server, times.duration.saturating_sub(times.grace_period)).await;
    }
    server.stop();
}

/// Closes the clients spread over `duration`: the pause between two is random, at least half of an even
/// share.
async fn close_clients(server: &Arc<Server>, duration: Duration) {
    let clients = server.bus.clients.all();
    let count = u32::try_from(clients.len()).unwrap_or(u32::MAX).max(1);
    let share = (duration / count).min(PAUSE_MAX);
    let mut random = Random::new(server.bus.seed());
    tracing::info!("Closing existing clients");
    for client in clients {
        client.close(CloseReason::ServerShutdown);
        let part = f64::from(500 + random.below(500)) / 1000.0;
        sleep(share.mul_f64(part)).await;
    }
}
