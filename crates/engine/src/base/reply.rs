//! The reply subject of a request, which must be answered, forwarded or abandoned with a reason.
//!
//! With debug assertions, any other drop is recorded for its thread, and `runtime::reply_audit` reports it. The drop
//! itself never panics, because a server that stops or is killed drops its queues.

use std::backtrace::Backtrace;
use std::cell::Cell;

use bytes::Bytes;

thread_local! {
    static DROPPED: Cell<Option<Dropped>> = const { Cell::new(None) };
}

/// A reply subject that nothing has dealt with.
pub(crate) struct Dropped {
    pub(crate) subject: Bytes,
    /// Empty without `RUST_BACKTRACE`.
    pub(crate) backtrace: Backtrace,
}

/// Takes the first reply subject that this thread has dropped since the last call.
pub(crate) fn take_dropped() -> Option<Dropped> {
    DROPPED.take()
}

/// Empty if the client wants no answer, or once the request is dealt with.
#[derive(Debug, Default)]
pub(crate) struct Reply(Option<Bytes>);

impl From<Option<Bytes>> for Reply {
    fn from(subject: Option<Bytes>) -> Self {
        Self(subject)
    }
}

impl Reply {
    /// The subject. Its answer is still due.
    pub(crate) fn subject(&self) -> Option<&Bytes> {
        self.0.as_ref()
    }

    /// Takes the subject, to answer or to pass it to a stream, which answers.
    #[must_use]
    #[inline]
    pub(crate) fn take(&mut self) -> Option<Bytes> {
        self.0.take()
    }

    /// Records that the request was sent to another server, which answers.
    pub(crate) fn mark_forwarded(&mut self) {
        self.0 = None;
    }

    /// Leaves the request without an answer, so that its client times out.
    pub(crate) fn abandon(&mut self, reason: &'static str) {
        if let Some(subject) = self.0.take() {
            tracing::trace!("JetStream does not answer {:?}: {reason}", String::from_utf8_lossy(&subject));
        }
    }
}

impl Drop for Reply {
    #[inline]
    fn drop(&mut self) {
        // A panic is reported as such.
        if cfg!(debug_assertions)
            && let Some(subject) = self.0.take().filter(|_| !std::thread::panicking())
        {
            let record = || Dropped { subject, backtrace: Backtrace::capture() };
            // The thread may be ending.
            let _ = DROPPED.try_with(|first| first.set(first.take().or_else(|| Some(record()))));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reply_that_nothing_has_dealt_with_is_recorded() {
        let reply = |subject: &'static str| Reply::from(Some(Bytes::from(subject)));
        assert_eq!(reply("answered").take().as_deref(), Some(&b"answered"[..]));
        reply("forwarded").mark_forwarded();
        reply("abandoned").abandon("a test");
        drop(Reply::default());
        assert!(take_dropped().is_none());

        drop([reply("first"), reply("second")]);
        let recorded = take_dropped().map(|dropped| dropped.subject);
        assert_eq!(recorded, cfg!(debug_assertions).then_some(Bytes::from("first")));
        assert!(take_dropped().is_none());
    }
}
