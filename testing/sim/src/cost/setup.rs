//! The stream `S` on which operations are measured. It has small blocks, and its server a small cache.
//!
//! Whatever its size, each subject `S.rare.<digit>` has [`RARE`] messages, which are spread over the whole stream.

use jetstream::request::{HealthDetail, Request};
use serde_json::{Value, json};

use super::Dimension;
use crate::message::{ACCOUNT, Message};
use crate::testbed::{MIB, Testbed};
use crate::time::SECOND;

pub(super) const RARE: usize = 8;
const PUBLISH_BATCH: usize = 500;

pub(super) struct Setup {
    pub(super) bed: Testbed,
    config: Value,
    /// A sequence at the middle of the stream, and its time.
    pub(super) middle: (usize, Value),
    /// The ack subjects of the last fetch.
    acks: Vec<String>,
}

impl Setup {
    pub(super) fn new(dimension: Dimension, factor: usize) -> Self {
        let size = |own, small, otherwise| if dimension == own { small * factor } else { otherwise };
        let mut bed = Testbed::with(3, 1, |config, settings| {
            (config.block_bytes, config.checkpoint_bytes) = (16 << 10, 64 << 10);
            settings.working_memory = 8 * MIB as u64;
        });
        let fields = json!({
            "placement": {"tags": ["n0"]}, "allow_direct": true, "allow_rollup_hdrs": true, "allow_msg_ttl": true,
            "allow_msg_schedules": true, "max_consumers": 10_000, "duplicate_window": SECOND,
        });
        let config = bed.create_stream("S", 1, fields);
        let mut setup = Self { bed, config, middle: Default::default(), acks: Vec::new() };
        let messages =
            size(Dimension::Messages, 4000, if dimension == Dimension::Subjects { 20_000 } else { 4000 });
        setup.fill(messages, size(Dimension::Subjects, 2000, 200));
        setup.publish_all((0..size(Dimension::Schedules, 300, 0)).map(|number| {
            let mut message = Message::new(format!("S.schedule.{number}"), "");
            message.add_header("Nats-Schedule", "@at 2040-01-01T00:00:00Z");
            message.add_header("Nats-Schedule-Target", "S.fired");
            message
        }));
        for number in 0..size(Dimension::Consumers, 150, 0) {
            setup.consumer(&format!("idle{number}"), json!({"filter_subject": format!("S.idle.{number}")}));
        }
        setup.consumer(
            "busy",
            json!({"filter_subject": "S.device.*", "max_ack_pending": -1, "ack_wait": 9000 * SECOND}),
        );
        setup.fetch("busy", size(Dimension::PendingAcks, 300, 10));
        setup.bed.run_for(60 * SECOND);
        setup
    }

    fn fill(&mut self, messages: usize, subjects: usize) {
        for part in 0..RARE {
            let numbers = part * messages / RARE..(part + 1) * messages / RARE;
            let common = numbers.map(|number| {
                format!("S.device.{:08x}", crc32fast::hash(&(number % subjects).to_le_bytes()))
            });
            let message = |subject| Message::new(subject, "x".repeat(32));
            self.publish_all((0..10).map(|digit| message(format!("S.rare.{digit}"))));
            self.publish_all(common.map(message));
            self.bed.run_for(SECOND);
        }
        let sequence = messages / 2;
        self.middle =
            (sequence, self.ask("STREAM.MSG.GET.S", json!({"seq": sequence}))["message"]["time"].take());
    }

    pub(super) fn bytes_read(&self) -> u64 {
        self.bed.world().bytes_read
    }

    fn publish_all(&mut self, messages: impl Iterator<Item = Message>) {
        for batch in Vec::from_iter(messages).chunks(PUBLISH_BATCH) {
            for ticket in
                Vec::from_iter(batch.iter().map(|message| self.bed.send(0, ACCOUNT, message.clone())))
            {
                let answer = self.bed.wait(ticket);
                assert!(self.bed.acked(ticket).is_some(), "a publish: {answer}");
            }
        }
    }

    pub(super) fn publish(&mut self, subject: &str, headers: &[(&str, &str)]) {
        let mut message = Message::new(subject, "x");
        headers.iter().for_each(|(name, value)| message.add_header(name, value));
        self.publish_all([message].into_iter());
    }

    /// Makes an API request that has to succeed. `null` stands for no body.
    pub(super) fn ask(&mut self, path: &str, body: Value) -> Value {
        let answer =
            self.bed.api(0, ACCOUNT, path, if body.is_null() { String::new() } else { body.to_string() });
        assert!(answer.is_object() && answer["error"].is_null(), "{path}: {answer}");
        answer
    }

    pub(super) fn call(&mut self, path: &str) {
        self.ask(path, Value::Null);
    }

    /// Checks one number of the answer, which `pointer` locates.
    pub(super) fn expect(&mut self, path: &str, body: Value, pointer: &str, expected: usize) {
        assert_eq!(self.ask(path, body).pointer(pointer), Some(&expected.into()), "{path}");
    }

    pub(super) fn update(&mut self, field: &str, value: impl Into<Value>) {
        self.config[field] = value.into();
        self.ask("STREAM.UPDATE.S", self.config.clone());
    }

    /// Sets a limit to the present value of a counter.
    pub(super) fn limit_to(&mut self, limit: &str, counter: &str) {
        let value = self.ask("STREAM.INFO.S", Value::Null)["state"][counter].take();
        self.update(limit, value);
    }

    /// Creates or updates a durable, and returns its `num_pending`.
    pub(super) fn consumer(&mut self, name: &str, mut config: Value) -> Value {
        (config["durable_name"], config["ack_policy"]) = (name.into(), "explicit".into());
        self.ask(&format!("CONSUMER.CREATE.S.{name}"), json!({"stream_name": "S", "config": config}))["num_pending"].take()
    }

    /// Makes a request that is answered with so many stored messages.
    pub(super) fn receive(&mut self, path: &str, body: Value, count: usize) {
        let ticket = self.bed.send_api(0, ACCOUNT, path, body);
        let is_complete = |bed: &mut Testbed| {
            bed.answers(ticket).iter().filter(|own| !own.message.body.is_empty()).count() == count
        };
        assert!(
            self.bed.run_until(10 * SECOND, is_complete),
            "{path}: {:?}",
            self.bed.answers(ticket).last()
        );
        self.acks = self.bed.answers(ticket).iter().filter_map(|own| own.message.reply.clone()).collect();
    }

    pub(super) fn fetch(&mut self, consumer: &str, count: usize) {
        self.receive(&format!("CONSUMER.MSG.NEXT.S.{consumer}"), json!({"batch": count}), count);
    }

    /// Answers one message of the last fetch.
    pub(super) fn answer(&mut self, body: &str) {
        let ticket = self.bed.send(0, ACCOUNT, Message::new(self.acks.remove(0), body));
        assert!(self.bed.run_until(SECOND, |bed| !bed.answers(ticket).is_empty()), "{body} is not confirmed");
    }

    /// Makes the requests of `/metrics` on each server.
    pub(super) fn scrape(&mut self) {
        let (sender, results) = std::sync::mpsc::channel();
        let mut open = 0;
        for engine in self.bed.cluster.servers.iter().filter_map(|server| server.engine()) {
            let entry = engine.directory().account(ACCOUNT).and_then(|account| account.stream(b"S"));
            let Some(entry) = entry.filter(|entry| entry.is_local()) else { continue };
            for request in [
                Request::WithHealth(
                    Box::new(Request::StreamInfo(Default::default())),
                    HealthDetail::Consumers,
                ),
                Request::ListConsumers { offset: 0, limit: usize::MAX, infos: true, hidden: false },
            ] {
                let sender = sender.clone();
                engine.glance(&entry, request, move |result| drop(sender.send(result)));
                open += 1;
            }
        }
        let is_answered = self.bed.run_until(10 * SECOND, |_| {
            open -= results.try_iter().filter(Result::is_ok).count();
            open == 0
        });
        assert!(is_answered, "{open} requests of a scrape have failed");
    }
}
