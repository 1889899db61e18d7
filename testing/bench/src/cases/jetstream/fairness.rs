//! Work queues with a fairness key: their cost, and the wait of a small tenant behind a burst.
//!
//! The key and its rules are set through metadata, which nats-server ignores.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::consume::{Puller, acknowledge};
use super::{STREAM, Storage, await_settled, create_consumer, create_stream, fill};
use crate::cases::Settings;
use crate::cluster::{Cluster, ELECTION_TIMEOUT, poll};
use crate::frames::publish;
use crate::measure::{Measure, Target, Unit, cpu_time};
use crate::session::{Session, TimedOut};

pub(super) const CONSUMER: &str = "FAIR";
pub(super) const KEYS: u64 = 10_000;
/// The burst has this many times the messages of other cases.
pub(super) const BURST_FACTOR: u64 = 5;
const RULES: usize = 1000;
const SMALL: &str = "bench.small.job";
const PROBES: usize = 20;
/// A worker asks again after this time without an answer, which is the resolution of the figure after the kill.
pub(super) const PULL_TIMEOUT: Duration = Duration::from_millis(100);

/// With `rules`, which may be empty, the consumer has a fairness key.
pub(super) fn create(session: &mut Session, rules: Option<&str>) -> Result<()> {
    let mut config = json!({"durable_name": CONSUMER, "name": CONSUMER, "ack_policy": "explicit"});
    if let Some(rules) = rules {
        config["metadata"] = json!({"myelin.dev/fairness-key": "tokens:2", "myelin.dev/key-rules": rules});
    }
    create_consumer(session, STREAM, &config)
}

pub(super) fn delete(session: &mut Session) -> Result<()> {
    session.request(&format!("$JS.API.CONSUMER.DELETE.{STREAM}.{CONSUMER}"), "").map(drop)
}

pub(super) fn consumer_info(session: &mut Session) -> Result<Value> {
    session.request(&format!("$JS.API.CONSUMER.INFO.{STREAM}.{CONSUMER}"), "")
}

/// These rules, and then ones for numbered keys up to [`RULES`]. Every key gets all limits, and reaches none.
pub(super) fn rules(first: impl IntoIterator<Item = String>) -> String {
    const LIMITS: &str = "running=1000 rate=10000/s backlog=1000000";
    let numbered = (0..).map(|key| format!("{key} weight={} {LIMITS}", 1 + key % 3));
    let named = first.into_iter().chain(numbered).take(RULES - 1);
    Vec::from_iter(named.chain([format!("> {LIMITS}")])).join(";")
}

/// Takes and acknowledges so many jobs in batches, and waits until the consumer has all acks.
pub(super) fn drain(target: Target, control: &mut Session, jobs: u64) -> Result<()> {
    let mut session = Session::connect(target.address)?;
    Puller { session: &mut session, consumer: CONSUMER, low: 0, acknowledge: true }.pull(jobs)?;
    let subject = format!("$JS.API.CONSUMER.INFO.{STREAM}.{CONSUMER}");
    control.await_answer(&subject, |info| info["num_ack_pending"] == 0).map(drop)
}

fn time(name: &'static str, duration: Duration) -> Measure {
    Measure { name, unit: Unit::Nanoseconds, value: duration.as_nanos() as f64 }
}

/// The servers' CPU time for one job of a backlog, from the consumer's creation on, without a key, with one, and
/// with rules.
pub(super) fn cost(target: Target, settings: &Settings) -> Result<Vec<Measure>> {
    let (mut control, servers) =
        (Session::connect(target.address)?, target.process.context("no server process")?);
    create_stream(&mut control, target, Storage::File, "workqueue")?;
    let mut measure = |name, rules| -> Result<Measure> {
        fill(&mut control, settings.messages, |number| format!("bench.{}.job", number % KEYS))?;
        let before = cpu_time(servers)?;
        create(&mut control, rules)?;
        drain(target, &mut control, settings.messages)?;
        await_settled(&mut control, CONSUMER)?;
        let each = cpu_time(servers)?.saturating_sub(before).div_f64(settings.messages as f64);
        delete(&mut control)?;
        Ok(time(name, each))
    };
    let rules = rules([]);
    Ok(vec![
        measure("CPU per plain job", None)?,
        measure("CPU per fair job", Some(""))?,
        measure("CPU per job with rules", Some(&rules))?,
    ])
}

/// The longest wait of a small tenant's job behind a burst, and the time from the leader's death to such a job.
pub(super) fn burst(cluster: &mut Cluster, settings: &Settings) -> Result<Vec<Measure>> {
    let (target, mut worker) = (cluster.target(), Session::connect(cluster.servers[1].target().address)?);
    let mut control = Session::connect(cluster.servers[2].target().address)?;
    create_stream(&mut Session::connect(target.address)?, target, Storage::File, "workqueue")?;
    create(&mut control, Some(""))?;
    if consumer_info(&mut control)?["config"]["fairness_key"].is_null() {
        return Ok(Vec::new());
    }
    fill(&mut control, BURST_FACTOR * settings.messages, |_| "bench.large.job".to_owned())?;
    worker.set_timeout(PULL_TIMEOUT)?;
    let mut longest = Duration::ZERO;
    for _ in 0..PROBES {
        control.request(SMALL, "")?;
        longest = longest.max(work_until(&mut worker, SMALL)?);
    }
    control.set_timeout(PULL_TIMEOUT)?;
    let killed = Instant::now();
    cluster.servers[0].kill()?;
    poll(ELECTION_TIMEOUT, || control.request(SMALL, ""))?;
    work_until(&mut worker, SMALL)?;
    Ok(vec![time("longest wait", longest), time("after the kill", killed.elapsed())])
}

/// A request for one job.
pub(super) fn pull_request(worker: &Session, expires: Duration) -> Vec<u8> {
    let (subject, reply) =
        (format!("$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{CONSUMER}"), format!("{}.pull", worker.inbox()));
    let body = json!({"batch": 1, "expires": expires.as_nanos() as u64});
    publish(&subject, Some(&reply), body.to_string().as_bytes())
}

/// Takes and acknowledges one job at a time, until one has this subject.
pub(super) fn work_until(worker: &mut Session, subject: &str) -> Result<Duration> {
    let pull = pull_request(worker, PULL_TIMEOUT);
    let (started, mut is_found) = (Instant::now(), false);
    while !is_found {
        ensure!(started.elapsed() < ELECTION_TIMEOUT, "no worker gets {subject} within {ELECTION_TIMEOUT:?}");
        let mut acks = Vec::new();
        worker.send(&pull)?;
        let read = worker.read(|frame| {
            is_found |= frame.subject == subject.as_bytes();
            if frame.status().is_none() { acknowledge(&mut acks, &frame) } else { Ok(()) }
        });
        read.map(drop).or_else(|error| if error.is::<TimedOut>() { Ok(()) } else { Err(error) })?;
        worker.send(&acks)?;
    }
    Ok(started.elapsed())
}
