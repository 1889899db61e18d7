//! What is wrong with JetStream: streams that failed, data that is damaged, a log that takes nothing more.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use store::disk::Failure;
use store::stream::Damage;

/// Reports of each kind kept for one stream. More say nothing new.
const REPORTS_MAX: usize = 8;
/// Streams with reports.
const STREAMS_MAX: usize = 4096;

/// Values of the phase; see [`Progress`].
const LOG: u8 = 0;
const CATALOGUE: u8 = 1;
const STREAMS: u8 = 2;
const DONE: u8 = 3;

/// Reports by account and stream.
type Troubles = BTreeMap<(Box<str>, Box<str>), Vec<Trouble>>;

/// Troubles by account and stream.
#[derive(Debug, Default)]
pub struct Health {
    troubles: Mutex<Troubles>,
    untold: Mutex<Vec<Report>>,
    was_full: AtomicBool,
    phase: AtomicU8,
    to_recover: AtomicU64,
    recovered: AtomicU64,
}

/// How far the start is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The log is being read.
    Log,
    /// The catalogue is being read.
    Catalogue,
    /// So many streams of so many are recovered.
    Streams(u64, u64),
    /// Everything is there.
    Done,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log => f.write_str("JetStream is still recovering: reading the log"),
            Self::Catalogue => f.write_str("JetStream is still recovering: reading the catalogue"),
            Self::Streams(recovered, all) => {
                write!(f, "JetStream is still recovering: {recovered} of {all} streams")
            }
            Self::Done => f.write_str("JetStream is recovered"),
        }
    }
}

/// Something that is wrong.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trouble {
    /// The stream is on disk and could not be opened.
    Lost(Failure),
    /// It takes no more changes.
    Failed(Failure),
    /// Part of it is lost.
    Damaged(Damage),
}

/// A trouble and whose it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// Account of the stream.
    pub account: Box<str>,
    /// The stream; empty, like the account, for the log.
    pub stream: Box<str>,
    /// What is wrong.
    pub trouble: Trouble,
}

impl Report {
    /// Of a stream.
    pub fn new(account: &str, stream: &str, trouble: Trouble) -> Self {
        Self { account: account.into(), stream: stream.into(), trouble }
    }

    /// Of the log that all streams share.
    pub fn of_log(trouble: Trouble) -> Self {
        Self::new("", "", trouble)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.stream {
            "" => f.write_str("JetStream log")?,
            stream => write!(f, "JetStream stream '{} > {stream}'", self.account)?,
        }
        match &self.trouble {
            Trouble::Lost(failure) => write!(f, " does not open: {}", failure.reason),
            Trouble::Failed(failure) => write!(f, " failed: {}", failure.reason),
            Trouble::Damaged(damage) => write!(f, " is damaged: {damage}"),
        }
    }
}

impl Health {
    /// Writes a report to the log and keeps it, for `/healthz` and for an advisory, unless it is known or there are too many.
    pub fn report(&self, report: Report) {
        tracing::error!("{report}");
        let mut troubles = self.troubles.lock();
        let key = (report.account.clone(), report.stream.clone());
        if troubles.len() >= STREAMS_MAX && !troubles.contains_key(&key) {
            return;
        }
        let reports = troubles.entry(key).or_default();
        let kind = std::mem::discriminant(&report.trouble);
        let known = reports.iter().filter(|known| std::mem::discriminant(*known) == kind).count();
        if known < REPORTS_MAX && !reports.contains(&report.trouble) {
            reports.push(report.trouble.clone());
            self.untold.lock().push(report);
        }
    }

    /// Reports that have had no advisory. None before the start is over: streams that keep advisories are not there yet.
    pub fn take_untold(&self) -> Vec<Report> {
        let mut untold = self.untold.lock();
        if self.progress() == Progress::Done { std::mem::take(&mut untold) } else { Vec::new() }
    }

    /// The disk was found full. True the first time.
    pub fn note_full(&self) -> bool {
        !self.was_full.swap(true, Relaxed)
    }

    /// A stream is gone, and its troubles with it.
    pub fn forget(&self, account: &str, stream: &str) {
        self.troubles.lock().remove(&(account.into(), stream.into()));
    }

    /// All troubles, by account and stream.
    pub fn troubles(&self) -> Vec<Report> {
        let troubles = self.troubles.lock();
        let each = troubles.iter().flat_map(|((account, stream), reports)| {
            reports.iter().map(|trouble| Report::new(account, stream, trouble.clone()))
        });
        each.collect()
    }

    /// Streams that take no changes, and streams of which a part is lost.
    pub fn counts(&self) -> (u64, u64) {
        let troubles = self.troubles.lock();
        let having = |of: fn(&Trouble) -> bool| {
            troubles.values().filter(|reports| reports.iter().any(of)).count() as u64
        };
        (
            having(|trouble| matches!(trouble, Trouble::Lost(_) | Trouble::Failed(_))),
            having(|trouble| matches!(trouble, Trouble::Damaged(_))),
        )
    }

    /// The start goes on: the log is read.
    pub fn log_is_read(&self) {
        self.phase.store(CATALOGUE, Relaxed);
    }

    /// The start goes on: it is known which streams there are.
    pub fn catalogue_is_read(&self) {
        self.phase.store(STREAMS, Relaxed);
    }

    /// The start is over.
    pub fn started(&self) {
        self.phase.store(DONE, Relaxed);
    }

    /// So many streams have to be recovered.
    pub fn expect(&self, streams: u64) {
        self.to_recover.fetch_add(streams, Relaxed);
    }

    /// One is recovered.
    pub fn recovered(&self) {
        self.recovered.fetch_add(1, Relaxed);
    }

    /// How far the start is.
    pub fn progress(&self) -> Progress {
        match self.phase.load(Relaxed) {
            LOG => Progress::Log,
            CATALOGUE => Progress::Catalogue,
            STREAMS => Progress::Streams(self.recovered.load(Relaxed), self.to_recover.load(Relaxed)),
            _ => Progress::Done,
        }
    }

    /// Streams that there were at the start.
    pub fn streams(&self) -> u64 {
        self.to_recover.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_kept_once_and_bounded() {
        let health = Health::default();
        for n in 0..2 * REPORTS_MAX {
            let report = Report::new("A", "S", Trouble::Damaged(Damage::somewhere(format!("block {n}"))));
            health.report(report.clone());
            health.report(report);
        }
        assert_eq!(health.troubles().len(), REPORTS_MAX);
        assert_eq!(health.take_untold(), []);
        health.started();
        assert_eq!((health.take_untold(), health.take_untold()), (health.troubles(), Vec::new()));
        let failure = Failure::of(&fmt::Error);
        health.report(Report::new("A", "S", Trouble::Failed(failure.clone())));
        health.report(Report::new("B", "T", Trouble::Lost(failure)));
        assert_eq!(health.counts(), (2, 1));
        health.forget("A", "S");
        assert_eq!(health.counts(), (1, 0));
        health.forget("B", "T");
        assert!(health.troubles().is_empty());
    }

    #[test]
    fn the_start_tells_how_far_it_is() {
        let health = Health::default();
        assert_eq!(health.progress(), Progress::Log);
        health.log_is_read();
        assert_eq!(health.progress(), Progress::Catalogue);
        health.expect(3);
        health.catalogue_is_read();
        health.recovered();
        let text = health.progress().to_string();
        assert_eq!(text, "JetStream is still recovering: 1 of 3 streams");
        health.started();
        assert_eq!(health.progress(), Progress::Done);
    }
}
