//! A key never changes which jobs of a work queue run, also with dead letters, replays and purges of a subject.

use std::collections::{BTreeMap, BTreeSet};

use api::Time;
use api::jetstream::request::Purge;
use api::jetstream::stream::StoredMessage;
use bytes::Bytes;
use jetstream::Request;
use jetstream::dead_letter::{DeadLetter, Return, Target};
use jetstream::effect::Effect;
use jetstream::request::Response;
use jetstream::stream::{Incoming, Input};
use serde_json::{Value, json};

use crate::stream::harness::Bench;
use crate::stream::model::Random;
use crate::stream::retention::put_worker;

const TENANTS: [&str; 3] = ["a", "b", "c"];
const WORKER: &[u8] = b"NATS/1.0\r\nMyelin-Worker: 1\r\n\r\n";
const AFTER_ACK_WAIT: i64 = 31_000_000_000;

/// Jobs are known by their sequence, which is also their payload.
struct Run {
    bench: Bench,
    config: Value,
    tenants: Vec<usize>,
    /// With their ack subjects.
    running: BTreeMap<u64, Bytes>,
    letters: BTreeMap<u64, DeadLetter>,
    letter_count: u64,
    finished: BTreeSet<u64>,
    /// Purged, and not replayed since.
    cancelled: BTreeSet<u64>,
    purged: BTreeSet<u64>,
}

fn job_of(payload: &[u8]) -> u64 {
    str::from_utf8(payload).unwrap().parse().unwrap()
}

impl Run {
    fn new(keys: &Value) -> Self {
        let (bench, mut config) = (Bench::with(r#""retention":"workqueue""#), keys.clone());
        config["dead_letter_subject"] = "dead".into();
        let (tenants, running, letters, finished, cancelled, purged) = Default::default();
        let mut run =
            Self { bench, config, tenants, running, letters, letter_count: 0, finished, cancelled, purged };
        run.bench.world.interest.insert(b"dead".into());
        run.filter(0b111);
        run
    }

    /// Each bit stands for a tenant.
    fn filter(&mut self, tenants: usize) {
        let included = TENANTS.iter().enumerate().filter(|(at, _)| tenants >> at & 1 == 1);
        let subjects = included.map(|(_, tenant)| format!("s.{tenant}")).chain(["s.typo".into()]);
        self.config["filter_subjects"] = subjects.collect();
        put_worker(&mut self.bench, self.config.clone()).unwrap();
    }

    /// Takes the deliveries, stores the dead letters, and returns the answer to a request.
    fn settle(&mut self) -> Option<Response> {
        let mut answer = None;
        for effect in self.bench.settle() {
            match effect {
                Effect::Deliver(message) => {
                    let job = job_of(&message.payload);
                    assert!(
                        !self.finished.contains(&job) && !self.cancelled.contains(&job),
                        "{job} runs again"
                    );
                    self.running.insert(job, message.reply);
                }
                Effect::Send(letter) if letter.subject == "dead" => {
                    self.letter_count += 1;
                    let (hdrs, data) = (letter.headers.to_vec(), letter.payload.to_vec());
                    let (seq, time) = (self.letter_count, Time::default());
                    let stored = StoredMessage { subject: "dead".into(), seq, hdrs, data, time };
                    self.letters.insert(job_of(&letter.payload), DeadLetter::of(stored).unwrap());
                    self.bench.ack(&letter.reply.unwrap(), None, br#"{"stream":"D","seq":1,"kept":true}"#);
                    self.settle();
                }
                Effect::Reply(_, response) => answer = Some(response.unwrap()),
                _ => {}
            }
        }
        answer
    }

    fn request(&mut self, request: Request) -> Response {
        self.bench.request(request);
        self.settle().unwrap()
    }

    fn publish(&mut self, tenant: usize) {
        self.tenants.push(tenant);
        let (subject, payload) = (format!("s.{}", TENANTS[tenant]), self.tenants.len().to_string());
        self.bench.publish(&subject, Bytes::new(), payload.into(), None);
        self.settle();
    }

    fn send_pull(&mut self, reply: Option<&Bytes>, payload: &[u8]) {
        let pull = Incoming { subject: b"", reply, headers: WORKER, payload };
        self.bench.stream.step(&mut self.bench.world, &mut self.bench.effects, Input::Pull("c", pull));
        self.settle();
    }

    fn pull(&mut self, count: usize) {
        self.bench.world.interest.insert(b"inbox".into());
        self.send_pull(Some(&"inbox".into()), format!(r#"{{"batch":{count},"no_wait":true}}"#).as_bytes());
        // A pull that a key holds up would take later jobs.
        self.bench.world.interest.remove(&b"inbox"[..]);
    }

    fn answer(&mut self, body: &str) {
        let Some((job, reply)) = self.running.pop_first() else { return };
        self.finished.extend((body == "+ACK").then_some(job));
        self.bench.ack(&reply, None, body.as_bytes());
        self.settle();
    }

    fn replay(&mut self) {
        for (job, letter) in self.letters.clone() {
            let Response::ReplayEpoch(epoch) = self.request(Request::ReplayEpoch { consumer: "c".into() })
            else {
                panic!("no epoch");
            };
            let (target, letters) = (Target::Consumer { epoch }, vec![letter]);
            let request = Return { holder: "D".into(), consumer: "c".into(), target, letters };
            if matches!(self.request(Request::ReturnLetters(request.into())), Response::Returned(own) if own == [Ok(())])
            {
                self.letters.remove(&job);
                self.cancelled.remove(&job);
            }
        }
    }

    fn purge(&mut self, tenant: usize) {
        let jobs = (1..).zip(&self.tenants).filter(|(_, own)| **own == tenant).map(|(job, _)| job);
        self.cancelled.extend(jobs);
        self.purged.extend(&self.cancelled);
        self.running.retain(|job, _| !self.cancelled.contains(job));
        self.request(Request::Purge(Purge { filter: format!("s.{}", TENANTS[tenant]), ..Purge::default() }));
    }

    fn time_out(&mut self) {
        self.running.clear();
        self.bench.pass(AFTER_ACK_WAIT);
    }

    fn step(&mut self, random: &mut Random) {
        match (random.below(26), random.below(24) as usize) {
            (0..6, choice) => self.publish(choice % 3),
            (6..12, choice) => self.pull(1 + choice % 4),
            (12..15, _) => self.answer("+ACK"),
            (15..17, _) => self.answer("+TERM"),
            (17, choice) => self.answer(["-NAK", "-NAK 5s"][choice % 2]),
            (18 | 19, choice) => self.filter(choice % 8),
            (20 | 21, _) => self.replay(),
            (22, choice @ 0..6) => self.purge(choice % 3),
            (22 | 23, _) => self.time_out(),
            (24, _) => {
                self.running.clear();
                self.send_pull(None, b"");
            }
            _ => {
                self.bench.stream.follow(&mut self.bench.world, &mut self.bench.effects);
                self.bench.stream.lead(&mut self.bench.world, &mut self.bench.effects);
                self.settle();
            }
        }
    }

    fn drain(&mut self) {
        self.filter(0b111);
        self.replay();
        self.time_out();
        self.pull(100);
        while !self.running.is_empty() {
            self.answer("+ACK");
            self.pull(100);
        }
    }
}

#[test]
fn each_job_that_is_not_purged_finishes_once_whatever_the_keys() {
    let keys = [
        json!({}),
        json!({"fairness_key": "subject"}),
        json!({"max_ack_pending_per_subject": 1}),
        json!({"fairness_key": "subject", "max_ack_pending_per_subject": 2}),
    ];
    for (seed, keys) in (0..40).flat_map(|seed| keys.iter().map(move |keys| (seed, keys))) {
        let (mut run, mut random) = (Run::new(keys), Random(0x9e37_79b9_7f4a_7c15 ^ seed));
        (0..200).for_each(|_| run.step(&mut random));
        run.drain();
        let wanted = &(1..=run.tenants.len() as u64).collect::<BTreeSet<_>>() - &run.purged;
        assert_eq!(&run.finished - &run.purged, wanted, "seed {seed}: {keys}");
        assert_eq!((run.bench.stream.state().messages, run.letters.len()), (0, 0), "seed {seed}: {keys}");
        assert_eq!(run.bench.replayed().view().digest(), run.bench.stream.view().digest());
    }
}
