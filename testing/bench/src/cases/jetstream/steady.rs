//! A stream in its steady state: it is full, and is published to and consumed at the same time.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::consume::{BATCH, CONSUMER, Puller};
use super::{STREAM, SUBJECT, WINDOW_FILL, await_settled, create, create_consumer, expect_messages, stored};
use crate::cases::Settings;
use crate::frames::payload;
use crate::measure::{Measure, Meter, Target, memory_at_end};
use crate::script::{Goal, Script};
use crate::session::Session;

/// The payload bytes of a script, and those in flight while a stream is filled.
const SCRIPT_BYTES: usize = 8 << 20;
/// The publisher may be this far ahead of the consumer, or eight windows if that is more.
const LEAD_BYTES: usize = 16 << 20;
/// The consumer reports its progress after this many messages at most.
const STEP_MAX: u64 = 2000;
const NO_END: u64 = u64::MAX;

/// The load of one case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Steady {
    pub(crate) size: usize,
    /// Publishes in flight.
    pub(crate) window: usize,
    /// A work queue with a backlog. Otherwise each message displaces the oldest, and the consumer reads the newest.
    pub(crate) is_queue: bool,
}

/// What the publisher and the consumer know of each other.
struct Progress {
    consumed: AtomicU64,
    /// The number of messages at which both stop. The publisher sets it when the time is over.
    end: AtomicU64,
    lead_max: u64,
    step: u64,
}

impl Steady {
    pub(super) fn run(self, target: Target, settings: &Settings) -> Result<Vec<Measure>> {
        let (mut control, mut source) =
            (Session::connect(target.address)?, Session::connect(target.address)?);
        let held = self.fill(&mut source, target, settings)?;
        let start = if self.is_queue { "all" } else { "new" };
        let config = json!({"durable_name": CONSUMER, "name": CONSUMER, "ack_policy": "explicit", "deliver_policy": start});
        create_consumer(&mut control, STREAM, &config)?;
        let lead_max = ((LEAD_BYTES / self.size).max(8 * self.window) as u64).min(held / 2);
        let step = STEP_MAX.min(lead_max.div_ceil(4));
        let progress = Progress { consumed: 0.into(), end: NO_END.into(), lead_max, step };
        let (script, mut sink) = (self.script(&source), Session::connect(target.address)?);

        let meter = Meter::start(target)?;
        thread::scope(|scope| {
            let consumer = scope.spawn(|| self.consume(&mut sink, &progress));
            let is_consuming = || !consumer.is_finished();
            let published = self.publish(&mut source, &script, settings.duration, &progress, is_consuming);
            consumer.join().ok().context("the consumer thread panicked")?.context("consumer")?;
            published.context("publisher")
        })?;
        let (published, consumed) = (progress.end.into_inner(), progress.consumed.into_inner());
        if self.is_queue {
            let left = held + published - consumed;
            let info = format!("$JS.API.STREAM.INFO.{STREAM}");
            control.await_answer(&info, |info| info["state"]["messages"] == left)?;
        } else {
            await_settled(&mut control, CONSUMER)?;
            expect_messages(&mut control, STREAM, held)?;
        }
        Ok([meter.finish(published)?, memory_at_end(target)?].concat())
    }

    /// Creates the stream with `--limit-mib` of payloads, and returns the number of its messages.
    pub(super) fn fill(self, session: &mut Session, target: Target, settings: &Settings) -> Result<u64> {
        let count = (settings.sizes.limit_mebibytes << 20) / self.size as u64;
        let mut config = json!({"name": STREAM, "subjects": ["bench.>"], "num_replicas": target.replicas});
        if self.is_queue {
            config["retention"] = json!("workqueue");
        } else {
            config["max_msgs"] = json!(count);
        }
        create(session, &config)?;
        let script = self.script(session);
        script.run(session, WINDOW_FILL.min(script.len()), Goal::Count(count), stored)?;
        session.await_replicas()?;
        Ok(count)
    }

    fn script(self, session: &Session) -> Script {
        let (mut script, payload) = (Script::default(), payload(self.size));
        (0..SCRIPT_BYTES / self.size).for_each(|_| script.push(session.inbox(), SUBJECT, &payload));
        script
    }

    fn publish(
        self,
        session: &mut Session,
        script: &Script,
        duration: Duration,
        progress: &Progress,
        is_consuming: impl Fn() -> bool,
    ) -> Result<()> {
        let (deadline, mut published) = (Instant::now() + duration, 0);
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            ensure!(is_consuming(), "the consumer has stopped");
            match progress.consumed.load(SeqCst) + progress.lead_max - published {
                0 => thread::sleep(Duration::from_micros(200)),
                room => published += script.run(session, self.window, Goal::Time(left, room), stored)?.count,
            }
        }
        // The consumer may have begun its next step.
        let end = published.next_multiple_of(progress.step) + progress.step;
        progress.end.store(end, SeqCst);
        script.run(session, self.window, Goal::Count(end - published), stored).map(drop)
    }

    fn consume(self, session: &mut Session, progress: &Progress) -> Result<()> {
        let mut puller = Puller { session, consumer: CONSUMER, low: BATCH / 2, acknowledge: true };
        let expected = payload(self.size);
        while progress.consumed.load(SeqCst) < progress.end.load(SeqCst) {
            puller.pull_with_payload(progress.step, &expected)?;
            progress.consumed.fetch_add(progress.step, SeqCst);
        }
        Ok(())
    }
}
