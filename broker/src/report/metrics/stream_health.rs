//! The health of the streams that this server leads, and of their consumers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::channel;

use api::jetstream::health::{ConsumerHealth, Kind, Problem, Severity, StreamHealth};
use engine::Engine;
use jetstream::request::{HealthDetail, Request, Response};

use super::Exposition;
use crate::report::cluster::SHARD_TIMEOUT;

const STREAMS_AT_ONCE: usize = 64;
/// The worst problems of each account have a series of their own.
const PROBLEMS_MAX: usize = 200;

type Series = (&'static str, &'static str, &'static str, fn(&ConsumerHealth) -> Option<f64>);

const CONSUMER: [Series; 4] = [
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
    ("dead_letters_total", "counter", "Dead letters stored", |own| Some(own.dead_lettered.count as f64)),
];

/// Each entry begins with its account.
#[derive(Default)]
pub(super) struct Health {
    streams: Vec<(Arc<str>, String, StreamHealth)>,
    problems: Vec<(Arc<str>, Problem)>,
}

impl Health {
    /// `None` if a shard does not answer.
    pub(super) fn gather(engine: &Engine, with_streams: bool, with_consumers: bool) -> Option<Self> {
        let mut all = Self::default();
        for account in engine.directory().accounts() {
            let (mut local, mut problems) = (account.sorted(), BTreeSet::new());
            local.retain(|stream| stream.is_local());
            for streams in local.chunks(STREAMS_AT_ONCE) {
                let (sender, answers) = channel();
                for (stream, sender) in streams.iter().zip(std::iter::repeat(sender)) {
                    let request = Request::WithHealth(
                        Box::new(Request::StreamInfo(Default::default())),
                        HealthDetail::Consumers,
                    );
                    engine.glance(stream, request, move |answer| drop(sender.send(answer)));
                }
                for _ in streams {
                    // Failed and leaderless streams have metrics of their own.
                    let Ok(Response::StreamPage { mut info, .. }) =
                        answers.recv_timeout(SHARD_TIMEOUT).ok()?
                    else {
                        continue;
                    };
                    let Some(mut health) = info
                        .health
                        .take()
                        .filter(|own| own.problems.iter().all(|own| own.kind != Kind::NoLeader))
                    else {
                        continue;
                    };
                    // Problems that differ only in their text would have the same labels.
                    problems.extend(
                        std::mem::take(&mut health.problems)
                            .into_iter()
                            .map(|own| Problem { detail: String::new(), ..own }),
                    );
                    while problems.len() > PROBLEMS_MAX {
                        problems.pop_last();
                    }
                    if !with_consumers {
                        health.consumers = Vec::new();
                    }
                    all.streams
                        .extend(with_streams.then(|| (Arc::clone(&account.name), info.config.name, *health)));
                }
            }
            all.problems.extend(problems.into_iter().map(|problem| (Arc::clone(&account.name), problem)));
        }
        Some(all)
    }

    pub(super) fn show(&self, text: &mut Exposition) {
        let name = "myelin_jetstream_problem";
        text.family(name, "gauge", "1 for each problem of a stream or consumer that this server leads");
        for (account, Problem { severity, kind, stream, consumer, .. }) in &self.problems {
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
        let name = "myelin_jetstream_stream_rejected_total";
        text.family(name, "counter", "Publishes that a stream has rejected");
        for (account, stream, health) in &self.streams {
            text.sample(name, &[("account", account), ("stream_name", stream)], health.rejected.count as f64);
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
    }
}
