//! Workers and tenants on a replicated fair queue, while its servers are killed at random.

use std::collections::BTreeMap;

use api::jetstream::health::HEADER;
use api::jetstream::jobs::Jobs;
use serde_json::json;
use store::disk::fault::{EIO, Effect, Operation, Rule};

use super::testbed::{Testbed, Ticket};
use crate::message::{ACCOUNT, Message};
use crate::random::Random;
use crate::time::{MILLISECOND, SECOND};

const WORKERS: usize = 4;
const TICK: u64 = 50 * MILLISECOND;
/// The ack wait of a lost delivery, and an election.
const WAIT_MAX: u64 = 8 * SECOND;

struct Run {
    bed: Testbed,
    random: Random,
    /// Each worker's pull, and when it gives up on that.
    pulls: [Option<(Ticket, u64)>; WORKERS],
    /// When each small job was published, until it is delivered.
    small: BTreeMap<String, u64>,
    published: u64,
    /// The server that clients use.
    via: usize,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut bed = Testbed::with(3, seed, |_, _| {});
        bed.create_stream("J", 3, json!({"retention": "workqueue"}));
        let config = json!({
            "durable_name": "c", "ack_policy": "explicit", "ack_wait": 2 * SECOND, "max_ack_pending": 8,
            "metadata": {"myelin.dev/fairness-key": "tokens:2"},
        });
        let answer =
            bed.api(0, ACCOUNT, "CONSUMER.CREATE.J.c", json!({"stream_name": "J", "config": config}));
        assert!(answer["error"].is_null(), "{answer}");
        let mut run = Self {
            bed,
            random: Random::new(seed),
            pulls: [None; WORKERS],
            small: BTreeMap::new(),
            published: 0,
            via: 0,
        };
        run.publish((0..3000).map(|_| "J.large".to_owned()).chain((0..50).map(|_| "J.failing".to_owned())));
        run
    }

    fn publish(&mut self, subjects: impl Iterator<Item = String>) {
        let tickets =
            Vec::from_iter(subjects.map(|own| self.bed.send(self.via, ACCOUNT, Message::new(own, "x"))));
        for ticket in tickets {
            self.published += 1;
            assert_eq!(self.bed.wait(ticket)["seq"], self.published);
        }
    }

    /// Each worker answers its job, and asks for another.
    fn tick(&mut self) {
        for at in 0..WORKERS {
            if let Some((ticket, end)) = self.pulls[at] {
                match self.bed.answers(ticket).first().map(|answer| answer.message.clone()) {
                    None if self.bed.now() < end => continue,
                    Some(Message { subject, reply: Some(reply), .. }) => {
                        self.small.remove(&subject);
                        let body = if subject == "J.failing" { "-NAK 3s" } else { "+ACK" };
                        self.bed.world().publish(self.via, ACCOUNT, Message::new(reply, body));
                    }
                    _ => {}
                }
            }
            let mut pull =
                Message::new("$JS.API.CONSUMER.MSG.NEXT.J.c", json!({"batch": 1, "expires": SECOND}));
            pull.add_header("Myelin-Worker", at);
            self.pulls[at] = Some((self.bed.send(self.via, ACCOUNT, pull), self.bed.now() + 2 * SECOND));
        }
        self.bed.run_for(TICK);
        let late = self.small.iter().find(|(_, at)| self.bed.now() > *at + WAIT_MAX);
        assert!(late.is_none(), "{late:?} starves");
    }

    /// The jobs in all states are those in the work queue, which are all that have got no ack.
    fn check_states(&mut self) -> Jobs {
        self.bed.run_for(SECOND / 2);
        let mut request = Message::new("$JS.API.CONSUMER.INFO.J.c", "");
        request.add_header(HEADER, 1);
        let ticket = self.bed.send(self.via, ACCOUNT, request);
        let jobs: Jobs = serde_json::from_value(self.bed.wait(ticket)["health"]["jobs"].take()).unwrap();
        let stored = self.bed.api(self.via, ACCOUNT, "STREAM.INFO.J", "")["state"]["messages"].take();
        assert_eq!(
            stored,
            jobs.waiting.count + jobs.running.count + jobs.retrying.count + jobs.unknown,
            "{jobs:?}"
        );
        assert_eq!(
            stored,
            jobs.keys.iter().map(|key| key.waiting + key.running + key.retrying).sum::<u64>(),
            "{jobs:?}"
        );
        jobs
    }
}

#[test]
fn no_key_starves_and_the_states_add_up_across_kills() {
    for seed in 0..6 {
        let mut run = Run::new(seed);
        for round in 0..4 {
            run.publish((0..3).map(|number| format!("J.small{number}.{round}")));
            let now = run.bed.now();
            run.small.extend((0..3).map(|number| (format!("J.small{number}.{round}"), now)));
            (0..run.random.below(4)).for_each(|_| run.tick());
            let victim =
                if run.random.one_in(4) { run.random.index(3) } else { run.bed.leader("J").unwrap() };
            run.bed.kill(victim);
            run.via = (victim + 1) % 3;
            while !run.small.is_empty() || run.bed.now() < now + 4 * SECOND {
                run.tick();
            }
            run.bed.start(victim);
            let jobs = run.check_states();
            assert!(jobs.retrying.count >= 4 && jobs.waiting.count > 1000, "seed {seed}: {jobs:?}");
            assert!(!jobs.workers.is_empty() && jobs.workers.len() <= WORKERS, "seed {seed}: {jobs:?}");
        }
    }
}

/// Without a `running` rule, an R1 stream sends a job before its delivery is on disk.
#[test]
fn a_rate_counts_the_delivery_that_a_crash_has_lost() {
    let configure = |bed: &mut Testbed, filter: &str| {
        let config = json!({
            "durable_name": "c", "ack_policy": "explicit", "ack_wait": 900 * SECOND, "filter_subject": filter,
            "fairness_key": "tokens:2", "key_rules": "> rate=1/m",
        });
        let answer =
            bed.api(0, ACCOUNT, "CONSUMER.CREATE.J.c", json!({"stream_name": "J", "config": config}));
        assert!(answer["error"].is_null(), "{answer}");
    };
    let wait_for_job = |bed: &mut Testbed| {
        let ticket = bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.J.c", 1);
        assert!(bed.run_until(90 * SECOND, |bed| !bed.answers(ticket).is_empty()));
        bed.answers(ticket)[0].latency
    };
    for (earlier_jobs, filter) in [(0, ""), (1, ""), (1, "J.*")] {
        let mut bed = Testbed::new(1);
        bed.create_stream("J", 1, json!({}));
        configure(&mut bed, "");
        (0..3).for_each(|_| _ = bed.publish(0, "J", 8));
        (0..earlier_jobs).for_each(|_| assert!(wait_for_job(&mut bed) < SECOND));
        bed.run_for(120 * SECOND);
        bed.cluster.servers[0].disk.inject(Rule::new(Operation::Write, Effect::Fail(EIO)));
        bed.cluster.servers[0].has_disk_errors = true;
        assert!(wait_for_job(&mut bed) < SECOND);
        bed.kill(0);
        bed.start(0);
        configure(&mut bed, filter);
        assert_eq!(bed.api(0, ACCOUNT, "CONSUMER.INFO.J.c", "")["num_ack_pending"], earlier_jobs);
        let wait = wait_for_job(&mut bed);
        assert!((55 * SECOND..61 * SECOND).contains(&wait), "{earlier_jobs} jobs, {filter:?}: {wait} ns");
    }
}

/// The allocated and the charged bytes of a server with ten consumers of these jobs, each of which has been asked for some.
fn memory(options: &serde_json::Value, keys: usize, jobs: usize, pulled: usize) -> [u64; 2] {
    let mut bed = Testbed::with(1, 1, |_, settings| settings.limits.waiting_bytes_max = u64::MAX);
    bed.create_stream("J", 1, json!({"storage": "memory"}));
    let tickets = Vec::from_iter(
        (0..jobs).map(|job| bed.send(0, ACCOUNT, Message::new(format!("J.{}", job % keys), "x"))),
    );
    assert_eq!(bed.wait(tickets[jobs - 1])["seq"], jobs);
    for name in 0..10 {
        let config = json!({"durable_name": name.to_string(), "ack_policy": "explicit", "max_ack_pending": -1, "metadata": options});
        let answer = bed.api(
            0,
            ACCOUNT,
            &format!("CONSUMER.CREATE.J.{name}"),
            json!({"stream_name": "J", "config": config}),
        );
        assert!(answer["error"].is_null(), "{answer}");
        if pulled > 0 {
            bed.send(0, ACCOUNT, Message::new(format!("$JS.API.CONSUMER.MSG.NEXT.J.{name}"), pulled));
        }
    }
    bed.run_for(5 * SECOND);
    bed.kill(0);
    bed.cluster.take_footprints().unwrap()[0].allocated_and_charged()
}

#[test]
fn keys_and_backlogs_are_charged_what_they_allocate_within_a_factor_of_two() {
    let [fair, ordered] =
        ["fairness", "ordering"].map(|kind| json!({format!("myelin.dev/{kind}-key"): "subject"}));
    for (options, keys, jobs, pulled) in [
        (&fair, 130, 130, 0),
        (&fair, 2_000, 2_000, 0),
        (&fair, 100, 5_000, 0),
        (&fair, 1, 5_000, 2_000),
        (&ordered, 1_000, 3_000, 2_000),
    ] {
        let ([plain_allocated, plain_charged], [allocated, charged]) =
            (memory(&json!({}), keys, jobs, 0), memory(options, keys, jobs, pulled));
        let (allocated, charged) = (allocated - plain_allocated, charged - plain_charged);
        assert!(
            allocated <= 2 * charged && charged <= 2 * allocated,
            "{options}, {keys} keys: {allocated} allocated, {charged} charged"
        );
    }
}
