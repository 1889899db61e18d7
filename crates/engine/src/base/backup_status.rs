//! This server's backup figures. The backup machine publishes them for monitoring.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::jetstream::backup::ServerStatus;
use backup::Stats;
use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct BackupStatus {
    pub(crate) stats: Arc<Stats>,
    /// With the monotonic time from which its age counts.
    pub(crate) current: Mutex<Option<(ServerStatus, Option<Duration>)>>,
}

impl BackupStatus {
    pub(crate) fn publish(
        &self,
        interval: Duration,
        streams: usize,
        oldest: Option<Duration>,
        error: Option<String>,
    ) {
        let status = ServerStatus {
            interval: interval.into(),
            streams: streams as u64,
            error,
            ..ServerStatus::default()
        };
        *self.current.lock() = Some((status, oldest));
    }

    pub(crate) fn read(&self, now: Duration) -> Option<ServerStatus> {
        let (status, oldest) = self.current.lock().clone()?;
        Some(ServerStatus {
            age: now.saturating_sub(oldest.unwrap_or(now)).into(),
            uploaded_bytes: self.stats.uploaded_bytes.load(Relaxed),
            requests: self.stats.requests.load(Relaxed),
            failed_requests: self.stats.failures.load(Relaxed),
            ..status
        })
    }
}
