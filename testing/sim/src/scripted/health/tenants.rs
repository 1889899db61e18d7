//! Health on a queue that tenants share: an incident names its tenant and a key rule that helps, and a rule itself is no problem.

use std::collections::BTreeMap;

use api::jetstream::health::HEADER;
use serde_json::{Value, json};

use super::CHECK_SECONDS;
use crate::message::{ACCOUNT, Message, text};
use crate::scripted::testbed::{Testbed, Ticket};
use crate::time::SECOND;

const WORKERS: usize = 4;
/// Besides `acme`, so many tenants each publish a job every 20 s, which takes a second.
const OTHERS: u64 = 12;

/// What is special about `acme`, and about the queue.
struct Situation {
    stream: Value,
    consumer: Value,
    /// Its jobs in this second.
    load: fn(u64) -> u64,
    /// The seconds for one of them, and the answer. Workers report progress meanwhile.
    job: (u64, &'static str),
}

/// What has happened since the last look.
#[derive(Debug, Default)]
struct Tally {
    /// The other tenants' jobs, their refused publishes, and their longest wait in seconds.
    started: u64,
    refused: u64,
    longest_wait: u64,
    attempts_of_acme: u64,
    /// At each check, with severity, kind and detail.
    problems: Vec<Vec<String>>,
    available: Vec<Value>,
}

enum Worker {
    Idle,
    Pulling(Ticket),
    /// With the ack subject, the second in which the job ends, and the answer.
    Busy(String, u64, &'static str),
}

struct Queue {
    bed: Testbed,
    situation: Situation,
    workers: [Worker; WORKERS],
    second: u64,
    tally: Tally,
}

impl Queue {
    fn new(situation: Situation) -> Self {
        let (mut bed, mut stream) = (Testbed::new(1), situation.stream.clone());
        stream["retention"] = stream["retention"].as_str().unwrap_or("workqueue").into();
        bed.create_stream("J", 1, stream);
        let workers = [const { Worker::Idle }; WORKERS];
        let mut queue = Self { bed, situation, workers, second: 0, tally: Tally::default() };
        queue.configure();
        queue
    }

    fn configure(&mut self) {
        let mut config = self.situation.consumer.clone();
        (config["durable_name"], config["ack_policy"]) = ("C".into(), "explicit".into());
        config["fairness_key"] = "tokens:2".into();
        let answer =
            self.bed.api(0, ACCOUNT, "CONSUMER.CREATE.J.C", json!({"stream_name": "J", "config": config}));
        assert!(answer["error"].is_null(), "{answer}");
    }

    fn run_for(&mut self, seconds: u64) -> Tally {
        for _ in 0..seconds {
            self.second += 1;
            // A job's payload is the second of its publish.
            let job = |key: String| Message::new(format!("J.{key}.job"), self.second);
            for _ in 0..(self.situation.load)(self.second) {
                self.bed.send(0, ACCOUNT, job("acme".into()));
            }
            let other = (self.second % 20 < OTHERS).then(|| job(format!("other{}", self.second % 20)));
            let other = other.map(|own| self.bed.send(0, ACCOUNT, own));
            (0..WORKERS).for_each(|at| self.work(at));
            self.bed.run_for(SECOND);
            self.tally.refused += u64::from(other.is_some_and(|own| self.bed.acked(own).is_none()));
            if self.second.is_multiple_of(CHECK_SECONDS) {
                self.check();
            }
        }
        std::mem::take(&mut self.tally)
    }

    fn work(&mut self, at: usize) {
        let (bed, tally, worker) = (&mut self.bed, &mut self.tally, &mut self.workers[at]);
        if let Worker::Pulling(ticket) = *worker
            && let Some(answer) = bed.answers(ticket).first()
        {
            *worker = match answer.message.clone() {
                Message { reply: None, .. } => Worker::Idle,
                Message { reply: Some(reply), subject, .. } if subject == "J.acme.job" => {
                    tally.attempts_of_acme += 1;
                    Worker::Busy(reply, self.second + self.situation.job.0 - 1, self.situation.job.1)
                }
                Message { reply: Some(reply), body, .. } => {
                    tally.started += 1;
                    tally.longest_wait =
                        tally.longest_wait.max(self.second - text(&body).parse::<u64>().unwrap());
                    Worker::Busy(reply, self.second, "+ACK")
                }
            };
        }
        if let Worker::Busy(reply, end, answer) = worker {
            let has_ended = *end <= self.second;
            bed.world().publish(0, ACCOUNT, Message::new(&*reply, if has_ended { answer } else { "+WPI" }));
            if has_ended {
                *worker = Worker::Idle;
            }
        }
        if let Worker::Idle = worker {
            let body = json!({"batch": 1, "expires": 47 * SECOND + SECOND / 2});
            *worker = Worker::Pulling(bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.J.C", body));
        }
    }

    fn check(&mut self) {
        let answer = self.bed.api(0, ACCOUNT, "PROBLEMS", "");
        let describe =
            |own: &Value| ["severity", "kind", "detail"].map(|field| own[field].as_str().unwrap()).join(" ");
        self.tally.problems.push(answer["problems"].as_array().unwrap().iter().map(describe).collect());
        let mut request = Message::new("$JS.API.CONSUMER.INFO.J.C", "");
        request.add_header(HEADER, 1);
        let ticket = self.bed.send(0, ACCOUNT, request);
        self.tally.available.push(self.bed.wait(ticket)["health"]["jobs"]["available"]["count"].take());
    }
}

impl Tally {
    /// The problem of this severity and kind at the last check.
    fn problem(&self, kind: &str) -> &str {
        let last = self.problems.last().unwrap();
        last.iter()
            .find(|own| own.starts_with(&format!("{kind} ")))
            .unwrap_or_else(|| panic!("no {kind}: {last:?}"))
    }
}

/// Plays an incident twice, and applies the rule that its problem names in the second run. Returns that rule, and the later
/// time of both runs.
fn follow_advice(situation: fn() -> Situation, kind: &str) -> (String, [Tally; 2]) {
    let mut rule = String::new();
    let later = [false, true].map(|applies_rule| {
        let mut queue = Queue::new(situation());
        let tally = queue.run_for(240);
        let problem = tally.problem(kind);
        assert!(problem.contains(r#"key "acme""#), "{problem}");
        let quoted = problem.split_once("the key rule \"").unwrap_or_else(|| panic!("no rule: {problem}")).1;
        rule = quoted.split('"').next().unwrap().to_owned();
        if applies_rule {
            queue.situation.consumer["key_rules"] = rule.clone().into();
            queue.configure();
        }
        // A rule interrupts and removes no job.
        queue.run_for(240);
        queue.run_for(300)
    });
    (rule, later)
}

/// All other tenants' jobs of five minutes have started at once.
fn assert_others_are_served(tally: &Tally) {
    assert!(tally.started == 15 * OTHERS && tally.refused == 0 && tally.longest_wait <= 2, "{tally:?}");
}

#[test]
fn a_rate_saves_the_workers_from_a_tenant_whose_endpoint_is_down() {
    let situation = || Situation {
        stream: json!({}),
        consumer: json!({}),
        load: |second| second.is_multiple_of(5).into(),
        job: (15, "-NAK 5s"),
    };
    let (rule, [without, with]) = follow_advice(situation, "warning Failing");
    assert_eq!(rule, "acme rate=1/m");
    assert!(without.attempts_of_acme > 50 && without.longest_wait > 5, "{without:?}");
    assert_eq!(with.attempts_of_acme, 5, "{with:?}");
    assert_others_are_served(&with);
}

#[test]
fn a_running_limit_keeps_workers_from_a_tenant_whose_jobs_hang() {
    let situation = || Situation {
        stream: json!({}),
        consumer: json!({"deadline": 60 * SECOND}),
        // The others soon have longer backlogs.
        load: |second| if second % 300 == 1 { WORKERS as u64 } else { 0 },
        job: (280, "+ACK"),
    };
    let (rule, [without, with]) = follow_advice(situation, "critical DeadlineMissed");
    assert_eq!(rule, "acme running=2");
    assert!(without.longest_wait > 60, "{without:?}");
    assert!(with.attempts_of_acme > 0, "{with:?}");
    assert_others_are_served(&with);
}

#[test]
fn a_backlog_limit_keeps_room_in_a_queue_that_one_tenant_fills() {
    let situation = || Situation {
        stream: json!({"max_msgs": 100, "discard": "new"}),
        consumer: json!({}),
        load: |_| 10,
        job: (1, "+ACK"),
    };
    let (rule, [without, with]) = follow_advice(situation, "critical Full");
    assert!(rule.starts_with("acme backlog="), "{rule}");
    assert!(without.refused > 10 * OTHERS, "{without:?}");
    assert_others_are_served(&with);
    assert!(with.problems.iter().flatten().all(|own| !own.contains(" Full ")), "{with:?}");
}

#[test]
fn a_full_stream_that_would_refuse_a_backlog_limit_gets_other_advice() {
    let stream = json!({"retention": "limits", "max_msgs": 100, "discard": "new"});
    let tally =
        Queue::new(Situation { stream, consumer: json!({}), load: |_| 10, job: (600, "+ACK") }).run_for(60);
    let problem = tally.problem("critical Full");
    assert!(problem.ends_with("Raise the limit, or remove messages."), "{problem}");
}

/// A quarter of an hour in which a rule holds back most of 100 jobs, while workers are free.
fn hold_back(rule: &str, deadline: u64) -> Tally {
    let tally = Queue::new(Situation {
        stream: json!({}),
        consumer: json!({"key_rules": rule, "deadline": deadline}),
        load: |second| if second == 1 { 100 } else { 0 },
        job: (25, "+ACK"),
    })
    .run_for(900);
    assert!(tally.attempts_of_acme < 50 && tally.longest_wait <= 2, "{rule}: {tally:?}");
    assert!(tally.available.iter().all(|count| *count == 0), "{rule}: {:?}", tally.available);
    tally
}

const HOLDING_RULES: [&str; 3] = ["acme running=0", "acme running=1", "acme rate=1/m"];

#[test]
fn jobs_that_only_a_rule_holds_back_are_no_problem_and_not_available() {
    let found = HOLDING_RULES.map(|rule| (rule, hold_back(rule, 0).problems.concat()));
    assert_eq!(BTreeMap::from_iter(found.into_iter().filter(|(_, all)| !all.is_empty())), BTreeMap::new());
}

#[test]
fn a_deadline_that_a_rule_makes_jobs_miss_names_the_rule() {
    for rule in HOLDING_RULES {
        let tally = hold_back(rule, 600 * SECOND);
        assert_eq!(tally.problems[..19].concat(), [""; 0], "{rule}");
        let problem = tally.problem("critical DeadlineMissed");
        assert!(problem.contains(&format!("The key rule {rule:?} holds back")), "{problem}");
        assert!(problem.contains(r#"of the key "acme", so more workers would not help"#), "{problem}");
    }
}
