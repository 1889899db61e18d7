//! Work queues with a fairness key: their cost, and the wait of a small tenant behind a burst.
//!
//! The key is set through metadata, which nats-server ignores.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::consume::{Puller, acknowledge};
use super::{STREAM, Storage, await_settled, create_consumer, create_stream, fill};
use crate::cases::Settings;
use crate::cluster::{Cluster, ELECTION_TIMEOUT, poll};
use crate::frames::publish;
use crate::measure::{Measure, Target, Unit, cpu_time};
use crate::session::{Session, TimedOut};

const CONSUMER: &str = "FAIR";
const KEYS: u64 = 10_000;
/// The burst has this many times the messages of other cases.
const BURST_FACTOR: u64 = 5;
const PROBES: usize = 20;
/// A worker asks again after this time without an answer, which is the resolution of the figure after the kill.
const PULL_TIMEOUT: Duration = Duration::from_millis(100);

fn create(session: &mut Session, is_fair: bool) -> Result<()> {
    let metadata = if is_fair { json!({"myelin.dev/fairness-key": "tokens:2"}) } else { json!({}) };
    let config =
        json!({"durable_name": CONSUMER, "name": CONSUMER, "ack_policy": "explicit", "metadata": metadata});
    create_consumer(session, STREAM, &config).map(drop)
}

fn time(name: &'static str, duration: Duration) -> Measure {
    Measure { name, unit: Unit::Nanoseconds, value: duration.as_nanos() as f64 }
}

/// The servers' CPU time for one job of a backlog, from the consumer's creation on, without a key and with one.
pub(super) fn cost(target: Target, settings: &Settings) -> Result<Vec<Measure>> {
    let (mut control, servers) =
        (Session::connect(target.address)?, target.process.context("no server process")?);
    create_stream(&mut control, target, Storage::File, "workqueue")?;
    let mut drain = |name, is_fair| -> Result<Measure> {
        fill(&mut control, settings.messages, |number| format!("bench.{}.job", number % KEYS))?;
        let (mut session, before) = (Session::connect(target.address)?, cpu_time(servers)?);
        create(&mut control, is_fair)?;
        Puller { session: &mut session, consumer: CONSUMER, low: 0, acknowledge: true }
            .pull(settings.messages)?;
        await_settled(&mut control, CONSUMER)?;
        let each = cpu_time(servers)?.saturating_sub(before).div_f64(settings.messages as f64);
        control.request(&format!("$JS.API.CONSUMER.DELETE.{STREAM}.{CONSUMER}"), "")?;
        Ok(time(name, each))
    };
    Ok(vec![drain("CPU per plain job", false)?, drain("CPU per fair job", true)?])
}

/// The longest wait of a small tenant's job behind a burst, and the time from the leader's death to such a job.
pub(super) fn burst(cluster: &mut Cluster, settings: &Settings) -> Result<Vec<Measure>> {
    let (target, mut worker) = (cluster.target(), Session::connect(cluster.servers[1].target().address)?);
    let mut control = Session::connect(cluster.servers[2].target().address)?;
    create_stream(&mut Session::connect(target.address)?, target, Storage::File, "workqueue")?;
    create(&mut control, true)?;
    let info = control.request(&format!("$JS.API.CONSUMER.INFO.{STREAM}.{CONSUMER}"), "")?;
    if info["config"]["fairness_key"].is_null() {
        return Ok(Vec::new());
    }
    fill(&mut control, BURST_FACTOR * settings.messages, |_| "bench.large.job".to_owned())?;
    worker.set_timeout(PULL_TIMEOUT)?;
    let mut longest = Duration::ZERO;
    for _ in 0..PROBES {
        control.request("bench.small.job", "")?;
        longest = longest.max(work_until_small(&mut worker)?);
    }
    control.set_timeout(PULL_TIMEOUT)?;
    let killed = Instant::now();
    cluster.servers[0].kill()?;
    poll(ELECTION_TIMEOUT, || control.request("bench.small.job", ""))?;
    work_until_small(&mut worker)?;
    Ok(vec![time("longest wait", longest), time("after the kill", killed.elapsed())])
}

/// Takes and acknowledges one job at a time, until one is the small tenant's.
fn work_until_small(worker: &mut Session) -> Result<Duration> {
    let (subject, reply) =
        (format!("$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{CONSUMER}"), format!("{}.pull", worker.inbox()));
    let pull = publish(
        &subject,
        Some(&reply),
        json!({"batch": 1, "expires": PULL_TIMEOUT.as_nanos() as u64}).to_string().as_bytes(),
    );
    let (started, mut is_small) = (Instant::now(), false);
    while !is_small {
        ensure!(
            started.elapsed() < ELECTION_TIMEOUT,
            "the small tenant gets no job within {ELECTION_TIMEOUT:?}"
        );
        let mut acks = Vec::new();
        worker.send(&pull)?;
        let read = worker.read(|frame| {
            is_small |= frame.subject == b"bench.small.job";
            if frame.status().is_none() { acknowledge(&mut acks, &frame) } else { Ok(()) }
        });
        read.map(drop).or_else(|error| if error.is::<TimedOut>() { Ok(()) } else { Err(error) })?;
        worker.send(&acks)?;
    }
    Ok(started.elapsed())
}
