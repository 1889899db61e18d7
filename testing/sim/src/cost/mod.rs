//! Counts the work of each operation at two sizes, which differ tenfold in one [`Dimension`].
//!
//! For the same result, work may at most double. The rows name their exceptions. Visited entries are counted only in
//! builds with debug assertions.

mod rows;
mod setup;

use std::fmt;

use crate::rule::{Violation, catch_panic};
use crate::time::SECOND;
use rows::{ROWS, Row};
use setup::Setup;

/// A few pages or the index of one block, which depend on where the messages happen to be.
const SLACK: Work = Work { bytes_read: 32 << 10, entries: 1000 };
/// After this time, the servers' caches are empty and a checkpoint has ended.
const PAUSE: u64 = 7 * SECOND;

/// The part of a stream that grows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dimension {
    /// Stored messages.
    Messages,
    /// Distinct subjects.
    Subjects,
    /// Idle durables.
    Consumers,
    /// Unacknowledged deliveries of one consumer.
    PendingAcks,
    /// Message schedules.
    Schedules,
}

#[derive(Debug, Clone, Copy, Default)]
struct Work {
    bytes_read: u64,
    /// Index entries, subjects and consumers.
    entries: u64,
}

/// One operation at both sizes.
#[derive(Debug)]
pub struct Comparison {
    name: &'static str,
    work: [Result<Work, Violation>; 2],
    exception: Option<&'static str>,
}

impl Dimension {
    /// All dimensions.
    pub const ALL: [Self; 5] =
        [Self::Messages, Self::Subjects, Self::Consumers, Self::PendingAcks, Self::Schedules];

    /// Runs all operations.
    #[must_use]
    pub fn compare(self) -> Vec<Comparison> {
        let mut setups = [1, 10].map(|factor| Setup::new(self, factor));
        let compare = |row: &Row| Comparison {
            name: row.name,
            work: setups.each_mut().map(|setup| measure(setup, row)),
            exception: row.grows.0.contains(&self).then_some(row.grows.1),
        };
        ROWS.iter().map(compare).collect()
    }
}

fn measure(setup: &mut Setup, row: &Row) -> Result<Work, Violation> {
    let mut work = Work::default();
    catch_panic(|| {
        (row.prepare)(setup);
        setup.bed.run_for(PAUSE);
        let before = (setup.bytes_read(), store::stream::work::total());
        (row.run)(setup);
        work = Work {
            bytes_read: setup.bytes_read() - before.0,
            entries: store::stream::work::total() - before.1,
        };
        Ok(())
    })
    .map(|()| work)
}

impl Comparison {
    /// Whether the operation has succeeded in short turns, and its work has grown no more than it may.
    pub fn passes(&self) -> bool {
        let [Ok(small), Ok(large)] = &self.work else { return false };
        self.exception.is_some()
            || large.bytes_read <= 2 * small.bytes_read + SLACK.bytes_read
                && large.entries <= 2 * small.entries + SLACK.entries
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: ", if self.passes() { "ok    " } else { "FAILED" }, self.name)?;
        match &self.work {
            [Err(violation), _] | [_, Err(violation)] => write!(f, "{violation}"),
            [Ok(small), Ok(large)] => {
                write!(f, "{} to {} bytes read, ", small.bytes_read, large.bytes_read)?;
                write!(f, "{} to {} entries", small.entries, large.entries)?;
                self.exception.map_or(Ok(()), |reason| write!(f, " ({reason})"))
            }
        }
    }
}
