//! The flow control window of a push consumer.
//!
//! The time from a request to its response is the time that deliveries spend in queues. The window grows while
//! that time is short and shrinks while it is long, so consumers that share a slow link keep its queue short, and
//! their heartbeats and other traffic get through.
//!
//! The window is at most 1/32 of the memory limit, within 2 to 32 MiB, and shrinks to 64 KiB on a slow link.

use std::time::Duration;

use bytes::Bytes;
use store::Timestamp;

const WINDOW_BYTES_MIN: u64 = 64 << 10;
const WINDOW_BYTES_START: u64 = 2 << 20;
const WINDOW_BYTES_MAX: u64 = 32 << 20;
/// A response within this time doubles the window.
const RESPONSE_FAST: Duration = Duration::from_secs(1);
/// A response after this time shrinks the window to what would have been answered in time.
const RESPONSE_SLOW: Duration = Duration::from_secs(2);

/// An unanswered flow control request.
#[derive(Debug)]
struct Request {
    reply: Bytes,
    sent_at: Timestamp,
    /// The outstanding bytes that the response confirms.
    covered_bytes: u64,
}

#[derive(Debug)]
pub(super) struct FlowControl {
    window_bytes: u64,
    /// Delivered and not confirmed.
    outstanding_bytes: u64,
    request: Option<Request>,
}

impl Default for FlowControl {
    fn default() -> Self {
        Self { window_bytes: WINDOW_BYTES_START, outstanding_bytes: 0, request: None }
    }
}

impl FlowControl {
    /// Whether another message may be delivered.
    pub(super) fn is_open(&self) -> bool {
        self.outstanding_bytes <= self.window_bytes
    }

    pub(super) fn window_bytes(&self) -> u64 {
        self.window_bytes
    }

    /// Takes over the window of the previous leader, unless deliveries have begun with another one.
    pub(super) fn continue_with(&mut self, window_bytes: u64) {
        if self.outstanding_bytes == 0 {
            self.window_bytes = window_bytes.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
        }
    }

    /// The reply subject of the unanswered request.
    pub(super) fn request(&self) -> Option<&[u8]> {
        self.request.as_ref().map(|request| &*request.reply)
    }

    /// Counts a delivery. Returns true if a request must follow it.
    pub(super) fn handle_sent(&mut self, bytes: u64) -> bool {
        self.outstanding_bytes += bytes;
        let Some(request) = &mut self.request else { return self.outstanding_bytes > self.window_bytes / 2 };
        // The response must open the window, even after a message that is larger than it.
        if self.outstanding_bytes.saturating_sub(request.covered_bytes) >= self.window_bytes {
            request.covered_bytes += bytes;
        }
        false
    }

    pub(super) fn handle_request(&mut self, reply: Bytes, now: Timestamp) {
        self.request = Some(Request { reply, sent_at: now, covered_bytes: self.outstanding_bytes });
    }

    /// The request has been answered. `queue_bytes_max` is the server's limit for one queue.
    pub(super) fn handle_response(&mut self, now: Timestamp, queue_bytes_max: usize) {
        let Some(request) = self.request.take() else { return };
        self.outstanding_bytes = self.outstanding_bytes.saturating_sub(request.covered_bytes);
        let window = match now.saturating_since(request.sent_at) {
            time if time <= RESPONSE_FAST => self.window_bytes * 2,
            time if time <= RESPONSE_SLOW => self.window_bytes,
            time => self.window_bytes * RESPONSE_SLOW.as_millis() as u64 / time.as_millis() as u64,
        };
        let window_max = (queue_bytes_max as u64 / 4).clamp(WINDOW_BYTES_START, WINDOW_BYTES_MAX);
        self.window_bytes = window.clamp(WINDOW_BYTES_MIN, window_max);
    }

    /// The subscriber has changed, so no response will come for earlier deliveries.
    pub(super) fn forget_outstanding(&mut self) {
        (self.outstanding_bytes, self.request) = (0, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_the_response_time() {
        let mut flow = FlowControl::default();
        let mut respond_after = |millis: i64| {
            flow.handle_request(Bytes::new(), Timestamp(0));
            flow.handle_response(Timestamp(millis * 1_000_000), usize::MAX);
            flow.window_bytes >> 10
        };
        let windows = [1, 1_000, 5, 5, 5, 2_000, 8_000, 3_600_000, 900].map(&mut respond_after);
        assert_eq!(windows, [4_096, 8_192, 16_384, 32_768, 32_768, 32_768, 8_192, 64, 128]);
    }
}
