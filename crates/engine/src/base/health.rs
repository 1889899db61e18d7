//! Recovery progress, and the faults of streams and of the WAL.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use store::disk::Failure;
use store::stream::Damage;

/// Reports kept per stream and kind.
const REPORTS_MAX: usize = 8;
/// Streams for which reports are kept.
const STREAMS_MAX: usize = 4096;

/// Recovery phases; see [`Progress`].
const LOG: u8 = 0;
const CATALOGUE: u8 = 1;
const STREAMS: u8 = 2;
const SERVING: u8 = 3;

/// An account and a stream.
type StreamName = (Box<str>, Box<str>);
type Faults = BTreeMap<StreamName, Vec<Fault>>;

/// The health of this server's JetStream.
#[derive(Debug, Default)]
pub struct Health {
    faults: Mutex<Faults>,
    unpublished: Mutex<Vec<Report>>,
    was_full: AtomicBool,
    restart_reason: OnceLock<String>,
    phase: AtomicU8,
    recovery: Mutex<Recovery>,
}

/// The streams that were found at the start.
#[derive(Debug, Default)]
struct Recovery {
    total: u64,
    remaining: BTreeSet<StreamName>,
    /// The monotonic time at which the latest one was recovered.
    advanced_at: Option<Duration>,
}

/// Recovery progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The WAL is being read.
    Log,
    /// The catalogue is being read.
    Catalogue,
    /// Recovered streams, and all streams.
    Streams(u64, u64),
    /// Recovery is complete.
    Done,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log => f.write_str("JetStream is still recovering: reading the WAL"),
            Self::Catalogue => f.write_str("JetStream is still recovering: reading the catalogue"),
            Self::Streams(recovered, all) => {
                write!(f, "JetStream is still recovering: {recovered} of {all} streams")
            }
            Self::Done => f.write_str("JetStream is recovered"),
        }
    }
}

/// A fault of a stream or of the WAL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// The stream could not be opened.
    Lost(Failure),
    /// The stream accepts no more changes.
    Failed(Failure),
    /// Some of its data is unreadable.
    Damaged(Damage),
    /// Its code has panicked with this message, and the replica is closed until it is reopened.
    Quarantined(Arc<str>),
}

/// A fault and the stream that it affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// Account of the stream.
    pub account: Box<str>,
    /// The stream. Account and stream are empty for the WAL.
    pub stream: Box<str>,
    /// The fault.
    pub fault: Fault,
}

impl Report {
    /// A report about a stream.
    pub fn new(account: &str, stream: &str, fault: Fault) -> Self {
        Self { account: account.into(), stream: stream.into(), fault }
    }

    /// A report about the WAL.
    pub fn of_log(fault: Fault) -> Self {
        Self::new("", "", fault)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.stream {
            "" => f.write_str("JetStream WAL")?,
            stream => write!(f, "JetStream stream '{} > {stream}'", self.account)?,
        }
        match &self.fault {
            Fault::Lost(failure) => write!(f, " cannot be opened: {}", failure.reason),
            Fault::Failed(failure) => write!(f, " failed: {}", failure.reason),
            Fault::Damaged(damage) => write!(f, " is damaged: {damage}"),
            Fault::Quarantined(reason) => write!(f, " is quarantined after an internal error: {reason}"),
        }
    }
}

impl Health {
    /// Logs a report, and keeps it for `/healthz` and an advisory unless it is a repeat or over the limit.
    pub fn report(&self, report: Report) {
        tracing::error!("{report}");
        let mut faults = self.faults.lock();
        let key = (report.account.clone(), report.stream.clone());
        if faults.len() >= STREAMS_MAX && !faults.contains_key(&key) {
            return;
        }
        let reports = faults.entry(key).or_default();
        let kind = std::mem::discriminant(&report.fault);
        let known = reports.iter().filter(|known| std::mem::discriminant(*known) == kind).count();
        if known < REPORTS_MAX && !reports.contains(&report.fault) {
            reports.push(report.fault.clone());
            self.unpublished.lock().push(report);
        }
    }

    /// Reports that still need an advisory. Empty until the server serves, because no stream could store it.
    pub fn take_unpublished(&self) -> Vec<Report> {
        let mut unpublished = self.unpublished.lock();
        if self.is_serving() { std::mem::take(&mut unpublished) } else { Vec::new() }
    }

    /// Records a full disk. Returns true the first time.
    pub fn note_full(&self) -> bool {
        !self.was_full.swap(true, Relaxed)
    }

    /// Clears the faults of a deleted or repaired stream.
    pub fn forget(&self, account: &str, stream: &str) {
        self.faults.lock().remove(&(account.into(), stream.into()));
    }

    /// Clears the faults of the WAL, and returns whether it had any.
    pub(crate) fn forget_log_faults(&self) -> bool {
        self.faults.lock().remove(&StreamName::default()).is_some()
    }

    /// Clears the failures of a stream that is reopened. Its damage stays on record.
    pub(crate) fn forget_failures(&self, account: &str, stream: &str) {
        if let Some(faults) = self.faults.lock().get_mut(&(account.into(), stream.into())) {
            faults.retain(|fault| matches!(fault, Fault::Damaged(_)));
        }
    }

    /// Records a failure that only a restart can repair.
    pub(crate) fn require_restart(&self, reason: String) {
        self.restart_reason.get_or_init(|| {
            tracing::error!("JetStream needs a restart, and liveness checks fail from now on: {reason}");
            reason
        });
    }

    /// Why the server has to be restarted, if it has to.
    pub fn restart_reason(&self) -> Option<&str> {
        self.restart_reason.get().map(String::as_str)
    }

    /// All faults, by account and stream.
    pub fn faults(&self) -> Vec<Report> {
        let faults = self.faults.lock();
        let each = faults.iter().flat_map(|((account, stream), reports)| {
            reports.iter().map(|fault| Report::new(account, stream, fault.clone()))
        });
        each.collect()
    }

    /// Whether a stream waits for space, inodes or file descriptors.
    pub(crate) fn has_shortage(&self) -> bool {
        let is_shortage = |fault: &Fault| matches!(fault, Fault::Lost(failure) | Fault::Failed(failure) if failure.is_shortage);
        self.faults.lock().values().flatten().any(is_shortage)
    }

    /// Numbers of failed and of damaged streams. Quarantined ones count as failed.
    pub fn counts(&self) -> (u64, u64) {
        let faults = self.faults.lock();
        let having =
            |of: fn(&Fault) -> bool| faults.values().filter(|reports| reports.iter().any(of)).count() as u64;
        (
            having(|fault| !matches!(fault, Fault::Damaged(_))),
            having(|fault| matches!(fault, Fault::Damaged(_))),
        )
    }

    /// The WAL has been read.
    pub fn log_is_read(&self) {
        self.phase.store(CATALOGUE, Relaxed);
    }

    /// The catalogue has been read.
    pub fn catalogue_is_read(&self) {
        self.phase.store(STREAMS, Relaxed);
    }

    /// The server has begun to serve. Some streams may still be recovering.
    pub fn started(&self) {
        self.phase.store(SERVING, Relaxed);
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.phase.load(Relaxed) == SERVING
    }

    /// Adds a stream that has to be recovered.
    pub(crate) fn expect(&self, account: &str, stream: &str) {
        let mut recovery = self.recovery.lock();
        recovery.total += u64::from(recovery.remaining.insert((account.into(), stream.into())));
    }

    /// A stream is recovered, or has failed.
    pub(crate) fn recovered(&self, account: &str, stream: &str, now: Duration) {
        let mut recovery = self.recovery.lock();
        recovery.remaining.remove(&(account.into(), stream.into()));
        recovery.advanced_at = Some(now);
    }

    /// Whether all streams are recovered, or at least one is and no further one has recovered within `patience`.
    pub(crate) fn may_serve(&self, now: Duration, patience: Duration) -> bool {
        let (phase, recovery) = (self.phase.load(Relaxed), self.recovery.lock());
        phase >= STREAMS
            && (recovery.remaining.is_empty() || recovery.advanced_at.is_some_and(|at| now >= at + patience))
    }

    /// Recovery progress.
    pub fn progress(&self) -> Progress {
        let (phase, recovery) = (self.phase.load(Relaxed), self.recovery.lock());
        match phase {
            LOG => Progress::Log,
            CATALOGUE => Progress::Catalogue,
            SERVING if recovery.remaining.is_empty() => Progress::Done,
            _ => Progress::Streams(recovery.total - recovery.remaining.len() as u64, recovery.total),
        }
    }

    /// Whether the stream was found at the start, and has neither been recovered nor failed.
    pub(crate) fn is_recovering(&self, account: &str, stream: &str) -> bool {
        let remaining = &self.recovery.lock().remaining;
        !remaining.is_empty() && remaining.contains(&(account.into(), stream.into()))
    }

    /// The first stream that is still recovering and satisfies `selects`, with its account.
    pub fn find_recovering(&self, selects: impl Fn(&str, &str) -> bool) -> Option<StreamName> {
        self.recovery.lock().remaining.iter().find(|(account, stream)| selects(account, stream)).cloned()
    }

    /// Number of streams found at the start.
    pub fn streams(&self) -> u64 {
        self.recovery.lock().total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_kept_once_and_bounded() {
        let health = Health::default();
        for n in 0..2 * REPORTS_MAX {
            let report = Report::new("A", "S", Fault::Damaged(Damage::somewhere(format!("block {n}"))));
            health.report(report.clone());
            health.report(report);
        }
        assert_eq!(health.faults().len(), REPORTS_MAX);
        assert_eq!(health.take_unpublished(), []);
        health.started();
        assert_eq!((health.take_unpublished(), health.take_unpublished()), (health.faults(), Vec::new()));
        let failure = Failure::of(&fmt::Error);
        health.report(Report::new("A", "S", Fault::Failed(failure.clone())));
        health.report(Report::new("B", "T", Fault::Lost(failure)));
        assert_eq!(health.counts(), (2, 1));
        health.forget("A", "S");
        assert_eq!(health.counts(), (1, 0));
        health.forget("B", "T");
        assert!(health.faults().is_empty());
    }

    #[test]
    fn recovery_reports_its_progress() {
        let health = Health::default();
        assert_eq!(health.progress(), Progress::Log);
        health.log_is_read();
        assert_eq!(health.progress(), Progress::Catalogue);
        ["R", "S", "T"].into_iter().for_each(|stream| health.expect("A", stream));
        health.catalogue_is_read();
        let may_serve = |now| health.may_serve(Duration::from_secs(now), Duration::from_secs(2));
        assert!(!may_serve(9));
        health.recovered("A", "R", Duration::from_secs(10));
        assert_eq!([11, 12].map(may_serve), [false, true]);
        health.started();
        assert_eq!(health.progress().to_string(), "JetStream is still recovering: 1 of 3 streams");
        ["S", "T"].into_iter().for_each(|stream| health.recovered("A", stream, Duration::from_secs(20)));
        assert!(may_serve(20) && health.progress() == Progress::Done);
    }
}
