//! Checks, with debug assertions, that no turn of a running machine drops a request; see `base::reply`.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crate::base::host::{Machine, Wait, Waker};
use crate::base::reply::{Dropped, take_dropped};
use crate::runtime::shared::Shared;

/// A machine whose turns are checked. The simulator fails a run once `Counters::dropped_replies` has grown.
pub(crate) struct Audited {
    machine: Box<dyn Machine>,
    shared: Arc<Shared>,
}

impl Audited {
    pub(crate) fn wrap(machine: Box<dyn Machine>, shared: Arc<Shared>) -> Box<dyn Machine> {
        if cfg!(debug_assertions) { Box::new(Self { machine, shared }) } else { machine }
    }
}

impl Machine for Audited {
    fn turn(&mut self) {
        // The simulator runs all servers on one thread, and kills them between turns.
        take_dropped();
        self.machine.turn();
        if let Some(Dropped { subject, backtrace }) = take_dropped()
            && !self.shared.wal.is_stopping.load(Relaxed)
        {
            self.shared.counters.dropped_replies.fetch_add(1, Relaxed);
            let subject = String::from_utf8_lossy(&subject);
            tracing::error!("JetStream has dropped the request of {subject:?} without a reason: {backtrace}");
        }
    }

    fn wait(&mut self) -> Wait {
        self.machine.wait()
    }

    fn set_waker(&self, waker: Waker) {
        self.machine.set_waker(waker);
    }

    fn expects_input(&self) -> bool {
        self.machine.expects_input()
    }
}
