//! The figures of a case whose rows may fail one by one.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::measure::{FAILED, Measure, TIMED_OUT, Unit};
use crate::progress;
use crate::session::TimedOut;

#[derive(Default)]
pub(super) struct Table {
    pub(super) measures: Vec<Measure>,
}

/// The further figures of one row. They are kept if the row fails later.
pub(super) struct Row {
    name: &'static str,
    measures: Vec<Measure>,
}

impl Table {
    /// Runs a row and records its main figure, or that it has failed. Returns whether it has succeeded.
    pub(super) fn row(
        &mut self,
        name: &'static str,
        unit: Unit,
        work: impl FnOnce(&mut Row) -> Result<f64>,
    ) -> Result<bool> {
        let (mut row, started) = (Row { name, measures: Vec::new() }, Instant::now());
        let (value, reason) = match work(&mut row) {
            Ok(value) => (value, String::new()),
            Err(error) => (if error.is::<TimedOut>() { TIMED_OUT } else { FAILED }, format!(": {error:#}")),
        };
        progress(&format!("  {name}: {} (after {:.1?}){reason}", unit.format(value), started.elapsed()))?;
        self.measures.push(Measure { name, unit, value });
        self.measures.extend(row.measures);
        Ok(value.is_finite())
    }
}

impl Row {
    pub(super) fn add(&mut self, figure: &str, unit: Unit, value: f64) {
        // A run has a few hundred such names.
        let name = format!("{}: {figure}", self.name).leak();
        self.measures.push(Measure { name, unit, value });
    }

    pub(super) fn add_time(&mut self, figure: &str, time: Duration) {
        self.add(figure, Unit::Nanoseconds, nanoseconds(time));
    }

    pub(super) fn add_bytes(&mut self, figure: &str, bytes: u64) {
        self.add(figure, Unit::Bytes, bytes as f64);
    }
}

pub(super) fn nanoseconds(time: Duration) -> f64 {
    time.as_nanos() as f64
}
