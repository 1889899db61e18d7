//! The invariants that a run checks.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// A way in which a run can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// An acknowledged message is gone, and no limit or request can have removed it.
    AckedLost,
    /// Myelin has deleted the last copy of an acknowledged message, in a rescue, a fork or a move.
    Erased,
    /// Retention has removed an acknowledged message that its reader or durable never received.
    DroppedUnread,
    /// A sequence names two messages, a message has two sequences, or sequences went backwards.
    SequenceReused,
    /// A message differs from the one that was published.
    Content,
    /// A removed message is back.
    Returned,
    /// An interest or work queue stream keeps a message that no consumer needs.
    Lingers,
    /// A message was delivered again after its acknowledgement was confirmed.
    AckForgotten,
    /// A terminated message is gone, and its dead letter was not stored.
    LetterLost,
    /// An acknowledged job never reaches its worker, although it is not cancelled and all dead letters are replayed.
    JobLost,
    /// A job is delivered or listed after its cancellation was confirmed.
    CancelForgotten,
    /// A key has more unanswered jobs than its rule's `running` allows.
    OverRunning,
    /// A key starts more attempts than its rule's `rate` and `burst` allow.
    OverRate,
    /// A publish is accepted although its key has reached its rule's `backlog`.
    OverBacklog,
    /// A job is retried after a plain NAK before its `backoff` value has passed.
    EarlyRetry,
    /// A request for one fairness key shows another.
    OtherKey,
    /// An ack floor is below the confirmed acknowledgements.
    FloorBack,
    /// An ordering key has two messages in flight, or its messages are delivered out of order.
    KeyOrder,
    /// An atomic batch is stored in part, or without a commit.
    Batch,
    /// A mirror or source lacks, repeats or reorders messages.
    Copy,
    /// A schedule fired twice or is overdue.
    Schedule,
    /// A message id was accepted twice within the window, or a new one was taken for a duplicate.
    Dedupe,
    /// A confirmed creation, update or deletion of a stream or consumer was undone.
    Catalogue,
    /// Key-value reads and compare-and-set writes have no order that agrees with real time.
    NotLinearizable,
    /// Two replicas, or one before and after a restart, have different digests at the same log index.
    Diverged,
    /// Damage to a single server destroyed data without being reported.
    SilentDamage,
    /// A server reported damage, or refused to start, without a fault that explains it.
    UncausedDamage,
    /// A stream's count of messages or subjects, or its first sequence, differs from its contents.
    Counters,
    /// `num_pending` is wrong.
    Pending,
    /// The cluster does not recover or answer after the faults have stopped.
    Stuck,
    /// A backup fails, or cannot be restored.
    Backup,
    /// A restore point that should be kept is gone, or does not restore to the state at its log index.
    RestorePoint,
    /// A restore without a time would drop later messages unasked, ignore lost ones, or name a point without any.
    DefaultRestore,
    /// An account has more streams, or a server more bytes, than its limit allows.
    OverLimit,
    /// A leader changed although nothing had failed.
    NeedlessElection,
    /// A planned leader change refused, lost, repeated or reordered a read or a publish.
    Refused,
    /// Less than 90 % of the bytes of a transfer were useful.
    WastedTransfer,
    /// A stream does not work, or not at the pace of a majority of its replicas, although that majority could.
    NoProgress,
    /// One stream's load or request delayed another stream beyond the bound.
    Interference,
    /// One wrong clock made a message expire early, or stamped it in the future.
    WrongTime,
    /// The WAL keeps growing.
    LogGrows,
    /// A process holds more than a fixed amount of memory that is neither charged nor evictable.
    Uncharged,
    /// The engine panicked.
    Panic,
}

/// A broken invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The invariant.
    pub rule: Rule,
    /// The objects and values involved.
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.rule, self.text)
    }
}

/// A run ends at its first violation.
pub(crate) type Checked<T = ()> = Result<T, Violation>;

/// Builds a [`Violation`] from the name of a rule and format arguments.
macro_rules! violation {
    ($rule:ident, $($text:tt)+) => {
        $crate::rule::Violation { rule: $crate::rule::Rule::$rule, text: format!($($text)+) }
    };
}

/// Returns a [`Violation`] unless the condition holds.
macro_rules! ensure {
    ($holds:expr, $($violation:tt)+) => {
        if !$holds {
            return Err($crate::rule::violation!($($violation)+));
        }
    };
}

pub(crate) use {ensure, violation};

/// Turns a panic of the run into a violation.
pub(crate) fn catch_panic(run: impl FnOnce() -> Checked) -> Checked {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(violation!(Panic, "{}", text.unwrap_or("no message")))
    })
}
