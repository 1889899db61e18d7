//! Myelin writes its log from a queue. A check for a line, or for the absence of a secret, has to wait for that.

use std::fs;
use std::path::Path;
use std::time::Duration;

/// A server that keeps logging is not waited for longer.
const WAIT_MILLIS_MAX: u32 = 2000;

/// Waits until the log thread of a process sleeps, if it has one. Queueing a line makes it runnable at once.
pub(super) fn await_idle(pid: u32) {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut files = threads.map(|thread| thread.path().join("stat"));
    let state = |file: &Path| fs::read_to_string(file).ok()?.split_once(" (log) ")?.1.chars().next();
    let Some(file) = files.find(|file| state(file).is_some()) else { return };
    for _ in (0..WAIT_MILLIS_MAX).take_while(|_| matches!(state(&file), Some('R' | 'D'))) {
        std::thread::sleep(Duration::from_millis(1));
    }
}
