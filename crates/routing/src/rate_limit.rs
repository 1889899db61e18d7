//! A token bucket for publish rate limits.
//!
//! A message reserves its tokens at once, even if the bucket goes into debt, and waits until that debt is repaid.
//! Publishers that share a bucket are therefore served in order of arrival, and any message size passes eventually.

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

/// An idle bucket holds the tokens of this much time.
const BURST: Duration = Duration::from_secs(1);

/// A limit per second; `None` is unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rate {
    /// Messages.
    pub messages: Option<NonZeroU64>,
    /// Bytes of headers and payloads.
    pub bytes: Option<NonZeroU64>,
}

/// The state of one limit.
#[derive(Debug)]
pub struct Bucket {
    rate: Rate,
    messages_full_at: Instant,
    bytes_full_at: Instant,
}

impl Bucket {
    /// A full bucket.
    pub fn new(rate: Rate, now: Instant) -> Self {
        Self { rate, messages_full_at: now, bytes_full_at: now }
    }

    /// The limit.
    pub fn rate(&self) -> Rate {
        self.rate
    }

    /// Takes the tokens for one message and returns how long it must wait.
    pub fn reserve(&mut self, bytes: usize, now: Instant) -> Duration {
        let for_message = take(&mut self.messages_full_at, 1, self.rate.messages, now);
        for_message.max(take(&mut self.bytes_full_at, bytes as u64, self.rate.bytes, now))
    }
}

fn take(full_at: &mut Instant, tokens: u64, per_second: Option<NonZeroU64>, now: Instant) -> Duration {
    let Some(per_second) = per_second else { return Duration::ZERO };
    let cost = Duration::from_nanos(tokens.saturating_mul(1_000_000_000).div_ceil(per_second.get()));
    *full_at = (*full_at).max(now) + cost;
    full_at.duration_since(now).saturating_sub(BURST)
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test may read the clock")]
mod tests {
    use super::*;

    fn bucket(messages: u64, bytes: u64, now: Instant) -> Bucket {
        Bucket::new(Rate { messages: NonZeroU64::new(messages), bytes: NonZeroU64::new(bytes) }, now)
    }

    fn waits(bucket: &mut Bucket, sizes: &[usize], now: Instant) -> Vec<u128> {
        sizes.iter().map(|size| bucket.reserve(*size, now).as_millis()).collect()
    }

    #[test]
    fn one_second_passes_at_once_and_the_rest_in_order() {
        let now = Instant::now();
        assert_eq!(waits(&mut bucket(4, 0, now), &[9; 7], now), [0, 0, 0, 0, 250, 500, 750]);
    }

    #[test]
    fn idle_time_earns_at_most_one_second() {
        let now = Instant::now();
        assert_eq!(waits(&mut bucket(2, 0, now), &[0; 3], now + Duration::from_secs(60)), [0, 0, 500]);
    }

    #[test]
    fn the_stricter_limit_applies() {
        let now = Instant::now();
        assert_eq!(waits(&mut bucket(2, 1000, now), &[1100, 0, 0], now), [100, 100, 500]);
    }

    #[test]
    fn a_message_larger_than_the_limit_waits_for_its_size() {
        let now = Instant::now();
        let mut bucket = bucket(0, 1000, now);
        assert_eq!(waits(&mut bucket, &[5000], now), [4000]);
        assert_eq!(waits(&mut bucket, &[500], now + Duration::from_secs(4)), [500]);
    }
}
