//! The ack latency of other publishes during an operation.
//!
//! Messages go out at a steady pace, and their latency counts from the time at which they were due.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::table::Row;
use crate::cases::jetstream::stored;
use crate::client::Client;
use crate::frames::{payload, publish};
use crate::measure::{Unit, percentile};
use crate::session::{Session, TimedOut};

/// There are several, so that one shares a thread with the large stream.
pub(super) const STREAMS: [&str; 4] = ["OTHER0", "OTHER1", "OTHER2", "OTHER3"];
/// Between two messages, which go to the streams in turn.
const INTERVAL: Duration = Duration::from_millis(2);
/// The wait for the last acks. A message without one counts with the time until the end of this wait.
const GRACE: Duration = Duration::from_secs(3);
const READ_SLICE: Duration = Duration::from_millis(20);

struct Probe {
    started: Instant,
    sent: AtomicU32,
    is_work_done: AtomicBool,
    is_all_sent: AtomicBool,
}

/// Runs `work` beside the publishes, and adds the p99 of the slowest stream to the row, also if the work fails.
pub(super) fn beside<T>(
    address: SocketAddr,
    row: &mut Row,
    work: impl FnOnce(&mut Row) -> Result<T>,
) -> Result<T> {
    let subject = |number| format!("{}.x", STREAMS[number as usize % STREAMS.len()]);
    let (result, latencies) = latencies(address, &subject, || work(row));
    let p99 = latencies.map(|all| worst_p99(&all));
    if let Ok(p99) = p99 {
        row.add("other ack p99", Unit::Nanoseconds, p99 as f64);
    }
    let value = result?;
    p99.context("publishing to other streams").map(|_| value)
}

/// Runs `work` beside publishes to the subjects for the numbers from zero on. Also returns the latency of each.
pub(super) fn latencies<T>(
    address: SocketAddr,
    subject: &(dyn Fn(u32) -> String + Sync),
    work: impl FnOnce() -> T,
) -> (T, Result<Vec<Duration>>) {
    let connected = Client::connect(address).and_then(|sender| {
        let mut receiver = Session::connect(address)?;
        receiver.set_timeout(READ_SLICE).map(|()| (sender, receiver))
    });
    let (mut sender, mut receiver) = match connected {
        Ok(both) => both,
        Err(error) => return (work(), Err(error)),
    };
    let inbox = receiver.inbox().to_owned();
    let probe = Probe {
        started: Instant::now(),
        sent: AtomicU32::new(0),
        is_work_done: AtomicBool::new(false),
        is_all_sent: AtomicBool::new(false),
    };
    let (result, sent, received) = thread::scope(|scope| {
        let sending = scope.spawn(|| probe.send(&mut sender, &inbox, subject));
        let receiving = scope.spawn(|| probe.receive(&mut receiver));
        let result = work();
        probe.is_work_done.store(true, SeqCst);
        let sent = sending.join();
        probe.is_all_sent.store(true, SeqCst);
        (result, sent, receiving.join())
    });
    let both = sent.ok().zip(received.ok()).context("the probe panicked");
    (result, both.and_then(|(sent, received)| sent.and(received)))
}

impl Probe {
    fn due(&self, number: u32) -> Instant {
        self.started + INTERVAL * number
    }

    fn send(&self, client: &mut Client, inbox: &str, subject: &dyn Fn(u32) -> String) -> Result<()> {
        let payload = payload(128);
        for number in 0..u32::MAX {
            if number as usize >= STREAMS.len() && self.is_work_done.load(SeqCst) {
                break;
            }
            thread::sleep(self.due(number).saturating_duration_since(Instant::now()));
            self.sent.store(number + 1, SeqCst);
            client.send(&publish(&subject(number), Some(&format!("{inbox}.{number}")), &payload))?;
        }
        Ok(())
    }

    /// The latency of each message.
    fn receive(&self, session: &mut Session) -> Result<Vec<Duration>> {
        let (mut latencies, mut acks, mut ended) = (Vec::new(), 0, None);
        loop {
            if self.is_all_sent.load(SeqCst) {
                let sent = self.sent.load(SeqCst);
                if acks >= sent || ended.get_or_insert_with(Instant::now).elapsed() > GRACE {
                    latencies.resize(sent as usize, None);
                    let waited =
                        |(own, number): (Option<_>, _)| own.unwrap_or_else(|| self.due(number).elapsed());
                    return Ok(latencies.into_iter().zip(0..).map(waited).collect());
                }
            }
            let read = session.read(|frame| {
                if stored(&frame) {
                    let number: u32 =
                        str::from_utf8(frame.subject)?.rsplit('.').next().unwrap_or_default().parse()?;
                    latencies.resize(latencies.len().max(number as usize + 1), None);
                    latencies[number as usize] = Some(self.due(number).elapsed());
                    acks += 1;
                }
                Ok(())
            });
            match read {
                Err(error) if !error.is::<TimedOut>() => return Err(error),
                _ => {}
            }
        }
    }
}

fn worst_p99(latencies: &[Duration]) -> u64 {
    let of_stream = |first| {
        let own = latencies.iter().skip(first).step_by(STREAMS.len());
        let mut own = Vec::from_iter(own.map(|latency| latency.as_nanos() as u64));
        own.sort_unstable();
        percentile(&own, 0.99)
    };
    (0..STREAMS.len()).filter_map(of_stream).max().unwrap_or_default()
}
