//! The health of the streams that this server leads, and of their consumers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::channel;

use api::jetstream::health::{ConsumerHealth, Kind, Problem, Severity, StreamHealth, Tally};
use engine::{Engine, StreamEntry};
use jetstream::request::{HealthDetail, Request, Response};

use super::Exposition;
use super::key_jobs::Keys;
use crate::report::cluster::SHARD_TIMEOUT;

const STREAMS_AT_ONCE: usize = 64;
/// The worst problems of each account have a series of their own.
const PROBLEMS_MAX: usize = 200;

type Series = (&'static str, &'static str, &'static str, fn(&ConsumerHealth) -> Option<f64>);

type Counter = (&'static str, &'static str, fn(&StreamHealth) -> Tally);

const STREAM: [Counter; 3] = [
    ("rejected", "Publishes that a stream has rejected", |own| own.rejected),
    (
        "removed_unread",
        "Jobs and dead letters without a consumer that a stream's limits have removed",
        |own| own.removed_unread,
    ),
    ("unwanted", "Messages that an interest stream has dropped unread", |own| own.unwanted),
];

const CONSUMER: [Series; 12] = [
    (
        "oldest_unfinished_seconds",
        "gauge",
        "Age of the oldest undelivered or unacknowledged message",
        |own| Some(own.oldest_unfinished?.duration().as_secs_f64()),
    ),
    ("removed_unread_total", "counter", "Unfinished messages that the stream's limits have removed", |own| {
        Some(own.removed_unread.count as f64)
    }),
    ("exhausted_total", "counter", "Messages that have reached max_deliver without a dead letter", |own| {
        Some(own.exhausted.count as f64)
    }),
    ("terminated_total", "counter", "Messages that workers have terminated without a dead letter", |own| {
        Some(own.terminated.count as f64)
    }),
    ("dead_letters_total", "counter", "Dead letters stored", |own| Some(own.dead_lettered.count as f64)),
    ("running_jobs", "gauge", "Messages that a worker has", |own| {
        Some(own.jobs.as_ref()?.running.count as f64)
    }),
    ("retrying_jobs", "gauge", "Messages that wait for their retry", |own| {
        Some(own.jobs.as_ref()?.retrying.count as f64)
    }),
    (
        "unknown_jobs",
        "gauge",
        "Unacknowledged messages whose worker has disconnected, or that an earlier leader has delivered",
        |own| Some(own.jobs.as_ref()?.unknown as f64),
    ),
    ("oldest_waiting_seconds", "gauge", "Age of the oldest message that was never delivered", |own| {
        Some(own.jobs.as_ref()?.waiting.oldest?.duration().as_secs_f64())
    }),
    ("finished_total", "counter", "Messages that clients have finished under the current leader", |own| {
        Some(own.finished as f64)
    }),
    ("naks_total", "counter", "Attempts that have ended with a NAK under the current leader", |own| {
        Some(own.jobs.as_ref()?.naks as f64)
    }),
    ("timeouts_total", "counter", "Attempts whose ack wait has ended under the current leader", |own| {
        Some(own.jobs.as_ref()?.timed_out as f64)
    }),
];

/// An account and a problem without its text.
pub(in crate::report) type Labels = (Arc<str>, Problem);

/// Each entry begins with its account.
#[derive(Default)]
pub(in crate::report) struct Health {
    streams: Vec<(Arc<str>, String, StreamHealth)>,
    keys: Keys,
    /// The problems with their texts.
    pub(in crate::report) problems: BTreeMap<Labels, String>,
    /// The streams whose problems are all listed. The empty name stands for the account.
    pub(in crate::report) checked: BTreeSet<(Arc<str>, String)>,
}

impl Health {
    /// `None` if a shard does not answer.
    pub(in crate::report) fn gather(
        engine: &Engine,
        with_streams: bool,
        with_consumers: bool,
    ) -> Option<Self> {
        let mut all = Self::default();
        for account in engine.directory().accounts() {
            let (name, mut local) = (|| Arc::clone(&account.name), account.sorted());
            local.retain(|stream| stream.is_local());
            let mut problems =
                BTreeSet::from_iter(jetstream::problems::of_account(&account.stats(String::new())));
            all.checked.insert((name(), String::new()));
            for streams in local.chunks(STREAMS_AT_ONCE) {
                if with_consumers {
                    all.keys.gather(engine, &account.name, streams);
                }
                for (stream, mut health) in ask_leaders(engine, streams)? {
                    if health.totals.omitted == 0
                        && health.problems.iter().all(|own| own.kind != Kind::Unchecked)
                    {
                        all.checked.insert((name(), stream.clone()));
                    }
                    problems.extend(std::mem::take(&mut health.problems));
                    while problems.len() > PROBLEMS_MAX
                        && let Some(omitted) = problems.pop_last()
                    {
                        all.checked.remove(&(name(), omitted.stream));
                    }
                    if !with_consumers {
                        health.consumers = Vec::new();
                    }
                    all.streams.extend(with_streams.then(|| (name(), stream, health)));
                }
            }
            for mut problem in problems {
                let detail = std::mem::take(&mut problem.detail);
                all.problems.insert((name(), problem), detail);
            }
        }
        Some(all)
    }

    pub(super) fn show(&self, text: &mut Exposition) {
        let name = "myelin_jetstream_problem";
        text.family(
            name,
            "gauge",
            "1 for each problem of an account, or of a stream or consumer that this server leads",
        );
        for (account, Problem { severity, kind, stream, consumer, .. }) in self.problems.keys() {
            if *severity != Severity::Info || *kind == Kind::Unchecked {
                let labels = [
                    ("account", &**account),
                    ("stream_name", stream),
                    ("consumer_name", consumer),
                    ("kind", kind.as_str()),
                    ("severity", severity.as_str()),
                ];
                text.sample(name, &labels, 1.0);
            }
        }
        for (name, help, tally) in STREAM {
            let name = format!("myelin_jetstream_stream_{name}_total");
            text.family(&name, "counter", help);
            for (account, stream, health) in &self.streams {
                text.sample(
                    &name,
                    &[("account", account), ("stream_name", stream)],
                    tally(health).count as f64,
                );
            }
        }
        for (name, kind, help, value) in CONSUMER {
            let name = format!("myelin_jetstream_consumer_{name}");
            text.family(&name, kind, help);
            for (account, stream, health) in &self.streams {
                for (consumer, value) in
                    health.consumers.iter().filter_map(|(name, own)| Some((name, value(own)?)))
                {
                    text.sample(
                        &name,
                        &[("account", account), ("stream_name", stream), ("consumer_name", consumer)],
                        value,
                    );
                }
            }
        }
        self.keys.show(text);
    }
}

/// The health of those streams that this server leads, by name. Failed and leaderless ones have metrics of their own.
fn ask_leaders(engine: &Engine, streams: &[Arc<StreamEntry>]) -> Option<Vec<(String, StreamHealth)>> {
    let ((sender, answers), mut found) = (channel(), Vec::new());
    for (stream, sender) in streams.iter().zip(std::iter::repeat(sender)) {
        let request =
            Request::WithHealth(Box::new(Request::StreamInfo(Default::default())), HealthDetail::Consumers);
        engine.glance(stream, request, move |answer| drop(sender.send(answer)));
    }
    for _ in streams {
        if let Ok(Response::StreamPage { info, .. }) = answers.recv_timeout(SHARD_TIMEOUT).ok()?
            && let Some(health) =
                info.health.filter(|own| own.problems.iter().all(|own| own.kind != Kind::NoLeader))
        {
            found.push((info.config.name, *health));
        }
    }
    Some(found)
}
