//! Replays of dead letters that race each other, a worker, and the loss of any server.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::message::{ACCOUNT, Message};
use crate::random::Random;
use crate::scripted::testbed::{Testbed, Ticket};
use crate::time::{MILLISECOND, SECOND};

const JOBS: usize = 60;

fn pull(bed: &mut Testbed, via: usize, body: Value) -> Ticket {
    bed.send_api(via, ACCOUNT, "CONSUMER.MSG.NEXT.S.C", body)
}

/// The jobs of `S`, which n0 leads, are dead letters in `DEAD`, which n1 leads.
fn failed_jobs(seed: u64) -> Testbed {
    let mut bed = Testbed::with(3, seed, |_, _| {});
    let retention = ["limits", "workqueue", "interest"][seed as usize % 3];
    bed.create_stream("S", 3, json!({"retention": retention}));
    bed.create_stream("DEAD", 3, json!({}));
    let config = json!({"durable_name": "C", "ack_policy": "explicit", "ack_wait": 2 * SECOND, "dead_letter_subject": "DEAD.c"});
    bed.api(0, ACCOUNT, "CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": config}));
    (0..JOBS).for_each(|job| _ = bed.send(0, ACCOUNT, Message::new("S.job", job)));
    let ticket = pull(&mut bed, 0, json!({"batch": JOBS}));
    bed.run_for(SECOND);
    for answer in bed.answers(ticket) {
        bed.world().publish(0, ACCOUNT, Message::new(answer.message.reply.clone().unwrap(), "+TERM"));
    }
    bed.run_for(SECOND);
    bed.move_leader("S", 0);
    bed.move_leader("DEAD", 1);
    bed
}

/// Keeps one request open, and repeats it after its answer or a second.
#[derive(Default)]
struct Caller(Option<(Ticket, u64)>);

impl Caller {
    fn poll(&mut self, bed: &mut Testbed, send: impl FnOnce(&mut Testbed) -> Ticket) -> Option<Message> {
        let answer = self.0.and_then(|(ticket, _)| Some(bed.answers(ticket).first()?.message.clone()));
        if answer.is_some() || self.0.is_none_or(|(_, sent)| bed.now() > sent + SECOND) {
            self.0 = Some((send(bed), bed.now()));
        }
        answer
    }
}

#[test]
fn each_job_returns_once_whenever_a_server_is_killed() {
    for seed in 0..36 {
        let (mut bed, mut random) = (failed_jobs(seed), Random::new(seed));
        let (victim, kill_after) = (seed as usize / 3 % 2, 1 + random.next_u64() as usize % (JOBS - 10));
        let ([mut first, mut second, mut worker], mut seen) = (<[Caller; 3]>::default(), BTreeSet::new());
        let deadline = bed.now() + 60 * SECOND;
        let replay = |via, limit: u64| {
            move |bed: &mut Testbed| {
                bed.send(
                    via,
                    ACCOUNT,
                    Message::dead_letters("replay", "DEAD", json!({"end_seq": JOBS, "limit": limit})),
                )
            }
        };
        while seen.len() < JOBS {
            assert!(bed.now() < deadline, "seed {seed}: {} jobs have returned", seen.len());
            first.poll(&mut bed, replay(2, 2));
            second.poll(&mut bed, replay(1 - victim, 3));
            let job = worker.poll(&mut bed, |bed| pull(bed, 2, json!({"expires": SECOND / 2})));
            if let Some(Message { reply: Some(reply), body, .. }) = job {
                bed.world().publish(2, ACCOUNT, Message::new(reply, "+ACK"));
                if seen.insert(body) && seen.len() == kill_after {
                    bed.run_for(random.next_u64() % (10 * MILLISECOND));
                    bed.kill(victim);
                }
            }
            bed.run_for(MILLISECOND);
        }
        bed.start(victim);
        // The stream's duplicate window has passed.
        bed.run_for(130 * SECOND);
        let ticket = replay(2, 100)(&mut bed);
        assert_eq!(bed.wait(ticket)["kept"], Value::Null, "seed {seed}");
        assert_eq!(bed.api(2, ACCOUNT, "STREAM.INFO.DEAD", "")["state"]["messages"], 0, "seed {seed}");
        assert_eq!(
            bed.api(2, ACCOUNT, "CONSUMER.INFO.S.C", "")["dead_letters"]["replayed"],
            JOBS,
            "seed {seed}"
        );
        bed.run_for(SECOND);
        let digests = BTreeSet::from_iter(bed.replicas("S").into_values().map(|image| image.digest.unwrap()));
        assert_eq!(digests.len(), 1, "seed {seed}");
    }
}

#[test]
fn replayed_jobs_reach_a_new_replica_and_survive_restarts() {
    let mut bed = failed_jobs(1);
    let ticket = bed.send(2, ACCOUNT, Message::dead_letters("replay", "DEAD", json!({"end_seq": JOBS})));
    assert_eq!(bed.wait(ticket)["count"], JOBS);
    for end in [Testbed::kill, Testbed::stop] {
        (0..3).for_each(|server| end(&mut bed, server));
        (0..3).for_each(|server| bed.start(server));
        bed.run_for(10 * SECOND);
    }
    bed.wipe(2);
    bed.start(2);
    bed.run_for(60 * SECOND);
    bed.move_leader("S", 2);
    let ticket = pull(&mut bed, 2, json!({"batch": JOBS}));
    bed.run_for(SECOND);
    let jobs = Vec::from_iter(bed.answers(ticket).iter().map(|answer| answer.json()));
    assert_eq!(jobs, Vec::from_iter(0..JOBS));
}
