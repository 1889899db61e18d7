//! The servers on which operations are measured, with small blocks and a small cache, and the stream `S`.
//!
//! Whatever the size of `S`, each subject `S.rare.<digit>` has [`RARE`] messages, which are spread over the whole stream.
//! Some rows add the work queues `Q` and `J`, the key-value bucket `K` and the staged stream `I`.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use jetstream::request::{HealthDetail, Request};
use serde_json::{Value, json};

use super::{Case, Dimension};
use crate::cluster::turn_work;
use crate::message::{ACCOUNT, Message};
use crate::testbed::{KIB, MIB, Testbed};
use crate::time::{SECOND, api_time};

pub(super) const RARE: usize = 8;
/// The readers of `S` before their number grows.
pub(super) const READERS: usize = 5;
/// The time before each operation. After it, the servers' caches are empty and a checkpoint has ended.
pub(super) const PAUSE: u64 = 7 * SECOND;
/// The first message and its delivery are so much older than all others.
const HEAD_START: u64 = 5 * SECOND;
/// An ack wait that does not end.
pub(super) const NEVER: u64 = 9000 * SECOND;
const PUBLISH_BATCH: usize = 500;
/// The free space before it shrinks, in WAL segments. A volume at the operator's limit has 16 for the WAL and to spare.
const FREE_SEGMENTS: usize = 160;

pub(super) struct Setup {
    pub(super) bed: Testbed,
    case: Case,
    /// The factor of the dimensions that grow.
    factor: usize,
    /// A row that repeats its operation sets this, and its work is divided by it.
    pub(super) operations: usize,
    /// A row that starts a server and kills it sets this to the most bytes that the start has allocated.
    pub(super) peak: Option<u64>,
    config: Value,
    /// When the first message was published and delivered.
    began: u64,
    /// The description and the chunks of the last snapshot.
    pub(super) snapshot: (Value, Vec<Bytes>),
    /// A sequence at the middle of the stream, and its time.
    pub(super) middle: (usize, Value),
    /// The ack subjects of the last fetch.
    acks: Vec<String>,
}

impl Setup {
    fn new(bed: Testbed, case: Case, factor: usize) -> Self {
        let (config, began, snapshot, middle, acks) = Default::default();
        Self { bed, case, factor, operations: 1, peak: None, config, began, snapshot, middle, acks }
    }

    /// One server without streams. As in production, a block is as large as a WAL segment, and the cache holds only
    /// about a dozen indexes of blocks with many subjects.
    pub(super) fn with_large_blocks(case: Case, factor: usize) -> Self {
        const BYTES: u64 = 128 * KIB as u64;
        let bed = Testbed::with(1, 1, |config, settings| {
            (config.block_bytes, config.wal.segment_bytes) = (BYTES as u32, BYTES);
            (config.checkpoint_bytes, config.inflight_bytes_max) = (BYTES / 2, BYTES);
            config.open_bytes_max = 4 * BYTES;
            (settings.working_memory, settings.limits.turn_work) = (4 * MIB as u64, turn_work(config));
        });
        Self::new(bed, case, factor)
    }

    /// Three servers, of which the first has `S`.
    pub(super) fn with_stream(case: Case, factor: usize) -> Self {
        let bed = Testbed::with(3, 1, |config, settings| {
            (config.block_bytes, config.checkpoint_bytes) = (16 << 10, 64 << 10);
            config.open_bytes_max = 128 << 10;
            (settings.working_memory, settings.limits.turn_work) = (8 * MIB as u64, turn_work(config));
        });
        let fields = json!({
            "allow_direct": true, "allow_rollup_hdrs": true, "allow_msg_ttl": true,
            "allow_msg_schedules": true, "max_consumers": 10_000, "duplicate_window": SECOND,
        });
        let mut setup = Self::new(bed, case, factor);
        setup.config = setup.create_stream("S", fields);
        setup.began = setup.bed.now();
        let size = |own, small, otherwise| if case.grows_any(&[own]) { small * factor } else { otherwise };
        setup.publish("S.device.first", &[]);
        setup.set_ack_wait(NEVER);
        setup.fetch("busy", 1);
        setup.bed.run_for(HEAD_START);
        let has_many_subjects = case.grows_any(&[Dimension::Subjects]);
        let messages = size(Dimension::Messages, 4000, if has_many_subjects { 20_000 } else { 4000 });
        setup.fill(messages, size(Dimension::Subjects, 2000, 200));
        setup.publish_all((0..size(Dimension::Schedules, 300, 3)).map(|number| {
            let mut message = Message::new(format!("S.schedule.{number}"), "");
            message.add_header("Nats-Schedule", "@at 2040-01-01T00:00:00Z");
            message.add_header("Nats-Schedule-Target", "S.fired");
            message
        }));
        for number in 0..size(Dimension::Consumers, 150, 0) {
            setup.consumer(&format!("idle{number}"), json!({"filter_subject": format!("S.idle.{number}")}));
        }
        setup.add_readers_watchers_and_streams(messages);
        // Buffers keep the size of the largest batch, so that is the same at both sizes.
        (0..size(Dimension::PendingAcks, 30, 1)).for_each(|_| setup.fetch("busy", 10));
        setup.bed.run_for(60 * SECOND);
        setup
    }

    fn add_readers_watchers_and_streams(&mut self, messages: usize) {
        let readers = self.size(Dimension::Readers, READERS, 0);
        for number in 0..readers {
            let start = 1 + number * messages / readers;
            let config = json!({"filter_subject": "S.device.*", "deliver_policy": "by_start_sequence", "opt_start_seq": start});
            self.consumer(&format!("reader{number}"), config);
        }
        for number in 0..self.size(Dimension::Watchers, 5, 0) {
            let config = json!({"filter_subject": "S.device.*", "deliver_policy": "last_per_subject"});
            self.consumer(&format!("watcher{number}"), config);
        }
        for name in (0..self.size(Dimension::Streams, 5, 0)).map(|number| format!("M{number}")) {
            self.create_stream(&name, json!({}));
            self.publish(&format!("{name}.data"), &[]);
        }
    }

    /// Creates an R1 stream on the first server, and returns its configuration.
    pub(super) fn create_stream(&mut self, name: &str, fields: Value) -> Value {
        self.bed.create_stream(name, 1, self.stream_config(name, fields))
    }

    pub(super) fn stream_config(&self, name: &str, mut fields: Value) -> Value {
        (fields["name"], fields["subjects"]) = (name.into(), json!([format!("{name}.>")]));
        fields["storage"] = if self.case.is_in_memory { "memory" } else { "file" }.into();
        fields["placement"] = json!({"tags": ["n0"]});
        fields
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

    /// `small` times the factor if that dimension grows.
    pub(super) fn size(&self, dimension: Dimension, small: usize, otherwise: usize) -> usize {
        if self.case.grows_any(&[dimension]) { small * self.factor } else { otherwise }
    }

    /// The age that the first message and its delivery reach a second after the next [`PAUSE`].
    pub(super) fn age_after_pause(&self) -> u64 {
        self.bed.now() + PAUSE + SECOND - self.began
    }

    pub(super) fn set_ack_wait(&mut self, wait: u64) {
        self.consumer(
            "busy",
            json!({"filter_subject": "S.device.*", "max_ack_pending": -1, "ack_wait": wait}),
        );
    }

    /// Creates `Q`. Its oldest jobs are stuck, many finished ones follow, and then a backlog.
    pub(super) fn fill_queue(&mut self) {
        self.create_stream("Q", json!({"retention": "workqueue"}));
        let config = json!({"durable_name": "worker", "ack_policy": "explicit", "max_ack_pending": -1, "ack_wait": NEVER});
        self.ask("CONSUMER.CREATE.Q.worker", json!({"stream_name": "Q", "config": config}));
        let (stuck, finished) =
            (self.size(Dimension::PendingAcks, 300, 10), self.size(Dimension::Messages, 300, 10));
        self.publish_all((0..stuck + 3 * finished).map(|_| Message::new("Q.job", "x".repeat(100))));
        self.receive("CONSUMER.MSG.NEXT.Q.worker", json!({"batch": stuck + finished}), stuck + finished);
        for subject in self.acks.split_off(stuck) {
            self.bed.world().publish(0, ACCOUNT, Message::new(subject, "+ACK"));
        }
        self.bed.run_for(30 * SECOND);
        self.expect("STREAM.INFO.Q", Value::Null, "/state/messages", stuck + 2 * finished);
    }

    /// Creates `J`, whose consumer has key rules. Half of its jobs are of the key `large`, and each has a subject of its own.
    /// The last ones are those of `small`.
    pub(super) fn fill_tenants(&mut self) {
        self.create_stream("J", json!({"retention": "workqueue"}));
        let config = json!({
            "durable_name": "worker", "ack_policy": "explicit", "max_ack_pending": -1, "ack_wait": NEVER,
            "fairness_key": "tokens:2", "key_rules": "small running=0; > weight=2 backlog=100000",
        });
        self.ask("CONSUMER.CREATE.J.worker", json!({"stream_name": "J", "config": config}));
        let (keys, running) =
            (self.size(Dimension::Subjects, 300, 30), self.size(Dimension::PendingAcks, 300, 10));
        let jobs = 0..2 * running + 2 * keys + self.size(Dimension::Messages, 2000, 2000);
        let key = |job: usize| {
            if job.is_multiple_of(2) { "large".to_owned() } else { (job / 2 % keys).to_string() }
        };
        let subjects = jobs
            .map(|job| format!("J.{}.{job}", key(job)))
            .chain((0..20).map(|job| format!("J.small.{job}")));
        self.load(subjects.map(|subject| Message::new(subject, "x".repeat(100))));
        self.receive("CONSUMER.MSG.NEXT.J.worker", json!({"batch": running}), running);
        self.bed.run_for(30 * SECOND);
    }

    /// Checks the length of a page. `path` is the subject after `CONSUMER.JOBS.`.
    pub(super) fn expect_page(&mut self, path: &str, body: Value, length: usize) {
        let page = self.ask(&format!("CONSUMER.JOBS.{path}"), body);
        assert_eq!(
            page["keys"].as_array().or_else(|| page["jobs"].as_array()).map(Vec::len),
            Some(length),
            "{page}"
        );
    }

    /// Creates `K`. Every other key is overwritten, and `K.quiet` is its oldest one.
    pub(super) fn fill_bucket(&mut self) {
        self.create_stream("K", self.bucket(1));
        self.publish("K.quiet", &[]);
        let keys = self.size(Dimension::Subjects, 800, 10);
        let puts = (0..keys).chain((0..keys).step_by(2));
        self.publish_all(puts.map(|key| Message::new(format!("K.{key}"), "x".repeat(100))));
        self.bed.run_for(30 * SECOND);
    }

    /// The configuration of `K`.
    pub(super) fn bucket(&self, history: usize) -> Value {
        let fields = json!({
            "max_msgs_per_subject": history, "discard": "new", "allow_rollup_hdrs": true, "allow_msg_ttl": true,
            "subject_delete_marker_ttl": SECOND,
        });
        self.stream_config("K", fields)
    }

    /// Appends these sequences to `I`.
    pub(super) fn import(&mut self, sequences: Range<usize>) {
        let (after, time) = (sequences.start - 1, api_time(self.bed.now()));
        let messages =
            Vec::from_iter(sequences.map(|seq| json!({"subject": "I.a", "seq": seq, "time": time})));
        self.ask("STREAM.IMPORT.I", json!({"append": {"after": after, "messages": messages}}));
    }

    /// Erases a new message, which starts a checkpoint of `S`, and waits for that.
    pub(super) fn checkpoint(&mut self) {
        let count = |bed: &mut Testbed| bed.engine(0).counters().checkpoints.load(Relaxed);
        let (sequence, before) =
            (self.publish_all([Message::new("S.new", "")].into_iter()), count(&mut self.bed));
        self.ask("STREAM.MSG.DELETE.S", json!({"seq": sequence}));
        assert!(self.bed.run_until(SECOND, |bed| count(bed) > before), "no checkpoint follows an erasure");
    }

    /// Publishes a schedule that fires once, after this time.
    pub(super) fn schedule(&mut self, subject: &str, delay: u64) {
        let pattern = format!("@at {}", api_time(self.bed.now() + delay));
        self.publish(subject, &[("Nats-Schedule", &pattern), ("Nats-Schedule-Target", "S.fired")]);
    }

    /// Returns the last sequence.
    fn publish_all(&mut self, messages: impl Iterator<Item = Message>) -> Value {
        let mut answer = Value::Null;
        for batch in Vec::from_iter(messages).chunks(PUBLISH_BATCH) {
            self.keep_free_space();
            for ticket in
                Vec::from_iter(batch.iter().map(|message| self.bed.send(0, ACCOUNT, message.clone())))
            {
                answer = self.bed.wait(ticket);
                assert!(answer["seq"].as_u64() > Some(0), "a publish: {answer}");
            }
        }
        answer["seq"].take()
    }

    /// Fills an empty stream faster, because only the last message of a batch gets an ack.
    pub(super) fn load(&mut self, messages: impl Iterator<Item = Message>) {
        let (mut messages, mut count) = (messages.peekable(), 0);
        while let Some(message) = messages.next() {
            count += 1;
            if count % PUBLISH_BATCH == 0 || messages.peek().is_none() {
                assert_eq!(self.publish_all([message].into_iter()), count);
            } else {
                self.bed.world().publish(0, ACCOUNT, message);
            }
        }
    }

    /// Resizes the first server's volume, as if other streams filled it up to their limit.
    fn keep_free_space(&mut self) {
        if self.case.grows_any(&[Dimension::FilledVolume]) {
            let segment_bytes = self.bed.engine(0).config().wal.segment_bytes as usize;
            self.bed.leave_free(0, FREE_SEGMENTS / self.factor * segment_bytes);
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

    /// Checks that a request or a publish is refused.
    pub(super) fn expect_error(&mut self, subject: &str, body: Value, code: usize) {
        let ticket = self.bed.send(0, ACCOUNT, Message::new(subject, body));
        assert_eq!(self.bed.wait(ticket)["error"]["err_code"], code, "{subject}");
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
