//! A bounded queue of log lines, and the thread that writes them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use parking_lot::Mutex;
use tracing::Level;
use tracing::callsite::Identifier;

use super::repeats::{PERIOD, Repeats};
use super::sink::{Line, Sink};
use crate::base::clock;

/// Debug and trace lines may use half of this.
const BYTES_MAX: usize = 4 << 20;
/// The longest wait for a stalled destination.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Queue {
    commands: Sender<Command>,
    counters: Arc<Counters>,
    repeats: Mutex<Repeats>,
}

#[derive(Default)]
struct Counters {
    queued_bytes: AtomicUsize,
    dropped_lines: AtomicU64,
}

enum Command {
    Write(Line),
    Replace(Box<Sink>),
    Reopen,
    /// The sender is dropped once the earlier lines are written.
    Flush(Sender<()>),
}

impl Queue {
    pub(super) fn start(sink: Sink) -> std::io::Result<Self> {
        let ((commands, receiver), counters) = (mpsc::channel(), Arc::<Counters>::default());
        let writer = Writer { sink, counters: Arc::clone(&counters), reported_drops: 0 };
        std::thread::Builder::new().name("log".into()).spawn(move || writer.run(&receiver))?;
        Ok(Self { commands, counters, repeats: Mutex::default() })
    }

    /// Queues a line, or counts it as dropped. Debug and trace lines may repeat freely.
    pub(super) fn push(&self, statement: Identifier, line: Line) {
        let queued = self.counters.queued_bytes.load(Relaxed);
        let is_admitted = match line.level {
            Level::DEBUG | Level::TRACE => queued < BYTES_MAX / 2,
            _ => queued < BYTES_MAX && self.repeats.lock().admit(statement, &line, clock::now()),
        };
        if is_admitted {
            self.counters.queued_bytes.fetch_add(line.bytes(), Relaxed);
            self.send(Command::Write(line));
        } else {
            self.counters.dropped_lines.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn replace(&self, sink: Sink) {
        self.send(Command::Replace(Box::new(sink)));
    }

    pub(super) fn reopen(&self) {
        self.send(Command::Reopen);
    }

    pub(super) fn flush(&self) {
        let (sender, written) = mpsc::channel();
        self.send(Command::Flush(sender));
        let _ = written.recv_timeout(FLUSH_TIMEOUT);
    }

    pub(super) fn dropped_lines(&self) -> u64 {
        self.counters.dropped_lines.load(Relaxed)
    }

    fn send(&self, command: Command) {
        // Without the thread, there is nowhere to report anything.
        let _ = self.commands.send(command);
    }
}

struct Writer {
    sink: Sink,
    counters: Arc<Counters>,
    reported_drops: u64,
}

impl Writer {
    fn run(mut self, commands: &Receiver<Command>) {
        let mut report_at = clock::now() + PERIOD;
        loop {
            match commands.recv_timeout(report_at.saturating_duration_since(clock::now())) {
                Ok(Command::Write(line)) => {
                    self.write(&line);
                    self.counters.queued_bytes.fetch_sub(line.bytes(), Relaxed);
                }
                Ok(Command::Replace(sink)) => self.sink = *sink,
                Ok(Command::Reopen) => {
                    let result = self.sink.reopen();
                    self.write(&result);
                }
                Ok(Command::Flush(_waiter)) => self.report_drops(),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if report_at <= clock::now() {
                self.report_drops();
                report_at = clock::now() + PERIOD;
            }
        }
    }

    fn write(&mut self, line: &Line) {
        self.counters.dropped_lines.fetch_add(self.sink.write(line).is_err().into(), Relaxed);
    }

    fn report_drops(&mut self) {
        let count = self.counters.dropped_lines.load(Relaxed) - self.reported_drops;
        let message = format!("Dropped {count} log lines that repeated too often or could not be written");
        if count > 0 && self.sink.write(&Line::new(Level::WARN, message)).is_ok() {
            self.reported_drops += count;
        }
    }
}
