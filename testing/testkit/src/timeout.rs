//! A time limit for tests that share one process, and so cannot get theirs from nextest.

use std::io::Write as _;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

/// Ends the process, and names the test, unless it is dropped in time.
pub struct Timeout {
    _running: Sender<()>,
}

impl Timeout {
    /// A test has ten minutes, or six hours in a run that includes ignored tests.
    pub fn start(test: &str) -> Self {
        let is_long = std::env::args().any(|argument| argument.ends_with("-ignored"));
        let minutes = if is_long { 360 } else { 10 };
        let line = format!("\nFAILED: {test} did not end within {minutes} minutes\n");
        Self::after(Duration::from_mins(minutes), move || {
            // Unlike `eprintln!`, this bypasses the harness, which would lose its captured output.
            drop(std::io::stderr().write_all(line.as_bytes()));
            std::process::exit(1);
        })
    }

    fn after(limit: Duration, expire: impl FnOnce() + Send + 'static) -> Self {
        let (running, ended) = channel();
        thread::spawn(move || (ended.recv_timeout(limit) == Err(RecvTimeoutError::Timeout)).then(expire));
        Self { _running: running }
    }

    /// Limits the calling test of the standard harness, which runs each test on a thread of its name.
    pub fn limit_this_test() {
        thread_local!(static LIMIT: Option<Timeout> = {
            thread::current().name().filter(|name| name.contains("::")).map(Timeout::start)
        });
        LIMIT.with(|_| {});
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_expires_only_while_it_is_held() {
        let (sender, expired) = channel();
        let start =
            |limit, sender: Sender<Duration>| Timeout::after(limit, move || sender.send(limit).unwrap());
        drop(start(Duration::from_hours(1), sender.clone()));
        let _held = start(Duration::ZERO, sender);
        assert_eq!(Vec::from_iter(expired), [Duration::ZERO]);
    }
}
