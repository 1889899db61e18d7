//! Prints timings of a stream, without a network.
//!
//! ```text
//! cargo test -p jetstream --release --bench stream_speed -- --ignored --nocapture --test-threads 1
//! ```

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "helpers of tests")]

use std::time::Instant;

use api::jetstream::consumer::{AckPolicy, ConsumerAction, ConsumerConfig};
use api::jetstream::stream::{Storage, StreamConfig};
use bytes::Bytes;
use jetstream::effect::Effects;
use jetstream::facts::Identity;
use jetstream::limits::Limits;
use jetstream::stream::Input;
use jetstream::{Outside, Publish, Request, Stream, Token};
use store::Timestamp;
use store::stream::{MemoryStore, Recovered};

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

/// Nanoseconds for each message.
#[expect(clippy::disallowed_methods, reason = "a measurement reads the clock")]
fn measure(config: &StreamConfig, headers: &Bytes, subjects: u64, consumers: u64) -> f64 {
    let identity = Identity {
        account: "A".into(),
        name: config.name.as_str().into(),
        group: 1,
        domain: None,
        created: Timestamp(START),
        early_config_version: None,
    };
    let store = Box::new(MemoryStore::new());
    let mut stream = Stream::new(identity, config.clone(), store, Recovered::default()).unwrap();
    let mut world = World::default();
    let mut effects = Effects::default();
    stream.lead(&mut world, &mut effects);
    for number in 0..consumers {
        let durable_name = format!("C{number}");
        let config =
            ConsumerConfig { durable_name, ack_policy: AckPolicy::Explicit, ..ConsumerConfig::default() };
        let action = ConsumerAction::default();
        let request = Request::CreateConsumer { config: Box::new(config), action, pedantic: false };
        stream.step(&mut world, &mut effects, Input::Request(Token::Reply(number), request));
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
