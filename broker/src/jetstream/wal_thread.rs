//! The WAL thread. A machine with nothing else to do may use the idle writer on its own thread instead.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use engine::{Batch, WalWriter};
use parking_lot::{Condvar, Mutex};

use super::threads;

#[derive(Default)]
pub(super) struct WalThread {
    state: Mutex<State>,
    changed: Condvar,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct State {
    batches: Vec<Batch>,
    /// `None` while a thread is using it.
    writer: Option<Box<WalWriter>>,
    /// When the sleeping WAL thread wakes by itself.
    wakes_at: Option<Duration>,
    is_stopping: bool,
}

impl WalThread {
    pub(super) fn start(self: &Arc<Self>, writer: WalWriter) -> std::io::Result<()> {
        self.state.lock().writer = Some(Box::new(writer));
        let this = Arc::clone(self);
        *self.thread.lock() = Some(threads::spawn_vital("log".to_owned(), move || this.run())?);
        Ok(())
    }

    pub(super) fn write(&self, batch: Batch) {
        let mut state = self.state.lock();
        state.batches.push(batch);
        let is_idle = state.writer.is_some();
        drop(state);
        if is_idle {
            self.changed.notify_one();
        }
    }

    /// Writes on the calling thread, unless that would overtake other batches.
    pub(super) fn write_in_place(&self, batch: &Batch) -> Option<bool> {
        let mut writer = Some(self.state.lock()).filter(|state| state.batches.is_empty())?.writer.take()?;
        let is_written = writer.write_in_place(batch);
        let mut state = self.state.lock();
        let is_earlier = writer.deadline().is_some_and(|due| state.wakes_at.is_none_or(|at| due < at));
        state.writer = Some(writer);
        if is_earlier || !state.batches.is_empty() || state.is_stopping {
            self.changed.notify_one();
        }
        Some(is_written)
    }

    /// Writes the queued batches, closes the WAL and ends the thread.
    pub(super) fn stop(&self) {
        self.state.lock().is_stopping = true;
        self.changed.notify_one();
        self.thread.lock().take().into_iter().for_each(threads::join);
    }

    fn run(&self) {
        let mut state = self.state.lock();
        loop {
            let now = threads::monotonic();
            state.wakes_at = state.writer.as_ref().and_then(|writer| writer.deadline());
            let (deadline, is_stopping) = (state.wakes_at, state.is_stopping);
            let has_work = is_stopping || !state.batches.is_empty() || deadline.is_some_and(|at| at <= now);
            let Some(mut writer) = state.writer.take_if(|_| has_work) else {
                match deadline {
                    Some(at) => drop(self.changed.wait_for(&mut state, at.saturating_sub(now))),
                    None => self.changed.wait(&mut state),
                }
                continue;
            };
            let batches = std::mem::take(&mut state.batches);
            drop(state);
            if !batches.is_empty() {
                writer.write(batches);
            } else if is_stopping {
                return writer.close();
            } else {
                writer.handle_timeout();
            }
            state = self.state.lock();
            state.writer = Some(writer);
        }
    }
}
