//! The rows whose data outgrows the cache: many readers, watchers, puts and streams.
//!
//! Their subjects are long, so a block's index is several times as large as the pages that a cache miss may cost.

use serde_json::{Value, json};

use super::Dimension::{self, FilledVolume, Messages, Readers, Streams, Subjects, Watchers};
use super::row::{Row, row};
use super::setup::{NEVER, Setup};
use crate::message::Message;
use crate::random::Random;
use crate::time::SECOND;

/// The dimensions of the stream `L`, of the bucket `B`, and of the streams `M<number>`.
const LOG: &[Dimension] = &[Messages, Subjects, Readers, FilledVolume];
const BUCKET: &[Dimension] = &[Subjects, Watchers, FilledVolume];
const MANY: &[Dimension] = &[Streams];

/// Each consumer fetches so many messages, one at a time and in turn with the others.
const ROUNDS: usize = 16;
const PUTS: usize = 200;
/// A sparse filter matches one of so many groups of subjects.
const GROUPS: usize = 32;

const LOADS_STATE: &str = "it loads the state";

/// `<prefix>.<group>.<64 digits that look random>`
fn subject(prefix: &str, number: usize) -> String {
    let mut random = Random::new(number as u64);
    let digits = String::from_iter((0..4).map(|_| format!("{:016x}", random.next_u64())));
    format!("{prefix}.{}.{digits}", number % GROUPS)
}

fn put_all(s: &mut Setup, prefix: &str, numbers: impl Iterator<Item = usize>) {
    s.load(numbers.map(|number| Message::new(subject(prefix, number), "x".repeat(32))));
}

/// Creates the consumer `c<number>` as the client libraries do for an ordered one, and returns its `num_pending`.
fn create_ordered(s: &mut Setup, stream: &str, number: usize, mut config: Value) -> Value {
    let fields = json!({
        "name": format!("c{number}"), "ack_policy": "none", "mem_storage": true, "num_replicas": 1, "inactive_threshold": NEVER,
    });
    fields.as_object().into_iter().flatten().for_each(|(key, value)| config[key] = value.clone());
    let request = json!({"stream_name": stream, "config": config});
    s.ask(&format!("CONSUMER.CREATE.{stream}.c{number}"), request)["num_pending"].take()
}

fn fetch_in_turn(s: &mut Setup, stream: &str, consumers: usize) {
    for number in (0..ROUNDS).flat_map(|_| 0..consumers) {
        s.receive(&format!("CONSUMER.MSG.NEXT.{stream}.c{number}"), json!({"batch": 1}), 1);
    }
    s.operations = ROUNDS * consumers;
}

fn delete_consumers(s: &mut Setup, stream: &str, count: usize) {
    (0..count).for_each(|number| s.call(&format!("CONSUMER.DELETE.{stream}.c{number}")));
}

fn messages(s: &Setup) -> usize {
    s.size(Messages, 10_000, 20_000)
}

fn readers(s: &Setup) -> usize {
    s.size(Readers, 4, 4)
}

/// Creates `L`. Its last message is not below `L.order`.
fn fill_log(s: &mut Setup) {
    s.create_stream("L", json!({}));
    let subjects = s.size(Subjects, 2000, 2000);
    put_all(s, "L.order", (0..messages(s)).map(|number| number % subjects));
    s.publish("L.other", &[]);
    s.bed.run_for(60 * SECOND);
}

/// Spreads the readers evenly over all but the end of `L`.
fn place_readers(s: &mut Setup, filter: fn(usize) -> String) {
    let step = (messages(s) - 2 * ROUNDS * GROUPS) / readers(s);
    for number in 0..readers(s) {
        let config = json!({
            "filter_subject": filter(number), "deliver_policy": "by_start_sequence", "opt_start_seq": 1 + number * step,
        });
        create_ordered(s, "L", number, config);
    }
}

fn read(s: &mut Setup) {
    fetch_in_turn(s, "L", readers(s));
}

fn delete_readers(s: &mut Setup) {
    delete_consumers(s, "L", readers(s));
}

fn keys(s: &Setup) -> usize {
    s.size(Subjects, 2000, 10_000)
}

fn watchers(s: &Setup) -> usize {
    s.size(Watchers, 4, 8)
}

/// Creates `B`. With a history, every other key has two values.
fn fill_bucket(s: &mut Setup, history: usize) {
    s.create_stream("B", json!({"max_msgs_per_subject": history, "discard": "new"}));
    put_all(s, "B", (0..keys(s)).chain((0..keys(s)).step_by(2).filter(|_| history > 1)));
    s.bed.run_for(60 * SECOND);
}

/// Overwrites keys all over the bucket, one at a time.
fn put(s: &mut Setup, first: usize) {
    let keys = keys(s);
    (first..first + PUTS).for_each(|step| s.publish(&subject("B", step * 7919 % keys), &[]));
    s.operations = PUTS;
}

fn start_watchers(s: &mut Setup) {
    for number in 0..watchers(s) {
        let config = json!({"filter_subject": "B.>", "deliver_policy": "last_per_subject"});
        assert_eq!(create_ordered(s, "B", number, config), keys(s));
    }
    s.operations = watchers(s);
}

fn watch(s: &mut Setup) {
    fetch_in_turn(s, "B", watchers(s));
}

fn streams(s: &Setup) -> usize {
    s.size(Streams, 8, 8)
}

/// Creates the streams `M<number>`. None of them fills a block.
fn fill_streams(s: &mut Setup, fill: fn(&mut Setup, &str)) {
    for name in (0..streams(s)).map(|number| format!("M{number}")) {
        s.create_stream(&name, json!({}));
        fill(s, &name);
    }
}

fn delete_streams(s: &mut Setup) {
    (0..streams(s)).for_each(|number| s.call(&format!("STREAM.DELETE.M{number}")));
}

fn kill(s: &mut Setup) {
    s.bed.kill(0);
}

fn start(s: &mut Setup) {
    s.bed.start(0);
    s.bed.run_for(SECOND / 10);
}

/// The memory is the most that the start has taken.
fn start_and_kill(s: &mut Setup) {
    s.peak = Some(allocation_counter::measure(|| start(s)).bytes_max);
    kill(s);
}

fn start_and_delete(s: &mut Setup, stream: &str) {
    start(s);
    s.call(&format!("STREAM.DELETE.{stream}"));
}

pub(super) const LOADS: &[Row] = &[
    row("a delivery with a filter for all subjects", read)
        .after(|s| {
            fill_log(s);
            place_readers(s, |_| "L.>".into());
        })
        .before(delete_readers)
        .only(LOG),
    row("a delivery with a sparse filter", read)
        .after(|s| place_readers(s, |number| format!("L.order.{}.*", number % GROUPS)))
        .before(delete_readers)
        .only(LOG),
    row("a delivery with a dense filter", read).after(|s| place_readers(s, |_| "L.order.>".into())).only(LOG),
    row("a purge under readers", |s| {
        let half = messages(s) / 2;
        s.expect("STREAM.PURGE.L", json!({"seq": half + 1}), "/purged", half);
    })
    .only(LOG)
    .grows(&[Messages, Subjects, Readers], "it counts the purged subjects, and moves every consumer"),
    row("the memory of readers", kill).after(read).before(|s| start_and_delete(s, "L")).only(LOG),
    row("a lower history under readers", |s| {
        s.ask("STREAM.UPDATE.L", s.stream_config("L", json!({"max_msgs_per_subject": 1})));
        s.bed.run_for(SECOND);
        s.expect("STREAM.INFO.L", Value::Null, "/state/messages", 1 + s.size(Subjects, 2000, 2000));
    })
    .after(|s| {
        fill_log(s);
        place_readers(s, |_| "L.order.>".into());
    })
    .before(|s| s.call("STREAM.DELETE.L"))
    .only(&[Messages, Readers])
    .writes(&[Messages, Subjects, Readers], "it removes most messages, and moves every consumer"),
    row("a put of an old key", |s| put(s, 0)).after(|s| fill_bucket(s, 1)).only(BUCKET),
    row("the start of a watcher", start_watchers).only(BUCKET),
    row("a delivery to a watcher", watch).only(BUCKET),
    row("a put beside watchers", |s| put(s, PUTS)).only(BUCKET).grows(&[Watchers], "it tells every watcher"),
    row("the memory of watchers", kill).before(|s| start_and_delete(s, "B")).only(BUCKET),
    row("the start of a watcher with history", start_watchers)
        .after(|s| fill_bucket(s, 5))
        .only(BUCKET)
        .grows(&[Subjects], "it finds the last message of every subject"),
    row("a delivery to a watcher with history", watch).only(BUCKET),
    row("the memory of watchers with history", kill).after(|s| put(s, 0)).only(BUCKET),
    row("a start that replays watchers", start_and_kill)
        .before(|s| start_and_delete(s, "B"))
        .only(BUCKET)
        .grows(&[Subjects, Watchers], LOADS_STATE),
    row("the memory of open blocks", kill)
        .after(|s| fill_streams(s, |s, name| put_all(s, name, 0..s.size(Messages, 80, 400))))
        .only(MANY),
    row("a start with open blocks", |s| {
        start_and_kill(s);
        s.operations = streams(s);
    })
    .before(|s| {
        start(s);
        delete_streams(s);
    })
    .only(MANY)
    .grows(&[Messages], "it reads the open blocks"),
    row("a clean start, for each stream", |s| {
        start(s);
        s.operations = streams(s);
    })
    .after(|s| {
        fill_streams(s, |s, name| {
            let message = Message::new(format!("{name}.data"), "x".repeat(1000));
            s.load(std::iter::repeat_n(message, s.size(Messages, 12, 60)));
        });
        s.bed.stop(0);
    })
    .only(MANY),
];
