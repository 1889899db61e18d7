//! Measures the process, so that memory which nothing has charged still causes backpressure.

use std::sync::Arc;
use std::time::Duration;

use super::Server;
use crate::base::{Life, memory_limit, platform};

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
        // The allocator keeps freed pages for a second, which under load can be a sixth of a small server.
        if memory_limit::detect().is_some_and(|limit| size > limit / 3 * 2) {
            platform::release_free_memory();
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
