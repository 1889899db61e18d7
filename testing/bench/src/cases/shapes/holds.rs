//! How long one operation on a large stream keeps the other streams waiting.
//!
//! Rounds of one publish to each of many memory streams follow each other without a pause. They need no sync, so a round
//! ends as soon as every shard has had a turn. The CPU time of a shard during a round does not depend on other processes.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{Orders, Rig, create_consumer, create_stream, process, stream_config};
use crate::cases::jetstream::stored;
use crate::cases::readings::stream_state;
use crate::cases::table::nanoseconds;
use crate::measure::{Processes, Unit, thread_times};
use crate::script::{Goal, Script};
use crate::session::Session;

/// Enough that one shares a shard with the large stream.
const OTHER_STREAMS: usize = 16;
const ORDERED_CONSUMERS: u64 = 64;
/// A million of these fit into the default memory store.
const PAYLOAD_BYTES: usize = 32;

/// Its arguments are a session, the large stream's messages and the fields of its configuration.
type Operation = fn(&mut Session, Orders, Value) -> Result<()>;

/// Those that remove messages come last.
const OPERATIONS: [(&str, Operation); 9] = [
    ("idle", |_, _, _| Ok(())),
    ("subjects page", |session, orders, _| {
        let info = session.request("$JS.API.STREAM.INFO.O", r#"{"subjects_filter":"O.order.>"}"#)?;
        expect("subjects", info["total"].as_u64(), orders.subjects.min(orders.messages))
    }),
    ("wildcard count", |session, orders, _| {
        let pending = create_consumer(session, "O", "count", json!({"filter_subject": "O.*.7.*"}))?;
        expect(
            "pending messages",
            Some(pending),
            (7..orders.messages).step_by(Orders::GROUPS as usize).count() as u64,
        )
    }),
    ("watcher", |session, orders, _| {
        let config = json!({"filter_subject": "O.order.>", "deliver_policy": "last_per_subject"});
        let pending = create_consumer(session, "O", "watcher", config)?;
        expect("pending values", Some(pending), orders.subjects.min(orders.messages))
    }),
    ("ordered consumers", |session, orders, _| {
        (0..ORDERED_CONSUMERS).try_for_each(|number| {
            let start = 1 + number * orders.messages / ORDERED_CONSUMERS;
            let config =
                json!({"filter_subject": "O.order.>", "deliver_policy": "by_start_sequence", "opt_start_seq": start});
            let pending = create_consumer(session, "O", &format!("c{number}"), config)?;
            expect("pending messages", Some(pending), orders.messages + 1 - start)
        })
    }),
    ("purge of a filter", |session, orders, _| {
        purge(session, &json!({"filter": "O.order.0.*"}), orders.messages.div_ceil(Orders::GROUPS))
    }),
    ("purge of a quarter", |session, orders, _| {
        let quarter = orders.messages / 4;
        purge(session, &json!({"seq": quarter + 1}), quarter - quarter.div_ceil(Orders::GROUPS))
    }),
    ("lower history", |session, _, mut fields| {
        fields["max_msgs_per_subject"] = 1.into();
        session.request("$JS.API.STREAM.UPDATE.O", &stream_config("O", fields))?;
        let is_done = |info: &Value| info["state"]["messages"] == info["state"]["num_subjects"];
        session.await_answer("$JS.API.STREAM.INFO.O", is_done).map(drop)
    }),
    ("delete stream", |session, _, _| session.request("$JS.API.STREAM.DELETE.O", "").map(drop)),
];

fn expect(what: &str, found: Option<u64>, expected: u64) -> Result<()> {
    ensure!(found == Some(expected), "{} {what} instead of {expected}", found.unwrap_or_default());
    Ok(())
}

fn purge(session: &mut Session, request: &Value, count: u64) -> Result<()> {
    let messages =
        |session: &mut Session| stream_state(session, "O")?["messages"].as_u64().context("no state");
    let before = messages(session)?;
    session.request("$JS.API.STREAM.PURGE.O", &request.to_string())?;
    expect("purged messages", before.checked_sub(messages(session)?), count)
}

pub(super) fn run(rig: &mut Rig<'_>, storage: &str) -> Result<()> {
    let (orders, fields, aftermath) =
        (Orders::new(rig.settings), json!({"storage": storage}), rig.settings.duration / 3);
    rig.row("fill", Unit::Count, |_, session, _| {
        for number in 0..OTHER_STREAMS {
            create_stream(session, &format!("OTHER{number}"), json!({"storage": "memory", "max_msgs": 1}))?;
        }
        orders.fill(session, fields.clone(), PAYLOAD_BYTES).map(|()| orders.messages as f64)
    })?;
    for (name, operation) in OPERATIONS {
        rig.row(name, Unit::Nanoseconds, |server, session, row| {
            let (mut other, is_done) = (Session::connect(server.target().address)?, AtomicBool::new(false));
            let process = process(server);
            let (result, rounds) = thread::scope(|scope| {
                let rounds = scope.spawn(|| longest_round(&mut other, process, &is_done));
                thread::sleep(aftermath / 10);
                let result = operation(session, orders, fields.clone());
                thread::sleep(aftermath);
                is_done.store(true, Relaxed);
                (result, rounds.join())
            });
            result?;
            let (cpu, wait) = rounds.ok().context("the publisher to other streams panicked")??;
            row.add_time("longest wait", wait);
            Ok(nanoseconds(cpu))
        })?;
    }
    Ok(())
}

/// The most CPU time of one shard during a round, and the longest round. Without shards, any thread counts.
fn longest_round(
    session: &mut Session,
    process: Processes,
    is_done: &AtomicBool,
) -> Result<(Duration, Duration)> {
    let mut script = Script::default();
    (0..OTHER_STREAMS).for_each(|number| script.push(session.inbox(), &format!("OTHER{number}.x"), b"x"));
    let mut threads = thread_times(process)?;
    if threads.iter().any(|own| own.name.contains("shard")) {
        threads.retain(|own| own.name.contains("shard"));
    }
    let (mut cpu, mut wait) = (Duration::ZERO, Duration::ZERO);
    while !is_done.load(Relaxed) {
        let started = Instant::now();
        script.run(session, OTHER_STREAMS, Goal::Count(OTHER_STREAMS as u64), stored)?;
        wait = wait.max(started.elapsed());
        cpu = threads.iter_mut().map(|own| own.advance()).fold(cpu, Duration::max);
    }
    Ok((cpu, wait))
}
