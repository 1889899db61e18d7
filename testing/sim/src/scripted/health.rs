//! Health on the ways in which applications use JetStream: no warning for a healthy one, and the right one for a fault.
//!
//! All set-ups run side by side for a quarter of an hour, and are checked as often as a server checks itself.

mod tenants;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::message::{ACCOUNT, Message};
use crate::scripted::testbed::{Testbed, Ticket};
use crate::time::SECOND;

const SECONDS: u64 = 900;
const CHECK_SECONDS: u64 = 30;
const HOUR: u64 = 3600 * SECOND;
const NAK_FOR_AN_HOUR: &str = "-NAK 1h";

/// One stream, its consumer `C`, a publisher and a worker. Times are in seconds.
struct Setup {
    /// Also the stream's name.
    name: &'static str,
    stream: Value,
    /// `null` for none.
    consumer: Value,
    /// Messages at the start, and the time between later ones. Zero means that none follow.
    load: (u64, u64),
    /// The time for one job, and when the worker stops for good.
    worker: (u64, u64),
    /// The worker's answer by stream sequence and delivery. It sends none if this is empty.
    answer: fn(u64, u64) -> &'static str,
    reports_progress: bool,
    /// The severity and kind at the end. Anything but an info makes it a broken set-up.
    expected: &'static str,
}

/// A work queue that gets a job every 10 s, and a worker that needs 1 s for it.
fn queue(name: &'static str) -> Setup {
    Setup {
        name,
        stream: json!({"retention": "workqueue"}),
        consumer: json!({}),
        load: (0, 10),
        worker: (1, u64::MAX),
        answer: |_, _| "+ACK",
        reports_progress: false,
        expected: "",
    }
}

/// The same with the default retention.
fn log(name: &'static str) -> Setup {
    queue(name).stream(json!({}))
}

impl Setup {
    fn stream(self, stream: Value) -> Self {
        Self { stream, ..self }
    }

    fn consumer(self, consumer: Value) -> Self {
        Self { consumer, ..self }
    }

    fn load(self, first: u64, interval: u64) -> Self {
        Self { load: (first, interval), ..self }
    }

    fn job_time(self, seconds: u64) -> Self {
        Self { worker: (seconds, self.worker.1), ..self }
    }

    fn stops_at(self, second: u64) -> Self {
        Self { worker: (self.worker.0, second), ..self }
    }

    fn answers(self, answer: fn(u64, u64) -> &'static str) -> Self {
        Self { answer, ..self }
    }

    fn with_progress(self) -> Self {
        Self { reports_progress: true, ..self }
    }

    fn is(self, expected: &'static str) -> Self {
        Self { expected, ..self }
    }
}

fn intended(kinds: &str) -> Value {
    json!({"metadata": {"myelin.dev/intended-problems": kinds}})
}

fn healthy() -> Vec<Setup> {
    let long_jobs = |field: &str, value: Value| json!({"ack_wait": HOUR, field: value});
    vec![
        queue("steady-queue"),
        log("steady-log"),
        queue("interest").stream(json!({"retention": "interest"})),
        queue("idle").load(0, 0),
        queue("idle-without-workers").load(0, 0).stops_at(0),
        log("archive-without-consumers").consumer(Value::Null),
        log("ring-buffer-without-consumers").stream(json!({"max_msgs": 5})).consumer(Value::Null),
        log("ring-buffer").stream(json!({"max_msgs": 5})),
        log("bucket-with-slow-reader").stream(json!({"max_msgs_per_subject": 1})).job_time(20),
        log("expiring-events").stream(json!({"max_age": 120 * SECOND})),
        queue("checkout").consumer(json!({"deadline": 5 * SECOND})),
        log("nightly-export").consumer(json!({"deadline": 26 * HOUR})).stops_at(0).is("info NoReaders"),
        log("hourly-by-metadata").consumer(json!({"metadata": {"myelin.dev/deadline": "2h"}})).stops_at(60),
        queue("burst-within-deadline")
            .consumer(json!({"deadline": HOUR}))
            .job_time(20)
            .is("info FallingBehind"),
        queue("batch-of-20-minutes").load(300, 0).job_time(4).is("info FallingBehind"),
        log("reading-history").load(400, 10).job_time(3).is("info FallingBehind"),
        queue("short-burst").load(100, 10),
        queue("long-job").load(1, 0).job_time(800).consumer(json!({"ack_wait": HOUR})),
        queue("long-job-with-progress").load(1, 0).job_time(800).with_progress(),
        queue("long-job-short-deadline")
            .load(1, 0)
            .job_time(800)
            .consumer(long_jobs("deadline", json!(5 * SECOND))),
        queue("long-jobs-of-one-key")
            .load(2, 0)
            .job_time(600)
            .consumer(long_jobs("ordering_key", json!("subject"))),
        queue("long-jobs-one-at-a-time")
            .load(2, 0)
            .job_time(600)
            .consumer(long_jobs("max_ack_pending", json!(1))),
        queue("second-attempts-succeed")
            .answers(|_, delivery| if delivery == 1 { "-NAK 5s" } else { "+ACK" }),
        queue("outage-that-has-ended")
            .answers(|sequence, delivery| if sequence < 4 && delivery < 4 { "-NAK 5s" } else { "+ACK" }),
        queue("fair").consumer(json!({"fairness_key": "subject"})),
        queue("reminder-in-an-hour")
            .answers(|sequence, _| if sequence == 1 { NAK_FOR_AN_HOUR } else { "+ACK" }),
        queue("webhook-with-bounded-retries")
            .consumer(json!({"max_deliver": 20}))
            .answers(|sequence, _| if sequence == 1 { "-NAK 2m" } else { "+ACK" }),
        queue("paused").consumer(json!({"pause_until": "2200-01-01T00:00:00Z"})).is("info Paused"),
        queue("spam-filter").consumer(intended("Terminated")).answers(|_, _| "+TERM").is("info Terminated"),
        log("lossy-telemetry")
            .stream(json!({"max_msgs": 3}))
            .job_time(25)
            .consumer(intended("RemovedUnread")),
        log("semaphore")
            .stream(json!({"max_msgs": 3, "discard": "new", "metadata": intended("Full")["metadata"]}))
            .is("info Full"),
    ]
}

fn broken() -> Vec<Setup> {
    let poison = |sequence, _| if sequence == 1 { "-NAK 20s" } else { "+ACK" };
    let deadline = || json!({"deadline": 60 * SECOND});
    vec![
        log("log-losing-ground").load(0, 1).job_time(20).is("warning FallingBehind"),
        queue("queue-losing-ground").job_time(20).is("warning FallingBehind"),
        queue("workers-never-deployed").stops_at(0).is("warning NoReaders"),
        queue("workers-gone").load(50, 10).stops_at(20).is("warning Stalled"),
        queue("no-consumer").consumer(Value::Null).is("warning NoReaders"),
        queue("filter").consumer(json!({"filter_subject": "filter.other"})).is("warning NoReaders"),
        queue("push-without-subscriber")
            .consumer(json!({"deliver_subject": "void"}))
            .stops_at(0)
            .is("warning NoReaders"),
        queue("never-acks")
            .consumer(json!({"max_ack_pending": 3}))
            .answers(|_, _| "")
            .is("warning AckLimitReached"),
        queue("delays-fill-the-ack-limit")
            .consumer(json!({"max_ack_pending": 3}))
            .answers(|_, _| NAK_FOR_AN_HOUR)
            .is("warning AckLimitReached"),
        queue("delays-stop-a-fairness-key")
            .consumer(json!({"max_ack_pending": 3, "fairness_key": "subject"}))
            .answers(|_, _| NAK_FOR_AN_HOUR)
            .is("warning KeyBlocked"),
        queue("every-job-fails")
            .consumer(json!({"max_deliver": 10, "deadline": 30 * SECOND}))
            .answers(|_, _| "-NAK 5m")
            .is("warning Failing"),
        queue("every-job-times-out").answers(|_, _| "").is("warning Failing"),
        queue("terminates-all").answers(|_, _| "+TERM").is("warning Terminated"),
        queue("exhausts-all")
            .consumer(json!({"max_deliver": 2}))
            .answers(|_, _| "-NAK")
            .is("warning Exhausted"),
        queue("poison-job-for-ever").answers(poison).is("warning FallingBehind"),
        queue("poison-job-blocks-key")
            .consumer(json!({"ordering_key": "subject"}))
            .answers(poison)
            .is("warning KeyBlocked"),
        log("letters").load(0, 0).consumer(Value::Null).is("warning DeadLettersWaiting"),
        queue("gives-up")
            .consumer(json!({"dead_letter_subject": "letters.a"}))
            .answers(|_, _| "+TERM")
            .is("warning DeadLetters"),
        log("old-letters").load(0, 0).consumer(Value::Null).is("warning DeadLettersWaiting"),
        queue("gave-up-long-ago")
            .consumer(json!({"dead_letter_subject": "old-letters.a"}))
            .answers(|sequence, _| if sequence == 1 { "+TERM" } else { "+ACK" })
            .is("info DeadLetters"),
        queue("letters-without-stream")
            .consumer(json!({"dead_letter_subject": "void"}))
            .answers(|_, _| "+TERM")
            .is("critical DeadLettersPending"),
        queue("checkout-too-slow").consumer(deadline()).job_time(12).is("critical DeadlineMissed"),
        queue("batch-drains-too-late")
            .consumer(deadline())
            .load(300, 0)
            .job_time(4)
            .is("critical DeadlineMissed"),
        log("export-did-not-run").consumer(deadline()).stops_at(0).is("critical DeadlineMissed"),
        queue("worker-hangs").consumer(deadline()).load(1, 0).job_time(9999).is("critical DeadlineMissed"),
    ]
}

/// Limits and settings that do not suit the application.
fn misconfigured() -> Vec<Setup> {
    vec![
        log("limit-too-small").stream(json!({"max_msgs": 3})).job_time(25).is("critical RemovedUnread"),
        log("age-too-short")
            .stream(json!({"max_age": 120 * SECOND}))
            .stops_at(0)
            .is("critical RemovedUnread"),
        queue("expires-without-consumer")
            .stream(json!({"retention": "workqueue", "max_age": 5 * SECOND}))
            .consumer(Value::Null)
            .is("critical RemovedUnread"),
        log("few-letters")
            .load(0, 0)
            .stream(json!({"max_msgs": 10}))
            .consumer(Value::Null)
            .is("warning DeadLettersWaiting"),
        log("brief-letters")
            .load(0, 0)
            .stream(json!({"max_age": 5 * SECOND}))
            .consumer(Value::Null)
            .is("critical RemovedUnread"),
        queue("fills-few-letters")
            .consumer(json!({"dead_letter_subject": "few-letters.a"}))
            .answers(|_, _| "+TERM")
            .is("critical DeadLettersPending"),
        queue("fills-brief-letters")
            .consumer(json!({"dead_letter_subject": "brief-letters.a"}))
            .answers(|_, _| "+TERM"),
        queue("consumer-expires")
            .stream(json!({"retention": "interest"}))
            .consumer(json!({"inactive_threshold": 60 * SECOND}))
            .stops_at(0)
            .is("warning Unwanted"),
        queue("interest-with-typo")
            .stream(json!({"retention": "interest"}))
            .consumer(json!({"filter_subject": "interest-with-typo.dta"}))
            .is("info Unwanted"),
        log("full").stream(json!({"max_msgs": 3, "discard": "new"})).is("critical Full"),
        log("messages-too-large").stream(json!({"max_msg_size": 1})).is("warning Rejecting"),
        log("orphan")
            .stream(json!({"subjects": [], "mirror": {"name": "gone"}}))
            .load(0, 0)
            .is("critical SourceFailing"),
        log("starts-at-a-unix-time")
            .consumer(json!({"deliver_policy": "by_start_sequence", "opt_start_seq": 1_798_758_000}))
            .is("warning AheadOfStream"),
        queue("misspelt")
            .consumer(json!({"metadata": {"myelin.dev/dead-letter": "x"}}))
            .is("warning UnknownOption"),
        queue("another-kind-intended").consumer(intended("Exhausted")).stops_at(0).is("warning NoReaders"),
    ]
}

/// Takes one job at a time.
#[derive(Default)]
struct Worker {
    pull: Option<Ticket>,
    /// The ack subject, and when the job ends.
    job: Option<(String, u64)>,
}

impl Worker {
    fn work(&mut self, bed: &mut Testbed, setup: &Setup, second: u64) {
        if let Some(answer) = self.pull.and_then(|ticket| bed.answers(ticket).first()) {
            (self.pull, self.job) =
                (None, answer.message.reply.clone().map(|own| (own, second + setup.worker.0 - 1)));
        }
        if let Some((subject, _)) = self.job.take_if(|(_, end)| *end <= second) {
            let numbers = Vec::from_iter(subject.rsplit('.').map_while(|token| token.parse().ok()));
            let body = (setup.answer)(numbers[3], numbers[4]);
            if !body.is_empty() {
                bed.world().publish(0, ACCOUNT, Message::new(subject, body));
            }
        }
        match &self.job {
            Some((subject, _)) if setup.reports_progress && second.is_multiple_of(10) => {
                bed.world().publish(0, ACCOUNT, Message::new(subject, "+WPI"));
            }
            None if self.pull.is_none() => {
                let path = format!("CONSUMER.MSG.NEXT.{}.C", setup.name);
                self.pull = Some(bed.send_api(
                    0,
                    ACCOUNT,
                    &path,
                    json!({"batch": 1, "expires": 47 * SECOND + SECOND / 2}),
                ));
            }
            _ => {}
        }
    }
}

/// The problems of each stream at every check, as severity, kind and detail.
fn run(setups: &[Setup]) -> Vec<BTreeMap<String, Vec<String>>> {
    let (mut bed, mut checks) = (Testbed::new(1), Vec::new());
    for Setup { name, stream, consumer, .. } in setups {
        bed.create_stream(name, 1, stream.clone());
        if let mut config @ Value::Object(_) = consumer.clone() {
            (config["durable_name"], config["ack_policy"]) = ("C".into(), "explicit".into());
            let answer = bed.api(
                0,
                ACCOUNT,
                &format!("CONSUMER.CREATE.{name}.C"),
                json!({"stream_name": name, "config": config}),
            );
            assert!(answer["error"].is_null(), "{name}: {answer}");
        }
    }
    let mut workers = Vec::from_iter(setups.iter().map(|_| Worker::default()));
    for second in 1..=SECONDS {
        for (setup, worker) in setups.iter().zip(&mut workers) {
            let count = if second == 1 { setup.load.0 } else { second.is_multiple_of(setup.load.1).into() };
            (0..count).for_each(|_| _ = bed.publish(0, setup.name, 8));
            if second < setup.worker.1 && setup.consumer.is_object() {
                worker.work(&mut bed, setup, second);
            }
        }
        bed.run_for(SECOND);
        if second.is_multiple_of(CHECK_SECONDS) {
            let (answer, mut found) = (bed.api(0, ACCOUNT, "PROBLEMS", ""), BTreeMap::<_, Vec<_>>::new());
            for problem in answer["problems"].as_array().unwrap() {
                let [stream, texts @ ..] =
                    ["stream", "severity", "kind", "detail"].map(|own| problem[own].as_str().unwrap());
                found.entry(stream.to_owned()).or_default().push(texts.join(" "));
            }
            checks.push(found);
        }
    }
    checks
}

/// The set-ups that lack their expected problem in one of the last five checks.
fn misjudged(setups: &[Setup], checks: &[BTreeMap<String, Vec<String>>]) -> Vec<String> {
    let miss = |setup: &Setup| {
        let mut found =
            checks.iter().rev().take(5).map(|check| check.get(setup.name).cloned().unwrap_or_default());
        let wrong =
            found.find(|all| !all.iter().any(|own| own.starts_with(&format!("{} ", setup.expected))))?;
        Some(format!("{}: {wrong:?} instead of {}", setup.name, setup.expected))
    };
    setups.iter().filter(|setup| !setup.expected.is_empty()).filter_map(miss).collect()
}

#[test]
fn healthy_applications_never_get_a_warning() {
    let checks = run(&healthy());
    let alarms =
        checks.iter().flatten().filter(|(_, found)| found.iter().any(|own| !own.starts_with("info")));
    assert_eq!(BTreeMap::from_iter(alarms), BTreeMap::new());
    assert_eq!(misjudged(&healthy(), &checks), [""; 0]);
    let batch = &checks[19]["batch-of-20-minutes"][0];
    assert!(batch.contains("drains in about 10m") || batch.contains("drains in about 9m"), "{batch}");
}

#[test]
fn broken_applications_get_the_problem_that_names_their_fault() {
    let setups = Vec::from_iter(broken().into_iter().chain(misconfigured()));
    assert_eq!(misjudged(&setups, &run(&setups)), [""; 0]);
}

#[test]
fn the_remedy_for_a_missed_deadline_follows_from_its_cause() {
    let late = |name, field: &str, value: Value| {
        queue(name).consumer(json!({"deadline": 20 * SECOND, field: value}))
    };
    let cases = [
        (late("busy", "description", "".into()).job_time(20), "Add workers, or set a fairness key"),
        (late("fair", "fairness_key", "subject".into()).job_time(20), "Add workers."),
        (late("gone", "description", "".into()).stops_at(0), "Start workers"),
        (late("retries", "max_ack_pending", 3.into()).answers(|_, _| NAK_FOR_AN_HOUR), "See AckLimitReached"),
        (late("failing", "description", "".into()).answers(|_, _| "-NAK 5m"), "See Failing"),
        (late("key", "ordering_key", "subject".into()).answers(|_, _| NAK_FOR_AN_HOUR), "See KeyBlocked"),
    ];
    let (setups, remedies): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    let last = run(&setups).pop().unwrap();
    for (setup, remedy) in setups.iter().zip(remedies) {
        let found = &last[setup.name];
        assert!(found[0].starts_with("critical DeadlineMissed") && found[0].contains(remedy), "{found:?}");
    }
    assert!(
        last["retries"].iter().any(|own| own.contains("3 unacknowledged jobs only wait for a retry")),
        "{last:?}"
    );
}
