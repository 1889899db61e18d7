//! Measures the process, so that memory which nothing has charged still causes backpressure.

use std::sync::Arc;
use std::time::Duration;

use super::Server;
use crate::base::{Life, platform};

const INTERVAL: Duration = Duration::from_millis(100);
/// The smallest limit that the process as a whole can keep. Under a lower one, only charged memory is limited.
const MEASURED_LIMIT_MIN: u64 = 64 << 20;

/// Runs until the server stops.
pub(super) async fn watch(server: Arc<Server>, limit: u64) {
    while limit >= MEASURED_LIMIT_MIN && server.bus.life() < Life::Stopping {
        let (options, size) = (server.bus.options(), platform::anonymous_memory().unwrap_or(0));
        if let Some(jetstream) = server.reporter.jetstream.get() {
            jetstream.measure_memory(&options, size);
        }
        server.bus.buffers.resize(&options, size);
        tokio::time::sleep(INTERVAL).await;
    }
}
