//! The timer that ends a login.

use std::time::Duration;

use tokio::task::AbortHandle;

use crate::base::clock;

/// Limits the delay after the wall clock was set forward or the machine was suspended.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// Closes a connection when its login expires. Dropping it cancels that.
///
/// It is a separate task because a read loop's timer does not run while the peer keeps sending.
#[derive(Debug)]
pub struct Expiry(AbortHandle);

impl Expiry {
    /// Calls `close` at `at`, in Unix seconds.
    pub fn start(at: i64, close: impl FnOnce() + Send + 'static) -> Self {
        let task = tokio::spawn(async move {
            while let Ok(left @ 1..) =
                u64::try_from(at.saturating_mul(1_000_000_000).saturating_sub(clock::unix_nanos()))
            {
                tokio::time::sleep(Duration::from_nanos(left).min(SLEEP_MAX)).await;
            }
            close();
        });
        Self(task.abort_handle())
    }
}

impl Drop for Expiry {
    fn drop(&mut self) {
        self.0.abort();
    }
}
