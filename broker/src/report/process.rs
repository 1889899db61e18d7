//! Memory and CPU usage of the process.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

use crate::base::{clock, platform};

/// Processor use is measured over at least this long; asked for sooner, the last figure stands.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Resource usage.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Figures {
    /// Resident memory in bytes.
    pub(super) memory: u64,
    /// Processor use in percent of one core, since the figure was taken before.
    pub(super) cpu: f64,
}

/// Measures the process. Processor use is the difference between two measurements, so it remembers the last.
#[derive(Debug, Default)]
pub(super) struct Usage(Mutex<Option<Sample>>);

#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    used: Duration,
    cpu: f64,
}

impl Usage {
    /// Samples usage. Unavailable values are zero.
    pub(super) fn figures(&self) -> Figures {
        Figures { memory: platform::resident_memory().unwrap_or(0), cpu: self.cpu() }
    }

    fn cpu(&self) -> f64 {
        let mut last = self.0.lock();
        let now = clock::now();
        if let Some(sample) = *last
            && now.saturating_duration_since(sample.at) < INTERVAL_MIN
        {
            return sample.cpu;
        }
        let used = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
        let cpu = last.map_or(0.0, |sample| {
            percent(used.saturating_sub(sample.used).as_secs_f64(), now.saturating_duration_since(sample.at))
        });
        *last = Some(Sample { at: now, used, cpu });
        cpu
    }
}

/// Cores that the process may run on.
pub(super) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Share of `seconds` in `interval`, in percent with one digit behind the point.
fn percent(seconds: f64, interval: Duration) -> f64 {
    (seconds / interval.as_secs_f64() * 1000.0).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_use_is_measured_since_the_last_sample() {
        let start = Sample { at: clock::now() - INTERVAL_MIN, used: Duration::ZERO, cpu: 0.0 };
        std::hint::black_box(vec![1u8; 32 << 20]);
        assert!(Usage(Mutex::new(Some(start))).figures().cpu > 0.0);
    }

    #[test]
    fn percent_is_of_one_core() {
        assert_eq!(percent(1.5, Duration::from_secs(1)), 150.0);
        assert_eq!(percent(0.01234, Duration::from_secs(10)), 0.1);
    }

    #[test]
    fn this_process_uses_memory_and_the_figure_stands_within_an_interval() {
        let usage = Usage::default();
        assert!(usage.figures().memory > 100_000);
        assert_eq!(usage.figures().cpu, 0.0);
    }
}
