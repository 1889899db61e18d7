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

    /// If the task has output only for a few links, lets the tasks that are ready run first. The first flush then writes
    /// the output of all of them. `has_interest` stands for output to links that are not in the set.
    pub async fn gather(&self, has_interest: bool) {
        let is_for_links =
            self.0.len() < RECEIVERS_PER_THREAD && self.0.iter().all(|outbound| outbound.is_link());
        if is_for_links && (has_interest || !self.0.is_empty()) {
            self.0.iter().for_each(|outbound| outbound.unmark());
            tokio::task::yield_now().await;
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

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};
    use std::time::Duration;

    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::transport::chunks::{ChunkPool, Lease};
    use crate::transport::outbound::{Limits, WriteTimeout};
    use crate::transport::stream::Socket;

    async fn connect(listener: &TcpListener) -> Outbound {
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        stream.writable().await.unwrap();
        let write_deadline = Duration::from_secs(2);
        let limits = Limits { pending_max: 100, write_deadline, write_timeout: WriteTimeout::Close };
        Outbound::new(Socket::new(stream).split().1, limits, Lease::exempt(&Arc::new(ChunkPool::new(1))))
    }

    /// The set of a task that has written a byte to each receiver.
    fn written(receivers: &[&Arc<Outbound>]) -> DirtySet {
        let mut dirty = DirtySet::default();
        for outbound in receivers {
            outbound.append(b"x");
            dirty.mark(outbound);
        }
        dirty
    }

    fn yields(dirty: &DirtySet) -> bool {
        pin!(dirty.gather(false)).poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }

    #[tokio::test]
    async fn output_for_links_alone_waits_for_other_tasks_and_never_delays_theirs() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (link, client) =
            (Arc::new(connect(&listener).await.for_link(100)), Arc::new(connect(&listener).await));
        let (first, nothing) = (written(&[&link]), written(&[]));
        assert!(yields(&first) && !yields(&nothing));
        // A PONG must not overtake the interest that precedes it.
        let mut second = written(&[&link, &client]);
        assert_eq!((yields(&second), link.pending()), (false, 2));
        second.flush();
        assert_eq!((link.pending(), client.pending()), (0, 0));
    }
}
