//! Pauses a connection that exceeds a publish rate limit, or has a large message for a congested stream.
//!
//! The read task waits in front of the message, so nothing is dropped and TCP slows the client down. A connection
//! above its rate holds none of the read budget, which all accounts share.
//!
//! A message above 64 KiB waits up to 3 s for room in a shard's queue before it is rejected. Acks and pulls
//! have 1/8 more room than publishes.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::Session;
use crate::base::clock;
use crate::transport::Flow;
use crate::transport::buffer::{ReadBuffer, SIZE_MAX};
use crate::transport::read_budget::Reservation;

/// Interval at which a paused connection checks whether it was closed or its limit has changed.
const POLL: Duration = Duration::from_millis(250);
/// The interval and the maximum number of checks while a large message waits for a congested stream.
const STREAM_POLL: Duration = Duration::from_millis(2);
const STREAM_POLLS_MAX: usize = 1000;

impl Session {
    /// Waits until the streams of a subject have room. Slowing a publisher after its message is too late for
    /// many large messages that are completed together.
    pub(in crate::client) async fn await_streams(&mut self, subject: &[u8]) {
        let Some(binding) = &self.binding else { return };
        for _ in 0..STREAM_POLLS_MAX {
            let is_congested = self.publisher.is_stream_congested(&binding.account, subject);
            self.has_stalled_stream &= is_congested;
            if !is_congested || self.has_stalled_stream || self.client.out.is_closing() {
                return;
            }
            self.publisher.flush();
            tokio::time::sleep(STREAM_POLL).await;
        }
        self.has_stalled_stream = true;
    }

    /// Looks up the limits of a new binding.
    pub(super) fn update_throttle(&mut self) {
        let (limits, previous) = (&self.service.bus.rate_limits, self.throttle.take());
        self.throttle =
            self.binding.as_ref().and_then(|binding| limits.throttle(binding, previous.as_deref()));
    }

    /// Counts a message against the rate limits. If true, it must stay in the buffer until after the pause.
    #[inline]
    pub(in crate::client) fn exceeds_rate_limit(&mut self, bytes: usize) -> bool {
        self.throttle.as_mut().is_some_and(|throttle| !throttle.admit(bytes))
    }

    /// Whether [`Self::pause_for_rate_limit`] is due. `incomplete` is the size of the message that is arriving; a
    /// large one is counted before it gets its buffer.
    #[inline]
    pub(in crate::client) fn must_pause(&mut self, incomplete: usize) -> bool {
        let Some(throttle) = &mut self.throttle else { return false };
        if incomplete > SIZE_MAX {
            throttle.prepay(incomplete);
        }
        throttle.is_paused()
    }

    /// Waits until the next message may be published, or the connection is closed.
    pub(in crate::client) async fn pause_for_rate_limit(
        &mut self,
        buffer: &mut ReadBuffer,
        reservation: Option<&mut Reservation>,
    ) -> Flow {
        self.publisher.flush();
        let received = std::mem::take(&mut self.received);
        self.client.received.messages.fetch_add(received.messages, Relaxed);
        self.client.received.bytes.fetch_add(received.bytes, Relaxed);
        self.client.touch();
        if let Some(reservation) = reservation.filter(|own| own.is_held()) {
            reservation.release();
            buffer.shrink();
        }
        while let Some(wait) = self.throttle.as_mut().and_then(|throttle| throttle.resume()) {
            tokio::time::sleep(wait.min(POLL)).await;
            if self.client.out.is_closing() {
                return Flow::Close;
            }
        }
        // The client's PONGs queue up behind its messages, so the pause does not count as silence.
        self.last_received = clock::now();
        self.client.count_pings(0);
        Flow::Continue
    }
}
