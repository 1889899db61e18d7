//! The limit on the bytes in flight to one server, and the round-trip time that it follows.
//!
//! The narrowest point of the path may be one FIFO queue for all connections, so a heartbeat waits for every byte
//! that was sent before it. The window is therefore what the path delivers in its base round trip plus
//! [`QUEUE_TIME`]. The sender puts marks among the data, and the receiver acknowledges each one.

use std::collections::VecDeque;
use std::time::Duration;

use crate::base::host::Now;

/// The time that data may spend in queues on the path.
pub(super) const QUEUE_TIME: Duration = Duration::from_millis(100);
/// Also the first window, since the links of many servers may begin to use one slow path together.
const BYTES_MIN: usize = 32 << 10;
const BYTES_MAX: usize = 32 << 20;
/// Added at every adjustment, so that senders that share a queue converge on equal windows.
const BYTES_STEP: usize = 8 << 10;
/// A longer base round trip does not enlarge the window further.
const BASE_MAX: Duration = Duration::from_secs(1);
/// A congested link drains once in each such period of the wall clock, to measure its base round trip. Links that
/// share a queue drain together, so none takes the data of another for a longer path.
const DRAIN_PERIOD_NANOS: i64 = 10_000_000_000;
/// Unacknowledged marks that are remembered.
const MARKS_MAX: usize = 256;

#[derive(Debug, Clone, Copy)]
struct Mark {
    number: u64,
    sent_at: Duration,
    /// `Window::sent` and the bytes in flight at that time.
    sent: u64,
    in_flight: usize,
}

/// A time with the smallest window.
#[derive(Debug)]
struct Drain {
    /// It ends when a mark that was sent after this time is acknowledged.
    until: Duration,
    /// The shortest round trip since it began.
    shortest: Duration,
}

#[derive(Debug)]
pub(super) struct Window {
    bytes: usize,
    /// Bytes sent so far, those before the last mark, and those before the last acknowledged mark.
    sent: u64,
    marked: u64,
    acknowledged: u64,
    marks: VecDeque<Mark>,
    next_mark: u64,
    /// The round trip without queues.
    base: Duration,
    drain: Option<Drain>,
    /// The period of the last drain.
    drained_in: Option<i64>,
    latest: Duration,
    /// The longest recent round trip.
    peak: Duration,
}

impl Window {
    /// Marks are numbered from `first_mark`, which must exceed those of an earlier window for the same server.
    pub(super) fn new(first_mark: u64) -> Self {
        Self {
            bytes: BYTES_MIN,
            sent: 0,
            marked: 0,
            acknowledged: 0,
            marks: VecDeque::new(),
            next_mark: first_mark,
            base: BASE_MAX,
            drain: None,
            drained_in: None,
            latest: Duration::ZERO,
            peak: Duration::ZERO,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        if self.drain.is_some() { BYTES_MIN } else { self.bytes }
    }

    fn in_flight(&self) -> usize {
        (self.sent - self.acknowledged) as usize
    }

    pub(super) fn room(&self) -> usize {
        self.bytes().saturating_sub(self.in_flight())
    }

    /// Counts bytes as sent. Returns the position of their end, for [`Self::has_delivered`].
    pub(super) fn add(&mut self, bytes: usize) -> u64 {
        self.sent += bytes as u64;
        self.sent
    }

    pub(super) fn has_delivered(&self, position: u64) -> bool {
        self.acknowledged >= position
    }

    /// Whether a quarter of the window has been sent since the last mark.
    pub(super) fn needs_mark(&self) -> bool {
        (self.sent - self.marked) as usize >= self.bytes() / 4
    }

    /// The number that the next mark has to carry.
    pub(super) fn next_mark(&self) -> u64 {
        self.next_mark
    }

    pub(super) fn mark_sent(&mut self, now: Duration) {
        if self.marks.len() == MARKS_MAX {
            // The oldest mark shows the delay, and a later one acknowledges for the forgotten one.
            self.marks.remove(1);
        }
        let (number, sent, in_flight) = (self.next_mark, self.sent, self.in_flight());
        self.marks.push_back(Mark { number, sent_at: now, sent, in_flight });
        (self.next_mark, self.marked) = (number + 1, sent);
    }

    /// Takes the acknowledgement of a mark. `has_backlog` tells that data waits for the window.
    pub(super) fn acknowledge(&mut self, number: u64, now: Now, has_backlog: bool) {
        let Some(index) = self.marks.iter().position(|mark| mark.number == number) else { return };
        let Some(mark) = self.marks.drain(..=index).next_back() else { return };
        let round_trip = now.monotonic.saturating_sub(mark.sent_at).max(Duration::from_micros(1));
        (self.acknowledged, self.latest, self.peak) = (mark.sent, round_trip, self.peak.max(round_trip));
        self.base = self.base.min(round_trip);
        if let Some(drain) = &mut self.drain {
            drain.shortest = drain.shortest.min(round_trip);
            if mark.sent_at >= drain.until && mark.in_flight <= BYTES_MIN {
                (self.base, self.drain) = (drain.shortest, None);
                self.drained_in = Some(self.period(now));
            }
        } else if has_backlog && round_trip > QUEUE_TIME && self.drained_in != Some(self.period(now)) {
            // The other links of the queue begin a little earlier or later, and their drains have to overlap.
            let shortest = round_trip.min(BASE_MAX);
            self.drain = Some(Drain { until: now.monotonic + shortest + QUEUE_TIME, shortest });
        }
        self.adjust(mark.in_flight, round_trip);
    }

    /// The start of the current drain period. A drain idles the path for two round trips, so a long path has a
    /// longer period.
    fn period(&self, now: Now) -> i64 {
        let nanos = DRAIN_PERIOD_NANOS * if self.base > 2 * QUEUE_TIME { 3 } else { 1 };
        now.wall.0 / nanos * nanos
    }

    /// The path delivered `in_flight` bytes within `round_trip`.
    fn adjust(&mut self, in_flight: usize, round_trip: Duration) {
        let target = self.base + self.base / 4 + QUEUE_TIME;
        let delivered = in_flight as u128 * target.as_nanos() / round_trip.as_nanos();
        // A shaper lets a first burst through at full speed, so the window at most doubles per round trip.
        let fitting = delivered.min(2 * in_flight as u128) as usize + BYTES_STEP;
        // A sender that does not fill the window learns only that the path is at least this fast.
        let bytes = if round_trip > target { fitting } else { fitting.max(self.bytes) };
        self.bytes = bytes.clamp(BYTES_MIN, BYTES_MAX);
    }

    /// The longest recent round trip.
    pub(super) fn round_trip(&self) -> Duration {
        self.peak
    }

    /// Halves the weight of past round trips.
    pub(super) fn decay(&mut self) {
        self.peak = (self.peak / 2).max(self.latest);
    }

    /// For how long the oldest unacknowledged mark had been on its way at `time`.
    pub(super) fn waiting_time(&self, time: Duration) -> Duration {
        self.marks.front().map_or(Duration::ZERO, |mark| time.saturating_sub(mark.sent_at))
    }
}
