//! The connections that one read, or one turn of a task, has written to: each is flushed once at its end.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::outbound::Outbound;

/// Writing to this many sockets takes much longer than waking a thread.
const RECEIVERS_PER_THREAD: usize = 16;

/// Outbound sides that wait for a flush.
#[derive(Debug, Default)]
pub struct DirtySet(Vec<Arc<Outbound>>);

impl DirtySet {
    /// Notes that `outbound` was appended to.
    #[inline]
    pub fn mark(&mut self, outbound: &Arc<Outbound>) {
        if outbound.mark_dirty() {
            self.0.push(Arc::clone(outbound));
        }
    }

    /// Flushes all.
    pub fn flush(&mut self) {
        if self.0.len() >= 2 * RECEIVERS_PER_THREAD
            && let Ok(runtime) = Handle::try_current()
        {
            return flush_with_helpers(std::mem::take(&mut self.0), &runtime);
        }
        for outbound in self.0.drain(..) {
            outbound.flush();
        }
    }
}

/// Lets idle threads take a part of the writes. The caller takes all that they leave, so it gets no further ahead of its
/// receivers than without them.
fn flush_with_helpers(receivers: Vec<Arc<Outbound>>, runtime: &Handle) {
    // The runtime may keep one task for the caller's own thread.
    let helpers = (receivers.len() / RECEIVERS_PER_THREAD).min(runtime.metrics().num_workers());
    let rest = Arc::new(Mutex::new(receivers.into_iter()));
    let work = move || std::iter::from_fn(|| rest.lock().next()).for_each(|outbound| outbound.flush());
    for work in std::iter::repeat_n(work.clone(), helpers) {
        runtime.spawn(async move { work() });
    }
    work();
}

impl Drop for DirtySet {
    /// Other tasks rely on the task that marked a connection to flush it.
    fn drop(&mut self) {
        self.flush();
    }
}
