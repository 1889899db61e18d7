//! The fairness keys of the consumers with key rules that this server leads: those that the rules name, and the largest others.

use std::sync::Arc;
use std::sync::mpsc::channel;

use api::jetstream::job_requests::{Action, KeyReport, Query};
use engine::{Engine, StreamEntry};
use jetstream::request::{JobRequest, Request, Response};

use super::Exposition;
use crate::report::cluster::SHARD_TIMEOUT;

type Series = (&'static str, &'static str, &'static str, fn(&KeyReport) -> f64);

const SERIES: [Series; 7] = [
    ("waiting_jobs", "gauge", "Jobs of a fairness key that were never delivered", |own| {
        own.jobs.waiting as f64
    }),
    ("running_jobs", "gauge", "Unanswered jobs of a fairness key", |own| {
        (own.jobs.running + own.jobs.unknown) as f64
    }),
    ("retrying_jobs", "gauge", "Jobs of a fairness key that wait for a retry or a dead letter", |own| {
        own.jobs.retrying as f64
    }),
    (
        "oldest_waiting_seconds",
        "gauge",
        "Age of a fairness key's oldest job that was never delivered",
        |own| own.oldest_waiting.duration().as_secs_f64(),
    ),
    ("oldest_unfinished_seconds", "gauge", "Age of a fairness key's oldest unfinished job", |own| {
        own.oldest_unfinished.duration().as_secs_f64()
    }),
    (
        "attempts_total",
        "counter",
        "Attempts of a fairness key that have ended under the current leader",
        |own| own.attempts as f64,
    ),
    (
        "failures_total",
        "counter",
        "Attempts of a fairness key that have failed under the current leader",
        |own| own.failures as f64,
    ),
];

/// The keys of each consumer, after its account, stream and name.
#[derive(Default)]
pub(super) struct Keys(Vec<([String; 3], Vec<KeyReport>)>);

impl Keys {
    /// Leaves out a consumer whose leader does not answer, or has yet to read the keys of its jobs.
    pub(super) fn gather(&mut self, engine: &Engine, account: &str, streams: &[Arc<StreamEntry>]) {
        let (sender, answers) = channel();
        for stream in streams {
            for consumer in stream.consumers_with_key_rules() {
                let query = Query { notable: true, ..Query::default() };
                let request =
                    JobRequest { consumer: consumer.as_str().into(), action: Action::Keys, key: None, query };
                let (labels, sender) =
                    ([account.to_owned(), stream.name.to_string(), consumer], sender.clone());
                engine.glance(stream, Request::Jobs(Box::new(request)), move |answer| {
                    drop(sender.send((labels, answer)))
                });
            }
        }
        drop(sender);
        while let Ok((labels, answer)) = answers.recv_timeout(SHARD_TIMEOUT) {
            if let Ok(Response::Jobs(page)) = answer
                && page.complete
            {
                self.0.push((labels, page.keys));
            }
        }
    }

    pub(super) fn show(&self, text: &mut Exposition) {
        for (name, kind, help, value) in SERIES {
            let name = format!("myelin_jetstream_key_{name}");
            text.family(&name, kind, help);
            for ([account, stream, consumer], keys) in &self.0 {
                for key in keys {
                    let labels = [
                        ("account", &**account),
                        ("stream_name", stream),
                        ("consumer_name", consumer),
                        ("key", &key.jobs.key),
                    ];
                    text.sample(&name, &labels, value(key));
                }
            }
        }
    }
}
