//! Consumers with an ordering key: their cost, their parallelism, and their recovery after an election.
//!
//! The key is set through metadata, which nats-server ignores. Its figures are those of an unordered consumer.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::consume::{Puller, acknowledge, in_parallel};
use super::{STREAM, Storage, WINDOW_FILL, await_settled, create_consumer, create_stream, fill, stored};
use crate::cases::Settings;
use crate::cluster::{Cluster, ELECTION_TIMEOUT, poll};
use crate::frames::publish;
use crate::measure::{Measure, Target, Unit};
use crate::script::{Goal, Script};
use crate::session::{Session, TimedOut};

const CONSUMER: &str = "KEYED";
const RATE_KEYS: u64 = 10_000;
const WORKER_KEYS: u64 = 1000;
const WORKERS: u64 = 16;
const HANDLER_TIME: Duration = Duration::from_millis(10);
/// Keys with a message in flight at the election, and the most messages that a consumer holds back.
const ELECTION_KEYS: u64 = 512;
const HELD_BACK_MAX: u64 = 65_536;
/// The interval between pulls after the election, and so the resolution of its figure.
const PULL_INTERVAL: Duration = Duration::from_millis(20);

fn consumer(name: &str, key: Option<&str>) -> Value {
    let metadata = key.map_or_else(|| json!({}), |key| json!({"myelin.dev/ordering-key": key}));
    let ack_wait = 3_600_000_000_000_u64;
    json!({"durable_name": name, "name": name, "ack_policy": "explicit", "ack_wait": ack_wait, "metadata": metadata})
}

fn pull_request(session: &Session, body: &Value) -> Vec<u8> {
    let (subject, reply) =
        (format!("$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{CONSUMER}"), format!("{}.pull", session.inbox()));
    publish(&subject, Some(&reply), body.to_string().as_bytes())
}

/// A stream whose messages take turns among the keys in their second token.
fn filled(target: Target, messages: u64, keys: u64) -> Result<Session> {
    let mut control = Session::connect(target.address)?;
    create_stream(&mut control, target, Storage::File, "limits")?;
    fill(&mut control, messages, |number| format!("bench.{}.event", number % keys))?;
    Ok(control)
}

fn rate(name: &'static str, count: u64, started: Instant) -> Measure {
    Measure { name, unit: Unit::PerSecond, value: count as f64 / started.elapsed().as_secs_f64() }
}

/// Both rates, and the second as a percentage of the first.
fn with_percentage(name: &'static str, base: Measure, other: Measure) -> Vec<Measure> {
    let percentage = Measure { name, unit: Unit::Count, value: (100.0 * other.value / base.value).round() };
    vec![base, other, percentage]
}

/// Fetches and acknowledges one stream, first without a key and then with one.
pub(super) fn fetch(target: Target, settings: &Settings) -> Result<Vec<Measure>> {
    let mut control = filled(target, settings.messages, RATE_KEYS)?;
    let mut read = |figure, name, key| -> Result<Measure> {
        create_consumer(&mut control, STREAM, &consumer(name, key))?;
        let (mut session, started) = (Session::connect(target.address)?, Instant::now());
        Puller { session: &mut session, consumer: name, low: 0, acknowledge: true }
            .pull(settings.messages)?;
        await_settled(&mut control, name)?;
        Ok(rate(figure, settings.messages, started))
    };
    let (unordered, ordered) =
        (read("rate unordered", "PLAIN", None)?, read("rate", CONSUMER, Some("tokens:2"))?);
    Ok(with_percentage("percent of unordered", unordered, ordered))
}

/// One worker and then many, each of which takes one message at a time.
pub(super) fn workers(target: Target, settings: &Settings) -> Result<Vec<Measure>> {
    let each = (settings.duration.div_duration_f64(HANDLER_TIME) as u64).max(1);
    let mut control = filled(target, (1 + WORKERS) * each, WORKER_KEYS)?;
    create_consumer(&mut control, STREAM, &consumer(CONSUMER, Some("tokens:2")))?;
    let run = |figure, workers| -> Result<Measure> {
        let connect = |_| Ok((CONSUMER.to_owned(), Session::connect(target.address)?));
        let (mut sessions, started) =
            ((0..workers).map(connect).collect::<Result<Vec<_>>>()?, Instant::now());
        in_parallel(&mut sessions, |_, session| work(session, each))?;
        Ok(rate(figure, workers * each, started))
    };
    let (one, all) = (run("rate of one", 1)?, run("rate", WORKERS)?);
    await_settled(&mut control, CONSUMER)?;
    Ok(with_percentage("percent of one", one, all))
}

fn work(session: &mut Session, messages: u64) -> Result<()> {
    let (pull, mut sending) = (pull_request(session, &json!({"batch": 1})), Vec::new());
    for _ in 0..messages {
        sending.extend_from_slice(&pull);
        session.send(&std::mem::take(&mut sending))?;
        session.read(|frame| acknowledge(&mut sending, &frame))?;
        thread::sleep(HANDLER_TIME);
    }
    session.send(&sending)?;
    session.round_trip()
}

/// The time from the leader's death to the next delivery. The new leader first reads the key of each held-back message.
pub(super) fn election(cluster: &mut Cluster, settings: &Settings) -> Result<Vec<Measure>> {
    let held_back = settings.messages.min(HELD_BACK_MAX);
    hold_back(cluster.target(), held_back)?;
    let mut session = Session::connect(cluster.servers[1].target().address)?;
    session.set_timeout(PULL_INTERVAL)?;
    let pull = pull_request(&session, &json!({"batch": 1, "expires": ELECTION_TIMEOUT.as_nanos() as u64}));
    let (started, mut is_delivered) = (Instant::now(), false);
    cluster.servers[0].kill()?;
    while !is_delivered {
        ensure!(started.elapsed() < ELECTION_TIMEOUT, "no delivery within {ELECTION_TIMEOUT:?}");
        session.send(&pull)?;
        let read = session.read(|frame| {
            is_delivered |= frame.status().is_none();
            Ok(())
        });
        match read {
            Err(error) if !error.is::<TimedOut>() => return Err(error),
            Ok(_) if !is_delivered => thread::sleep(PULL_INTERVAL),
            _ => {}
        }
    }
    let value = started.elapsed().as_nanos() as f64;
    Ok(vec![Measure { name: "first delivery", unit: Unit::Nanoseconds, value }])
}

/// Leaves a consumer with `count` messages behind busy header keys, of which one has just been released.
fn hold_back(target: Target, count: u64) -> Result<()> {
    let mut session = Session::connect(target.address)?;
    create_stream(&mut session, target, Storage::File, "limits")?;
    let mut script = Script::default();
    for key in 0..ELECTION_KEYS {
        script.push_with_header(session.inbox(), "bench.event", &format!("Order-Id: {key}"), b"small");
    }
    script.run(&mut session, WINDOW_FILL, Goal::Count(ELECTION_KEYS + count), stored)?;
    create_consumer(&mut session, STREAM, &consumer(CONSUMER, Some("header:Order-Id")))?;
    session.send(&pull_request(&session, &json!({"batch": ELECTION_KEYS})))?;
    let mut replies = Vec::new();
    while (replies.len() as u64) < ELECTION_KEYS {
        session.read(|frame| {
            replies.push(String::from_utf8(frame.reply.context("a status instead of a message")?.to_vec())?);
            Ok(())
        })?;
    }
    poll(ELECTION_TIMEOUT, || {
        let keys = session.request(&format!("$JS.API.CONSUMER.INFO.{STREAM}.{CONSUMER}"), "")?["subjects_ack_pending"].take();
        if keys.is_null() || keys["held_back"] == count {
            return Ok(());
        }
        // Only a waiting pull makes the consumer examine messages.
        session.send(&pull_request(&session, &json!({"batch": 1, "expires": 100_000_000})))?;
        session.read(|_| Ok(()))?;
        anyhow::bail!("fewer than {count} messages are held back: {keys}")
    })?;
    session.send(&publish(&replies[0], Some(&format!("{}.ack", session.inbox())), b"+ACK"))?;
    session.read(|_| Ok(())).map(drop)
}
