//! Seeded random work with demotions, lost proposals, skewed clocks and restarts from checkpoints.

use std::collections::BTreeSet;

use api::jetstream::stream::{Retention, StreamConfig};
use bytes::Bytes;
use jetstream::Request;
use jetstream::effect::Effect;
use jetstream::source::Sourced;
use jetstream::stream::{Incoming, Input, Setting};
use serde_json::{Value, json};
use store::stream::Filter;

use super::group::{Group, REPLICAS};
use crate::stream::harness::{Bench, START, block};
use crate::stream::model::{Random, config, publish};

const STEPS: u64 = 600;
const MILLISECOND: i64 = 1_000_000;
const CONSUMERS: u64 = 10;

/// The origin of a mirror or source, which has every sequence.
#[derive(Default)]
struct Origin {
    /// The two newest subscriptions: for deliveries and for the API response.
    inboxes: [u64; 2],
    consumer: String,
    sequence: u64,
    deliveries: u64,
}

struct Run {
    group: Group,
    random: Random,
    origin: Origin,
    /// Reply subjects of deliveries and dead letters.
    unanswered: Vec<Bytes>,
    /// Sequences that publishers were given.
    acknowledged: BTreeSet<u64>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut base =
            config([Retention::Limits, Retention::Interest, Retention::WorkQueue][seed as usize % 3]);
        base.num_replicas = 3;
        base.republish = serde_json::from_value(json!({"src": "s.1", "dest": "copy"})).unwrap();
        let origin = serde_json::from_value(json!({"name": "O"})).unwrap();
        match seed % 7 {
            0 => base.mirror = Some(origin),
            1 | 2 => base.sources = vec![origin],
            3 => base.allow_msg_counter = true,
            _ => {}
        }
        let configs =
            [0, 5, 9].map(|own| StreamConfig { first_seq: own, max_msgs: 30 + own as i64, ..base.clone() });
        let (mut group, mut random) =
            (Group::new(configs), Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1));
        for replica in &mut group.replicas {
            replica.world.now += random.below(5_000) as i64 * MILLISECOND;
        }
        Self {
            group,
            random,
            origin: Origin::default(),
            unanswered: Vec::new(),
            acknowledged: BTreeSet::new(),
        }
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.random.below(values.len() as u64) as usize]
    }

    fn step(&mut self) {
        let replica = self.random.below(REPLICAS as u64) as usize;
        let count = self.random.below(6) as usize;
        match self.random.below(100) {
            0..20 => self.publish(),
            20..38 => self.use_consumer(),
            38..52 => self.answer(),
            52..56 => self.change_stream(),
            56..78 => self.group.commit(count),
            78..85 => self.group.catch_up(replica, count * 4),
            85..91 => self.group.pass(self.random.below(1_200) as i64 * MILLISECOND),
            91..95 => self.group.replicas[replica].checkpoint(),
            95..97 => self.group.elect(replica, count),
            97 => self.group.restart(replica),
            98 => self.group.leader().stream.set(Setting::Replicated(count > 1)),
            _ => self.settle(),
        }
        if self.random.below(3) > 0 {
            self.group.turn(self.group.leader);
        }
        for effect in std::mem::take(&mut self.group.output) {
            self.observe(effect);
        }
    }

    fn publish(&mut self) {
        let leader = self.group.leader();
        let config = leader.stream.config();
        let subject = format!("s.{}", self.random.below(6));
        if config.mirror.is_some() || (!config.sources.is_empty() && self.random.below(2) == 0) {
            let Origin { inboxes, consumer, sequence, deliveries } = &mut self.origin;
            (*sequence, *deliveries) = (*sequence + 1, *deliveries + 1);
            let reply = Some(format!("$JS.ACK.O.{consumer}.1.{sequence}.{deliveries}.{START}.0").into());
            let headers = block(&[&format!("Nats-Msg-Id: o{sequence}")]);
            let message = Sourced { subject: subject.into(), reply, headers, payload: Bytes::new() };
            leader.stream.step(&mut leader.world, &mut leader.effects, Input::Sourced(inboxes[0], message));
        } else if config.allow_msg_counter {
            leader.publish(&subject, block(&["Nats-Incr: +1"]), Bytes::new(), Some("r"));
        } else {
            publish(leader, &mut self.random);
        }
    }

    /// Immutable options follow from the consumer's number, so that creating it again is a valid update.
    fn consumer_config(&mut self, number: u64) -> Value {
        let ack = ["explicit", "explicit", "all", "none", "explicit"][number as usize % 5];
        let mut config = json!({
            "name": format!("c{number}"),
            "ack_policy": ack,
            "deliver_policy": if number % 4 == 3 { "last_per_subject" } else { "all" },
            "mem_storage": number % 2 == 1,
            "inactive_threshold": self.pick(&[3_000, 60_000]) * MILLISECOND,
            "filter_subject": self.pick(&["s.1", "s.2", "s.*", "s.*"]),
            "ack_wait": 1_000 * MILLISECOND,
            "max_deliver": self.pick(&[-1, 1, 2]),
        });
        if number >= 7 {
            config["deliver_subject"] = json!("p");
        }
        if ack == "explicit" {
            config["dead_letter_subject"] = json!(self.pick(&["", "dead"]));
            config["max_ack_pending_per_subject"] = json!(self.pick(&[0, 1]));
        }
        config
    }

    fn use_consumer(&mut self) {
        let number = self.random.below(CONSUMERS);
        let consumer: Box<str> = format!("c{number}").into();
        let config = self.consumer_config(number);
        let leader = self.group.leader();
        let until = api::Time::from_unix_nanos((leader.world.now + 900 * MILLISECOND).into());
        match self.random.below(24) {
            0..8 => self.group.create_consumer(config),
            8 => leader.request(Request::DeleteConsumer { consumer }),
            9 => leader.request(Request::ResetConsumer { consumer, sequence: self.random.below(3) }),
            10 => leader.request(Request::PauseConsumer { consumer, until }),
            _ => {
                let reply = Bytes::from_static(b"p");
                let pull = Incoming { subject: b"", reply: Some(&reply), headers: b"", payload: b"5" };
                leader.stream.step(&mut leader.world, &mut leader.effects, Input::Pull(&consumer, pull));
            }
        }
    }

    fn answer(&mut self) {
        let Some(newest) = self.unanswered.len().checked_sub(1) else { return };
        let subject = self.unanswered.remove(newest.saturating_sub(self.random.below(6) as usize));
        let body = self.pick(&[
            "+ACK",
            "+ACK",
            "-NAK",
            "-NAK 2s",
            "+WPI",
            "+TERM",
            r#"{"stream":"D","seq":1,"kept":true}"#,
        ]);
        let subject = crate::answered_on(&subject, body.as_bytes());
        self.group.leader().ack(&subject, Some(&Bytes::from_static(b"a")), body.as_bytes());
    }

    fn change_stream(&mut self) {
        let stream = &self.group.leader().stream;
        let sequence = stream.state().last_sequence.saturating_sub(self.random.below(8));
        let purge = |request| Request::Purge(serde_json::from_value(request).unwrap());
        let request = match self.random.below(8) {
            0..3 => Request::DeleteMessage { sequence, erase: sequence.is_multiple_of(2) },
            3 => purge(json!({"seq": sequence + 3})),
            4 => purge(json!({"filter": "s.1"})),
            _ => {
                let version = stream.view().config_version() + self.random.below(3);
                let mut config = Box::new((**stream.config()).clone());
                config.max_msgs_per_subject = self.pick(&[1, 3, 9]);
                config.num_replicas = self.pick(&[3, 5]);
                if config.retention != Retention::WorkQueue {
                    config.retention = self.pick(&[Retention::Limits, Retention::Interest]);
                }
                Request::UpdateStream { config, version }
            }
        };
        self.group.leader().request(request);
    }

    fn observe(&mut self, effect: Effect) {
        match effect {
            Effect::Deliver(message) => self.unanswered.push(message.reply),
            Effect::Subscribe { inbox, .. } => self.origin.inboxes = [self.origin.inboxes[1], inbox],
            Effect::Send(message) if message.subject == "dead" => self.unanswered.extend(message.reply),
            Effect::Send(message) if message.subject == "r" => {
                let ack: Value = serde_json::from_slice(&message.payload).unwrap_or_default();
                if let Some(sequence @ 1..) = ack["seq"].as_u64()
                    && ack["duplicate"] != true
                {
                    assert!(self.acknowledged.insert(sequence), "sequence {sequence} was acknowledged twice");
                }
            }
            Effect::Send(message) if message.subject.starts_with(b"$JS.API.CONSUMER.CREATE") => {
                let request: Value = serde_json::from_slice(&message.payload).unwrap();
                self.origin.sequence = request["config"]["opt_start_seq"].as_u64().unwrap_or(1) - 1;
                self.origin.deliveries = 0;
                self.origin.consumer = request["config"]["name"].as_str().unwrap().to_owned();
                let payload =
                    json!({"name": self.origin.consumer, "config": request["config"]}).to_string().into();
                let response = Sourced { subject: Bytes::new(), reply: None, headers: Bytes::new(), payload };
                let Bench { stream, world, effects, .. } = self.group.leader();
                stream.step(world, effects, Input::Sourced(self.origin.inboxes[1], response));
            }
            _ => {}
        }
    }

    /// With nothing in flight, the leader's working state is the committed one.
    fn settle(&mut self) {
        self.group.settle();
        let Bench { stream, world, effects, .. } = self.group.leader();
        // Only a leader with peers hands over. This one then takes its clients back, as after a failed transfer.
        stream.set(Setting::Replicated(true));
        let clients = stream.export_handover(world, effects);
        stream.import_handover(world, effects, &clients).unwrap();
        self.group.settle();
        let [first, rest @ ..] = self.group.replicas.each_mut().map(super::group::consumer_positions);
        rest.iter().for_each(|other| assert_eq!(*other, first));
        let stream = &self.group.leader().stream;
        let (mut next, mut times) = (0, Vec::new());
        while let Some(message) = stream.store().next(&Filter::All, next).unwrap() {
            next = message.sequence + 1;
            times.push(message.timestamp);
        }
        assert!(stream.config().mirror.is_some() || times.is_sorted(), "{times:?}");
    }
}

fn run(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let outcome = std::panic::catch_unwind(|| {
            let mut run = Run::new(seed);
            (0..STEPS).for_each(|_| run.step());
            run.settle();
        });
        assert!(outcome.is_ok(), "seed {seed}");
    }
}

#[test]
fn replicas_agree_at_every_index() {
    run(0..21);
}

#[test]
#[ignore = "long"]
fn long_replicas_agree_at_every_index() {
    run(21..400);
}
