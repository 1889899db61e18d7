//! Waiting for conditions, each within a limit.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// The pause between polls doubles from the first value to the second: most polls start a kubectl process.
const INTERVAL: Duration = Duration::from_millis(200);
const INTERVAL_MAX: Duration = Duration::from_millis(1500);

/// Repeats an attempt until it succeeds. After the limit the last failure is the error.
pub(crate) fn until<T>(what: &str, limit: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + limit;
    let mut interval = INTERVAL;
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(error) if Instant::now() >= deadline => {
                return Err(error).with_context(|| format!("{what}: not within {} s", limit.as_secs()));
            }
            Err(_) => pause(interval),
        }
        interval = INTERVAL_MAX.min(interval * 2);
    }
}

/// Pauses before the next poll.
pub(crate) fn pause(interval: Duration) {
    thread::park_timeout(interval);
}
