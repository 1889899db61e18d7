//! Prints the CPU time of filtered operations:
//! `cargo test -p store --release --bench filter_speed -- --ignored --nocapture --test-threads 1`.
//!
//! The stream holds `MESSAGES` events on `E.<id>.<type>` with `IDS` ids, both read from the environment. One
//! event in 10,000 has the type `rare`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "helpers of tests")]

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Instant;

use store::Timestamp;
use store::disk::os::OsDisk;
use store::stream::{Append, Cache, Expiry, FileOptions, FileStore, Filter, MemoryStore, StreamStore};

const TYPES: [&str; 4] = ["created", "updated", "paid", "shipped"];
/// The allowance of one step of a stream.
const STEP: usize = 8192;

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// CPU time of this thread in nanoseconds. The kernel updates it when the thread yields.
fn cpu_time() -> u64 {
    std::thread::yield_now();
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    statistics.split_whitespace().next().and_then(|nanos| nanos.parse().ok()).unwrap()
}

fn measure<T: Debug>(name: &str, operation: impl FnOnce() -> T) {
    #[allow(clippy::disallowed_methods, reason = "a measurement needs a clock")]
    let (started, before) = (Instant::now(), cpu_time());
    let result = operation();
    let millis = (cpu_time() - before).min(started.elapsed().as_nanos() as u64) as f64 / 1e6;
    println!("{name:40} {millis:10.2} ms  {result:?}");
}

fn mix(number: u64) -> u64 {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 20
}

fn fill(store: &mut dyn StreamStore, messages: u64, ids: u64) -> u64 {
    let payload = vec![b'x'; setting("PAYLOAD", 128) as usize];
    for sequence in 1..=messages {
        let random = mix(sequence);
        let kind = if sequence % 10_000 == 5000 { "rare" } else { TYPES[random as usize % TYPES.len()] };
        let subject = format!("E.{}.{kind}", (random >> 2) % ids);
        let (subject, timestamp, expiry) = (subject.as_bytes(), Timestamp(1), Expiry::MaxAge);
        store
            .append(Append { sequence, timestamp, subject, headers: b"", payload: &payload, expiry })
            .unwrap();
        if sequence % 500_000 == 0 {
            let job = store.begin_checkpoint(sequence, Vec::new()).unwrap();
            store.finish_checkpoint(job()).unwrap();
        }
    }
    store.state().subjects
}

/// Reads up to `max` matching messages, as a consumer does.
fn read(store: &dyn StreamStore, filter: &Filter, max: usize) -> usize {
    let next = |from| store.next(filter, from).unwrap().map(|message| message.sequence);
    std::iter::successors(next(0), |sequence| next(sequence + 1)).take(max).count()
}

fn purge(store: &mut dyn StreamStore, filter: &Filter) -> usize {
    let (mut purged, mut next) = (0, Some(0));
    while let Some(from) = next {
        let found = store.search(filter, from..=u64::MAX, STEP).unwrap();
        purged +=
            found.sequences.iter().filter_map(|sequence| store.remove(*sequence, false).unwrap()).count();
        next = found.next;
    }
    purged
}

fn run(store: &mut dyn StreamStore) {
    let (messages, ids) = (setting("MESSAGES", 2_000_000), setting("IDS", 100_000));
    measure("append", || fill(store, messages, ids));
    let id = |sequence| (mix(sequence) >> 2) % ids;
    let entity = format!("E.{}.*", id(1));
    for pattern in ["E.*.rare", &entity, &entity.replacen('E', "*", 1), "*.*.none", "E.*.paid", "E.>"] {
        let filter = Filter::one(pattern);
        measure(&format!("{pattern} count"), || store.count(&filter, 0..=messages).unwrap());
        measure(&format!("{pattern} count half"), || store.count(&filter, messages / 2..=messages).unwrap());
        measure(&format!("{pattern} count newest 10"), || {
            store.count(&filter, messages - 9..=messages).unwrap()
        });
        measure(&format!("{pattern} read 200"), || read(store, &filter, 200));
        measure(&format!("{pattern} last"), || store.last(&filter, messages).unwrap());
        measure(&format!("{pattern} last per subject"), || {
            store.last_per_subject(&filter, messages, 1024).unwrap().map(|found| found.len())
        });
    }
    measure("E.<id>.* purge 20 ids", || {
        (1..=20).map(|sequence| purge(store, &Filter::one(format!("E.{}.*", id(sequence))))).sum::<usize>()
    });
    measure("E.*.rare purge", || purge(store, &Filter::one("E.*.rare")));
}

#[test]
#[ignore = "a measurement"]
fn file_store() {
    let dir = tempfile::tempdir().unwrap();
    let options = FileOptions::new(1, Arc::new(Cache::new(256 << 20)));
    run(&mut FileStore::open(Arc::new(OsDisk::new()), dir.path(), options).unwrap().0);
}

#[test]
#[ignore = "a measurement"]
fn memory_store() {
    run(&mut MemoryStore::new());
}
