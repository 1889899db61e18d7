//! Counts the work and the memory of each operation at two sizes, which differ tenfold in one or two dimensions.
//!
//! For the same result, work may at most double. The rows name their exceptions, which may grow twentyfold. That holds
//! for a pair too, so no cost may be the product of its dimensions. Memory that is neither charged nor evictable may
//! not grow at all. Visited entries are counted only in builds with debug assertions.

mod case;
mod copies;
mod loads;
mod row;
mod rows;
mod setup;

use std::fmt;

use crate::cluster::Footprint;
use crate::rule::{Checked, catch_panic};
pub use case::Case;
use case::Dimension;
use loads::LOADS;
use row::{Exception, Row};
use rows::ROWS;
use setup::{PAUSE, Setup};

const GROWTH_MAX: u64 = 2;
const EXCEPTION_GROWTH_MAX: u64 = 20;
/// A few pages or the index of one small block, which depend on where the messages happen to be.
const SLACK: Work = Work { bytes_read: 32 << 10, bytes_written: 8 << 10, entries: 1000 };
/// For the mean of many operations: the few pages that a cache miss may cost.
const SLACK_OF_MEAN: Work = Work { bytes_read: 16 << 10, bytes_written: 4 << 10, entries: 500 };
/// Buffers that keep the size of their largest use. In [`ROWS`] they also serve snapshots and catch-up.
const MEMORY_SLACK: u64 = 512 << 10;
const MEMORY_SLACK_OF_LOADS: u64 = 256 << 10;

#[derive(Debug, Clone, Copy, Default)]
struct Work {
    bytes_read: u64,
    /// To the disks and to the bucket of the backup.
    bytes_written: u64,
    /// Index entries, subjects, consumers, schedules and ranges of sequences.
    entries: u64,
}

/// One operation at one size.
#[derive(Debug, Clone, Copy, Default)]
struct Cost {
    work: Work,
    /// The work is the mean of several operations.
    is_mean: bool,
    /// That of a process that the operation has killed.
    footprint: Option<Footprint>,
}

/// One operation at both sizes.
#[derive(Debug)]
pub struct Comparison {
    name: &'static str,
    costs: [Checked<Cost>; 2],
    exception: Option<Exception>,
    memory_slack: u64,
}

impl Case {
    /// Runs all rows that concern it.
    #[must_use]
    pub fn compare(self) -> Vec<Comparison> {
        let mut comparisons = self.compare_rows(Setup::with_stream, ROWS, MEMORY_SLACK);
        if self.is_pair() {
            comparisons.extend(self.compare_loads());
        }
        comparisons
    }

    /// Runs only the rows whose data outgrows the cache.
    #[must_use]
    pub fn compare_loads(self) -> Vec<Comparison> {
        self.compare_rows(Setup::with_large_blocks, LOADS, MEMORY_SLACK_OF_LOADS)
    }

    fn compare_rows(
        self,
        setup: fn(Self, usize) -> Setup,
        rows: &[Row],
        memory_slack: u64,
    ) -> Vec<Comparison> {
        let mut setups = [1, 10].map(|factor| setup(self, factor));
        let compare = |row: &Row| Comparison {
            name: row.name,
            costs: setups.each_mut().map(|setup| measure(setup, row)),
            exception: row.exception(self),
            memory_slack,
        };
        rows.iter().filter(|row| row.concerns(self)).map(compare).collect()
    }
}

fn measure(setup: &mut Setup, row: &Row) -> Checked<Cost> {
    let mut cost = Cost::default();
    catch_panic(|| {
        let mut prepare_and_run = || {
            (row.prepare)(setup);
            setup.bed.run_for(PAUSE);
            Cost::of(setup, row.run)
        };
        cost = prepare_and_run()?;
        if row.is_long {
            let again = prepare_and_run()?.work;
            cost.work.bytes_read = cost.work.bytes_read.min(again.bytes_read);
            cost.work.bytes_written = cost.work.bytes_written.min(again.bytes_written);
        }
        if row.has_checkpoint {
            let again = Cost::of(setup, row.run)?.work;
            cost.work.bytes_written = cost.work.bytes_written.min(again.bytes_written);
        }
        (row.finish)(setup);
        Ok(())
    })
    .map(|()| cost)
}

impl Cost {
    fn of(setup: &mut Setup, run: fn(&mut Setup)) -> Checked<Self> {
        let totals = |setup: &Setup| {
            let world = setup.bed.world();
            [world.bytes_read, world.bytes_written, store::stream::work::total()]
        };
        (setup.operations, setup.peak) = (1, None);
        setup.bed.cluster.take_footprints()?;
        let before = totals(setup);
        run(setup);
        let (after, operations) = (totals(setup), setup.operations as u64);
        let [bytes_read, bytes_written, entries] =
            std::array::from_fn(|at| (after[at] - before[at]) / operations);
        let footprint = setup.bed.cluster.take_footprints()?.into_iter().max_by_key(Footprint::uncharged);
        let footprint = footprint.map(|own| setup.peak.map_or(own, |bytes| own.at_peak(bytes)));
        Ok(Self { work: Work { bytes_read, bytes_written, entries }, is_mean: operations > 1, footprint })
    }
}

impl Comparison {
    /// Whether the operation has succeeded in short turns, and its work and memory have grown no more than they may.
    pub fn passes(&self) -> bool {
        let [Ok(small), Ok(large)] = &self.costs else { return false };
        let slack = if large.is_mean { SLACK_OF_MEAN } else { SLACK };
        let fits = |part: fn(&Work) -> u64, is_excepted| {
            let growth = if is_excepted { EXCEPTION_GROWTH_MAX } else { GROWTH_MAX };
            part(&large.work) <= growth * part(&small.work) + part(&slack)
        };
        fits(|work| work.bytes_read, self.exception.is_some())
            && fits(|work| work.entries, self.exception.is_some())
            && fits(|work| work.bytes_written, self.exception.is_some_and(|own| own.may_write))
            && small
                .footprint
                .zip(large.footprint)
                .is_none_or(|(from, to)| to.growth_from(&from) <= self.memory_slack)
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.passes() { "ok    " } else { "FAILED" };
        write!(f, "{verdict} {}: ", self.name)?;
        match &self.costs {
            [Err(violation), _] | [_, Err(violation)] => write!(f, "{violation}"),
            [Ok(small), Ok(large)] => {
                write!(f, "{} to {} bytes read, ", small.work.bytes_read, large.work.bytes_read)?;
                write!(f, "{} to {} written, ", small.work.bytes_written, large.work.bytes_written)?;
                write!(f, "{} to {} entries", small.work.entries, large.work.entries)?;
                if let Some((from, to)) = small.footprint.zip(large.footprint) {
                    write!(
                        f,
                        ", {} to {} bytes uncharged [{from}] to [{to}]",
                        from.uncharged(),
                        to.uncharged()
                    )?;
                }
                self.exception.map_or(Ok(()), |own| write!(f, " ({})", own.reason))
            }
        }
    }
}
