//! Very many of one thing: what each costs in memory, and whether the cost of an operation stays what it was with one.

use std::ops::Range;
use std::thread;

use anyhow::Result;
use serde_json::json;

use super::consume::Puller;
use super::start::{contains, create_streams};
use super::{
    SCRIPT_LENGTH, STREAM, SUBJECT, Storage, create, create_consumer, create_stream, expect_messages, fill,
    filled, named, rest, script, stored,
};
use crate::cases::{STREAM_MESSAGES_MAX, Settings};
use crate::measure::{Measure, Meter, Target, memory, memory_at_end, memory_growth};
use crate::script::{Goal, Script};
use crate::session::Session;

/// Publishes on their way.
const WINDOW: usize = 256;
/// Requests to the API on their way: fewer than any server refuses.
const WINDOW_API: usize = 64;
/// The first and the last of many that are made.
const EDGE: u64 = 1000;
/// Parts in which a work queue is acknowledged: the first and the last are measured on their own too.
const PARTS: u64 = 10;
/// One of so many messages is not acknowledged, so that what is gone lies between what is there.
const KEPT_EACH: u64 = 100;
/// How many streams are published to in turn, and what that is called.
const SPREADS: [(u64, &str, &str); 4] = [
    (1, "rate over 1", "CPU each over 1"),
    (100, "rate over 100", "CPU each over 100"),
    (1000, "rate over 1000", "CPU each over 1000"),
    (u64::MAX, "rate over all", "CPU each over all"),
];
/// A prime above every number of messages: its multiples go through all numbers of a part, each once and far from the one before.
const STRIDE: u64 = 2_147_483_647;

pub(super) fn streams(target: Target, settings: &Settings) -> Result<Vec<Measure>> {
    let mut session = Session::connect(target.address)?;
    create_streams(&mut session, target, 0..1)?;
    let mut measures = named(publish(target, settings, &mut session)?, "rate with 1", "CPU each with 1");
    let before = target.process.map(memory).transpose()?;
    let count = settings.streams.saturating_sub(1).max(1);
    measures.extend(create_many(target, count, |numbers| create_streams(&mut session, target, numbers))?);
    thread::sleep(rest(settings));
    measures.extend(memory_growth(target, before, count as usize, "RSS per stream")?);
    measures.extend(named(publish(target, settings, &mut session)?, "rate with many", "CPU each with many"));
    measures.extend(memory_at_end(target)?);
    Ok(measures)
}

/// Publishes to very many streams in turn, and to fewer of them while the others are idle.
pub(super) fn spread(target: Target, settings: &Settings, window: usize) -> Result<Vec<Measure>> {
    let mut session = Session::connect(target.address)?;
    create_streams(&mut session, target, 0..settings.streams)?;
    let mut measures = Vec::new();
    for (most, rate, each) in SPREADS {
        let streams = most.min(settings.streams);
        let script = script(&session, (0..streams).map(|number| format!("bench.{number}.x")));
        // Each stream has had a message, and what that made it allocate, before the clock starts.
        let first = Goal::Count(streams.max(window as u64));
        script.run(&mut session, window, first, stored)?;
        let meter = Meter::start(target)?;
        let ran =
            script.run(&mut session, window, Goal::Time(settings.duration, STREAM_MESSAGES_MAX), stored)?;
        measures.extend(named(meter.finish(ran.count)?, rate, each));
    }
    measures.extend(memory_at_end(target)?);
    Ok(measures)
}

pub(super) fn consumers(target: Target, settings: &Settings) -> Result<Vec<Measure>> {
    let mut session = Session::connect(target.address)?;
    // A stream that does not say takes a thousand.
    create(
        &mut session,
        &json!({
            "name": STREAM, "subjects": ["bench.>"], "storage": "file", "num_replicas": 1,
            "max_consumers": settings.consumers + 1,
        }),
    )?;
    let config = |number: u64| {
        let name = format!("C{number}");
        json!({
            "durable_name": name, "name": name, "ack_policy": "explicit", "filter_subject": format!("bench.{number}.*"),
        })
    };
    create_consumer(&mut session, STREAM, &config(0))?;
    let mut measures = named(publish(target, settings, &mut session)?, "rate with 1", "CPU each with 1");
    measures.extend(named(
        pull_one(target, settings, &mut session)?,
        "fetch rate with 1",
        "fetch CPU each with 1",
    ));

    let before = target.process.map(memory).transpose()?;
    let count = settings.consumers.saturating_sub(1).max(1);
    measures.extend(create_many(target, count, |numbers| {
        let mut script = Script::default();
        let goal = Goal::Count(numbers.end - numbers.start);
        for number in numbers {
            let request = json!({"stream_name": STREAM, "config": config(number)}).to_string();
            let subject = format!("$JS.API.CONSUMER.CREATE.{STREAM}.C{number}.bench.{number}.*");
            script.push(session.inbox(), &subject, request.as_bytes());
        }
        let created = |frame: &crate::session::Frame<'_>| contains(frame.payload, "\"ack_floor\":");
        script.run(&mut session, WINDOW_API, goal, created).map(drop)
    })?);
    thread::sleep(rest(settings));
    measures.extend(memory_growth(target, before, count as usize, "RSS per consumer")?);
    measures.extend(named(publish(target, settings, &mut session)?, "rate with many", "CPU each with many"));
    let pulled = pull_one(target, settings, &mut session)?;
    measures.extend(named(pulled, "fetch rate with many", "fetch CPU each with many"));
    measures.extend(memory_at_end(target)?);
    Ok(measures)
}

/// Makes things numbered from 1 on, and measures the first and the last of them on their own too: each should cost what the others do.
fn create_many(
    target: Target,
    count: u64,
    mut create: impl FnMut(Range<u64>) -> Result<()>,
) -> Result<Vec<Measure>> {
    let edge = EDGE.min(count / 2);
    let whole = Meter::start(target)?;
    let mut measures = Vec::new();
    for (numbers, names) in [
        (1..1 + edge, Some(("first create rate", "first create CPU each"))),
        (1 + edge..1 + count - edge, None),
        (1 + count - edge..1 + count, Some(("last create rate", "last create CPU each"))),
    ] {
        let many = numbers.end - numbers.start;
        if many == 0 {
            continue;
        }
        let meter = Meter::start(target)?;
        create(numbers)?;
        if let Some((rate, each)) = names {
            measures.extend(named(meter.finish(many)?, rate, each));
        }
    }
    measures.extend(named(whole.finish(count)?, "create rate", "create CPU each"));
    Ok(measures)
}

/// Publishes for half of the time to the subject of the first stream and the first consumer.
fn publish(target: Target, settings: &Settings, session: &mut Session) -> Result<Vec<Measure>> {
    let script = script(session, (0..SCRIPT_LENGTH).map(|_| "bench.0.x".to_owned()));
    script.run(session, WINDOW, Goal::Time(settings.warm_up(), STREAM_MESSAGES_MAX), stored)?;
    let meter = Meter::start(target)?;
    let ran = script.run(session, WINDOW, Goal::Time(settings.duration / 2, STREAM_MESSAGES_MAX), stored)?;
    meter.finish(ran.count)
}

/// Pulls and acknowledges with the first consumer what waits for it, a part of it if that is more than other cases read.
fn pull_one(target: Target, settings: &Settings, session: &mut Session) -> Result<Vec<Measure>> {
    let info = session.request(&format!("$JS.API.CONSUMER.INFO.{STREAM}.C0"), "")?;
    let count = info["num_pending"].as_u64().unwrap_or(0).min(settings.messages);
    let meter = Meter::start(target)?;
    Puller { session, consumer: "C0", low: 0, acknowledge: true }.pull(count)?;
    meter.finish(count)
}

pub(super) fn subjects(target: Target, settings: &Settings) -> Result<Vec<Measure>> {
    let mut session = Session::connect(target.address)?;
    create_stream(&mut session, target, Storage::File, "limits")?;
    let before = target.process.map(memory).transpose()?;
    let meter = Meter::start(target)?;
    fill(&mut session, settings.subjects, |number| {
        format!("bench.{:04}.{:03}", number / 1000, number % 1000)
    })?;
    let mut measures = meter.finish(settings.subjects)?;
    expect_messages(&mut session, STREAM, settings.subjects)?;
    thread::sleep(rest(settings));
    measures.extend(memory_growth(target, before, settings.subjects as usize, "RSS per subject")?);
    measures.extend(memory_at_end(target)?);
    Ok(measures)
}

pub(super) fn interior(target: Target, settings: &Settings) -> Result<Vec<Measure>> {
    let (mut control, mut data) = filled(target, settings)?;
    let count = settings.messages / 2;
    let meter = Meter::start(target)?;
    let mut done = 0;
    while done < count {
        let end = count.min(done + SCRIPT_LENGTH as u64);
        let mut script = Script::default();
        for number in done..end {
            let request = format!("{{\"seq\":{},\"no_erase\":true}}", 2 * (number + 1));
            script.push(data.inbox(), &format!("$JS.API.STREAM.MSG.DELETE.{STREAM}"), request.as_bytes());
        }
        let goal = Goal::Count(end - done);
        script.run(&mut data, WINDOW_API, goal, |frame| contains(frame.payload, "\"success\":true"))?;
        done = end;
    }
    let mut measures = named(meter.finish(count)?, "delete rate", "delete CPU each");
    let left = settings.messages - count;
    expect_messages(&mut control, STREAM, left)?;
    create_consumer(
        &mut control,
        STREAM,
        &json!({"durable_name": "C0", "name": "C0", "ack_policy": "explicit"}),
    )?;
    let meter = Meter::start(target)?;
    Puller { session: &mut data, consumer: "C0", low: 0, acknowledge: true }.pull(left)?;
    measures.extend(meter.finish(left)?);
    measures.extend(memory_at_end(target)?);
    Ok(measures)
}

/// A work queue that is acknowledged in an order that is not that of its messages, but for some that stay: the last acknowledgement should cost what the
/// first did.
pub(super) fn acknowledgements(target: Target, settings: &Settings) -> Result<Vec<Measure>> {
    let mut session = Session::connect(target.address)?;
    create_stream(&mut session, target, Storage::File, "workqueue")?;
    fill(&mut session, settings.messages, |_| SUBJECT.to_owned())?;
    let config = json!({"durable_name": "C0", "name": "C0", "ack_policy": "explicit", "max_ack_pending": -1});
    create_consumer(&mut session, STREAM, &config)?;
    let part = (settings.messages / PARTS).max(1);
    let (mut measures, mut done) = (Vec::new(), 0);
    for number in 0..PARTS {
        Puller { session: &mut session, consumer: "C0", low: 0, acknowledge: false }.pull(part)?;
        let mut script = Script::default();
        for at in 0..part {
            let sequence = number * part + at * STRIDE % part + 1;
            if !sequence.is_multiple_of(KEPT_EACH) {
                let subject = format!("$JS.ACK.{STREAM}.C0.1.{sequence}.{sequence}.1.0");
                script.push(session.inbox(), &subject, b"+ACK");
            }
        }
        let count = script.len() as u64;
        let meter = Meter::start(target)?;
        script.run(&mut session, WINDOW, Goal::Count(count), |frame| frame.payload.is_empty())?;
        done += count;
        let measured = meter.finish(count)?;
        measures.extend(match number {
            0 => named(measured, "first rate", "first CPU each"),
            last if last + 1 == PARTS => named(measured, "last rate", "last CPU each"),
            _ => Vec::new(),
        });
    }
    session.await_answer(&format!("$JS.API.STREAM.INFO.{STREAM}"), |info| {
        info["state"]["messages"] == settings.messages - done
    })?;
    measures.extend(memory_at_end(target)?);
    Ok(measures)
}
