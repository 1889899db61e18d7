//! Prints timings of a stream, without a network.
//!
//! ```text
//! cargo test -p jetstream --release --bench stream_speed -- --ignored --nocapture --test-threads 1
//! ```

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "helpers of tests")]

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::jetstream::consumer::{AckPolicy, ConsumerAction, ConsumerConfig};
use api::jetstream::stream::{Storage, StreamConfig};
use bytes::Bytes;
use jetstream::effect::Effects;
use jetstream::facts::Identity;
use jetstream::limits::Limits;
use jetstream::stream::Input;
use jetstream::stream::transfer::{self, Export, Installed, Installer};
use jetstream::{Outside, Publish, Request, Stream, Token};
use store::Timestamp;
use store::disk::os::OsDisk;
use store::stream::{Cache, FileOptions, FileStore, MemoryStore, Recovered, StreamStore};

const START: i64 = 1_767_225_600_000_000_000;
const MESSAGES: u64 = 1_000_000;
/// Messages of one turn.
const TURN: u64 = 100;

/// The number of unfiltered consumers without clients.
const IDLE: u64 = 10_000;

/// A server without clients, whose clock stands still.
#[derive(Default)]
struct World {
    limits: Limits,
    random: u64,
}

impl Outside for World {
    fn now(&self) -> Timestamp {
        Timestamp(START)
    }

    fn has_receiver(&self, _subject: &[u8], _group: &[u8]) -> bool {
        false
    }

    fn has_interest(&self, _subject: &[u8]) -> bool {
        false
    }

    fn random(&mut self) -> u64 {
        self.random += 1;
        self.random
    }

    fn limits(&self) -> &Limits {
        &self.limits
    }
}

fn open(config: &StreamConfig, store: Box<dyn StreamStore>) -> Stream {
    let identity = Identity {
        account: "A".into(),
        name: config.name.as_str().into(),
        group: 1,
        domain: None,
        created: Timestamp(START),
        early_config_version: None,
    };
    Stream::new(identity, config.clone(), store, Recovered::default()).unwrap()
}

fn create_consumer(number: u64) -> Request {
    let durable_name = format!("C{number}");
    let config =
        ConsumerConfig { durable_name, ack_policy: AckPolicy::Explicit, ..ConsumerConfig::default() };
    Request::CreateConsumer {
        config: Box::new(config),
        action: ConsumerAction::default(),
        pedantic: false,
        if_new: None,
    }
}

/// Nanoseconds for each message.
#[expect(clippy::disallowed_methods, reason = "a measurement reads the clock")]
fn measure(config: &StreamConfig, headers: &Bytes, subjects: u64, consumers: u64) -> f64 {
    let mut stream = open(config, Box::new(MemoryStore::new()));
    let mut world = World::default();
    let mut effects = Effects::default();
    stream.lead(&mut world, &mut effects);
    for number in 0..consumers {
        stream.step(&mut world, &mut effects, Input::Request(Token::Reply(number), create_consumer(number)));
        let entry = effects.proposal.split().freeze();
        stream.apply(&mut world, &mut effects, number + 1, &entry);
    }
    assert_eq!(stream.consumers().count() as u64, consumers);
    stream.poll(&mut world, &mut effects, true);
    effects.queue.clear();
    let payload = Bytes::from(vec![b'x'; 128]);
    let reply = Bytes::from_static(b"_INBOX.abcdefghijkl.12345");
    let names: Vec<Bytes> = (0..subjects).map(|number| format!("s.{number}").into()).collect();
    let start = Instant::now();
    for turn in 0..MESSAGES / TURN {
        for number in 0..TURN {
            let publish = Publish {
                subject: names[((turn * TURN + number) % subjects) as usize].clone(),
                reply: Some(reply.clone()),
                headers: headers.clone(),
                payload: payload.clone(),
            };
            stream.step(&mut world, &mut effects, Input::Publish(publish));
        }
        stream.poll(&mut world, &mut effects, true);
        let entry = effects.proposal.split().freeze();
        stream.apply(&mut world, &mut effects, consumers + turn + 1, &entry);
        assert_eq!(effects.queue.len() as u64, TURN);
        effects.queue.clear();
    }
    start.elapsed().as_nanos() as f64 / MESSAGES as f64
}

#[test]
#[ignore = "a measurement"]
fn cost_of_a_message() {
    let plain = StreamConfig {
        name: "S".into(),
        subjects: vec!["s.>".into()],
        storage: Storage::Memory,
        num_replicas: 1,
        max_msgs: 100_000,
        ..StreamConfig::default()
    };
    let none = Bytes::new();
    println!("plain, one subject: {:.0} ns", measure(&plain, &none, 1, 0));
    let many = StreamConfig { max_consumers: -1, max_msgs: -1, ..plain.clone() };
    println!("plain, {IDLE} idle consumers: {:.0} ns", measure(&many, &none, 1, IDLE));
    println!("plain, 10,000 subjects: {:.0} ns", measure(&plain, &none, 10_000, 0));
    let headers = Bytes::from_static(b"NATS/1.0\r\nContent-Type: text\r\nX-Request: 12345\r\n\r\n");
    println!("two foreign headers: {:.0} ns", measure(&plain, &headers, 1, 0));
    let newest = StreamConfig { max_msgs_per_subject: 1, max_msgs: -1, ..plain };
    println!("newest of each of 10,000 subjects: {:.0} ns", measure(&newest, &none, 10_000, 0));
}

/// Runs work that a shard would do in one turn, and keeps the longest time.
#[expect(clippy::disallowed_methods, reason = "a measurement reads the clock")]
fn hold<T>(longest: &mut Duration, work: impl FnOnce() -> T) -> T {
    let start = Instant::now();
    let result = work();
    *longest = start.elapsed().max(*longest);
    result
}

/// A file stream with its driver.
struct Replica {
    stream: Stream,
    world: World,
    effects: Effects,
    _directory: tempfile::TempDir,
}

impl Replica {
    fn new(config: &StreamConfig) -> Self {
        let (directory, options) =
            (tempfile::tempdir().unwrap(), FileOptions::new(1, Arc::new(Cache::new(64 << 20))));
        let (store, _) =
            FileStore::open(Arc::new(OsDisk::new()), &directory.path().join("s"), options).unwrap();
        let stream = open(config, Box::new(store));
        Self { stream, world: World::default(), effects: Effects::default(), _directory: directory }
    }

    fn turn(&mut self) {
        self.stream.poll(&mut self.world, &mut self.effects, true);
        if !self.effects.proposal.is_empty() {
            let (index, entry) = (self.stream.applied() + 1, self.effects.proposal.split().freeze());
            self.stream.apply(&mut self.world, &mut self.effects, index, &entry);
        }
        self.effects.queue.clear();
    }

    fn checkpoint(&mut self, longest: &mut Duration) {
        let done = hold(longest, || self.stream.checkpoint()).unwrap()();
        hold(longest, || self.stream.checkpoint_done(done)).unwrap();
    }
}

fn publish(subject: String, headers: &str) -> Input<'static> {
    let headers = format!("NATS/1.0\r\n{headers}\r\n\r\n").into();
    Input::Publish(Publish { subject: subject.into(), reply: None, headers, payload: Bytes::new() })
}

#[test]
#[ignore = "a measurement"]
fn longest_steps_of_large_states() {
    longest_steps("ids", 4_000_000, |id| publish("s.0".into(), &format!("Nats-Msg-Id: {id}")));
    let schedule = "Nats-Schedule: @every 1h\r\nNats-Schedule-Target: s.target";
    longest_steps("schedules", 1_000_000, |number| publish(format!("s.{number}"), schedule));
    longest_steps("consumers", IDLE, |number| Input::Request(Token::Reply(number), create_consumer(number)));
}

/// Copies a stream with so many inputs to a follower, and again after a few more. Then it drops the follower.
fn longest_steps(kind: &str, count: u64, input: impl Fn(u64) -> Input<'static>) {
    let config = r#"{"name":"S","subjects":["s.*"],"num_replicas":1,"duplicate_window":60000000000,"allow_msg_schedules":true,"max_consumers":-1}"#;
    let config: StreamConfig = serde_json::from_str(config).unwrap();
    let (mut leader, mut follower) = (Replica::new(&config), Replica::new(&config));
    leader.stream.lead(&mut leader.world, &mut leader.effects);
    for (name, numbers) in [("new follower", 0..count), ("lagging follower", count..count + TURN)] {
        for number in numbers.clone() {
            let input = input(number);
            let ends_turn = number % TURN == 0 || matches!(input, Input::Request(..));
            leader.stream.step(&mut leader.world, &mut leader.effects, input);
            if ends_turn {
                leader.turn();
            }
        }
        leader.turn();
        assert_eq!(leader.stream.state().messages + leader.stream.consumers().count() as u64, numbers.end);
        let ([mut pin, mut step, mut checkpoint, mut digest], mut steps) = ([Duration::ZERO; 4], 0);
        leader.checkpoint(&mut checkpoint);
        hold(&mut digest, || leader.stream.view().digest());
        let basis = transfer::basis(&follower.stream);
        let mut export = hold(&mut pin, || Export::pin(&mut leader.stream, &basis)).unwrap();
        while let Some(chunk) = export.read(512 << 10).unwrap() {
            let mut installed = Installed::Step;
            while installed == Installed::Step {
                follower.turn();
                let mut installer =
                    Installer::new(&mut follower.stream, &mut follower.world, &mut follower.effects);
                (installed, steps) = (hold(&mut step, || installer.install(&chunk)).unwrap(), steps + 1);
            }
        }
        follower.checkpoint(&mut checkpoint);
        assert_eq!(follower.stream.view().items(), leader.stream.view().items());
        println!(
            "{count} {kind}, {name}: pin {pin:.1?}, longest of {steps} steps {step:.1?}, checkpoint {checkpoint:.1?}, digest {digest:.1?}"
        );
    }
    let mut close = Duration::ZERO;
    drop(hold(&mut close, || follower.stream.into_garbage()));
    println!("{count} {kind}: close {close:.1?}");
}
