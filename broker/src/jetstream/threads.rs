//! The threads that run the engine's machines.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use engine::{Machine, Wait};

use super::linger::Linger;
use crate::base::{clock, logging};

/// The engine's monotonic clock.
pub(super) fn monotonic() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(clock::now);
    START.elapsed()
}

/// Starts a thread whose panic ends the process. A restart has everything that was acknowledged, whereas a
/// server that continued would look healthy and answer nothing.
pub(super) fn spawn_vital(
    name: String,
    work: impl FnOnce() + Send + 'static,
) -> std::io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(name).spawn(move || {
        if catch_unwind(AssertUnwindSafe(work)).is_err() {
            tracing::error!("a JetStream thread panicked; exiting");
            logging::flush();
            std::process::abort();
        }
    })
}

pub(super) fn join(thread: JoinHandle<()>) {
    // A panic has already ended the process.
    let _ = thread.join();
}

/// Runs a machine on the calling thread until it has finished.
pub(super) fn run(mut machine: Box<dyn Machine>) {
    let thread = std::thread::current();
    machine.set_waker(Box::new(move || thread.unpark()));
    let mut linger = Linger::default();
    loop {
        match machine.wait() {
            Wait::Finished => return,
            Wait::Input => std::thread::park(),
            Wait::Until(at) if at > monotonic() => std::thread::park_timeout(at.saturating_sub(monotonic())),
            Wait::Ready | Wait::Until(_) => {
                machine.turn();
                if machine.expects_input() {
                    linger.wait(|| machine.wait() != Wait::Ready);
                }
            }
        }
    }
}
