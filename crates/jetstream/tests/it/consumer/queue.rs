//! A work queue's consumer, as its workers use it.

use std::time::Duration;

use api::duration::Nanos;
use api::jetstream::consumer::{AckPolicy, ConsumerConfig};
use api::jetstream::stream::Retention;
use bytes::Bytes;
use jetstream::consumer::{AckSubject, Consumer};

use crate::consumer::harness::{Entry, Harness};

const WORKER: &str = "NATS/1.0\r\nMyelin-Worker: 1\r\n\r\n";

pub(crate) fn fair() -> ConsumerConfig {
    ConsumerConfig {
        durable_name: "c".into(),
        ack_policy: AckPolicy::Explicit,
        ack_wait: Nanos::from_secs(1000),
        max_waiting: 512,
        fairness_key: "tokens:1".into(),
        ..ConsumerConfig::default()
    }
}

pub(crate) fn ordered() -> ConsumerConfig {
    let ordering_key = "tokens:1".into();
    ConsumerConfig { fairness_key: String::new(), ordering_key, max_ack_pending_per_subject: 1, ..fair() }
}

#[derive(Debug, Clone)]
pub(crate) struct Job {
    pub(crate) subject: String,
    pub(crate) sequence: u64,
    pub(crate) reply: Bytes,
}

pub(crate) struct Queue(pub(crate) Harness);

impl Queue {
    pub(crate) fn new(config: &ConsumerConfig, jobs: &[(&str, usize)]) -> Self {
        let mut queue = Self(Harness::new(1, Retention::WorkQueue, config, Vec::new()));
        jobs.iter().for_each(|(subject, count)| queue.publish(subject, *count));
        queue
    }

    pub(crate) fn apply(&mut self, entry: Entry) {
        self.0.log.push(entry);
        self.0.settle();
    }

    pub(crate) fn publish(&mut self, subject: &str, count: usize) {
        let entry = self.0.append_entry(subject, b"x");
        self.0.log.extend(std::iter::repeat_n(entry, count));
        self.0.settle();
    }

    pub(crate) fn fetch(&mut self, count: usize) -> Vec<Job> {
        self.0.pull_with("in", WORKER, &format!(r#"{{"batch":{count},"no_wait":true}}"#));
        self.0.settle();
        // A pull that a limit holds up would take later jobs.
        self.0.world.interest.clear();
        let job = |own: jetstream::effect::Deliver| Job {
            subject: String::from_utf8_lossy(&own.subject).into_owned(),
            sequence: AckSubject::parse(&own.reply).unwrap().tokens.unwrap().stream_sequence,
            reply: own.reply,
        };
        let jobs = self.0.deliveries().into_iter().map(job).collect();
        self.0.with(|consumer, ctx| consumer.info(ctx));
        jobs
    }

    /// The connection of the worker closes.
    pub(crate) fn disconnect(&mut self) {
        self.0.pull_with("", WORKER, "");
    }

    pub(crate) fn subjects(&mut self, count: usize) -> String {
        Vec::from_iter(self.fetch(count).into_iter().map(|job| job.subject)).join(" ")
    }

    pub(crate) fn answer(&mut self, jobs: &[Job], body: &str) {
        jobs.iter().for_each(|job| self.0.ack(&job.reply, body.as_bytes(), None));
        self.0.settle();
    }

    /// A new leader starts from a checkpoint. Returns the checkpoint's size.
    pub(crate) fn fail_over(&mut self) -> usize {
        let state = self.0.replica.state();
        self.0.replica.consumer = Consumer::restore(&state).unwrap();
        assert_eq!(self.0.replica.state(), state);
        self.0.with(|consumer, ctx| consumer.lead(ctx));
        self.0.advance(Duration::ZERO);
        self.0.settle();
        state.len()
    }

    pub(crate) fn waiting(&mut self) -> u64 {
        self.0.with(|consumer, ctx| consumer.info(ctx)).num_pending
    }
}
