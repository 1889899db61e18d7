//! Measures the process, so that memory which nothing has charged still causes backpressure.

use std::sync::Arc;
use std::time::Duration;

use super::Server;
use crate::base::{Life, memory_limit};

const INTERVAL: Duration = Duration::from_millis(100);

/// Runs until the server stops, if it has a memory limit.
pub(super) async fn watch(server: Arc<Server>) {
    while server.bus.life() < Life::Stopping
        && let Some(size) = memory_limit::measure()
    {
        let options = server.bus.options();
        if let Some(jetstream) = server.reporter.jetstream.get() {
            jetstream.measure_memory(&options, size);
        }
        server.bus.buffers.resize(&options, size);
        tokio::time::sleep(INTERVAL).await;
    }
}
