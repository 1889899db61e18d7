//! An operation on a file store reads what it returns, not what is stored.
//!
//! Each row runs on a store of N and of 10 N messages, with the same result, and counts the bytes that it reads.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::path::Path;
use std::sync::Arc;

use store::Timestamp;
use store::disk::fault::FaultDisk;
use store::stream::{Append, Cache, Dropped, Expiry, FileOptions, FileStore, Filter, StreamStore};

const N: u64 = 60_000;
const DEVICES: u64 = 1000;
/// The messages of `rare.0` and of `rare.1`, which are spread over the whole store.
const RARE: u64 = 20;

/// The name of an operation, and the operation on a store of so many messages.
type Row = (&'static str, fn(&mut FileStore, u64));

const ROWS: &[Row] = &[
    ("load", |store, n| (1..10).for_each(|part| assert!(store.load(n * part / 11).unwrap().is_some()))),
    ("subject of a sequence", |store, n| assert!(store.subject_of(n / 3).unwrap().is_some())),
    ("sequence at a time", |store, n| assert_eq!(store.sequence_at(Timestamp(n as i64 / 3)).unwrap(), n / 3)),
    ("count a subject", |store, n| {
        assert_eq!(store.count(&Filter::one("rare.0"), 1..=n / 2).unwrap(), RARE / 2)
    }),
    ("count a prefix", |store, n| assert_eq!(store.count(&Filter::one("rare.*"), 1..=n / 2).unwrap(), RARE)),
    ("count all", |store, n| assert_eq!(store.count(&Filter::All, 1..=n / 2).unwrap(), n / 2)),
    ("last before a sequence", |store, n| {
        assert!(store.last(&Filter::one("rare.0"), n / 3).unwrap().is_some())
    }),
    ("read a subject", |store, _| assert_eq!(read(store, "rare.0"), RARE)),
    ("read a prefix", |store, _| assert_eq!(read(store, "rare.*"), 2 * RARE)),
    ("replace the oldest values", |store, _| {
        for _ in 0..RARE / 2 {
            assert!(store.remove(store.subject_state(b"rare.0").unwrap().first, false).unwrap().is_some());
        }
    }),
    ("purge all", |store, n| assert_eq!(store.drop_blocks(n).unwrap(), Dropped::UpTo(n))),
    ("purge a subject, and save that", |store, n| {
        let found = store.search(&Filter::one("rare.0"), 0..=n, 1 << 20).unwrap().sequences;
        assert_eq!(found.iter().filter_map(|at| store.remove(*at, false).unwrap()).count() as u64, RARE);
        checkpoint(store);
    }),
];

/// These read only the paths through a few B-trees, which gain a level between the two sizes. Their cost may triple.
const LOGARITHMIC: [&str; 2] = ["count a subject", "count a prefix"];

fn read(store: &FileStore, pattern: &str) -> u64 {
    let next = |from| store.next(&Filter::one(pattern), from).unwrap().map(|message| message.sequence + 1);
    std::iter::successors(next(0), |from| next(*from)).count() as u64
}

fn open(disk: &FaultDisk) -> FileStore {
    let options =
        FileOptions { block_bytes: 128 << 10, ..FileOptions::new(1, Arc::new(Cache::new(256 << 10))) };
    FileStore::open(Arc::new(disk.clone()), Path::new("/s"), options).unwrap().0
}

fn checkpoint(store: &mut FileStore) {
    let job = store.begin_checkpoint(1, Vec::new()).unwrap();
    store.finish_checkpoint(job()).unwrap();
}

/// The bytes that each row reads, and those of a start.
fn measure(messages: u64, has_runs: bool) -> Vec<(&'static str, u64)> {
    let disk = FaultDisk::new(1);
    let mut store = open(&disk);
    for sequence in 1..=messages {
        let subject = match sequence % (messages / RARE) {
            place @ (1 | 2) => format!("rare.{}", place - 1),
            _ => format!("device.{:016x}", (sequence % DEVICES).wrapping_mul(0x9e37_79b9_7f4a_7c15)),
        };
        let (timestamp, subject, expiry) = (Timestamp(sequence as i64), subject.as_bytes(), Expiry::MaxAge);
        store.append(Append { sequence, timestamp, subject, headers: b"", payload: b"", expiry }).unwrap();
    }
    if has_runs {
        store.plan_indexing();
    }
    while store.wants_checkpoint() {
        checkpoint(&mut store);
        let runs =
            disk.files().iter().filter(|file| file.extension().is_some_and(|end| end == "run")).count();
        assert!(runs <= 32, "{runs} runs wait for their merges");
    }
    let mut start = 0;
    let mut costs = Vec::from_iter(ROWS.iter().map(|(name, operation)| {
        let disk = disk.fork(2);
        let (before, mut store, opened) = (disk.bytes_read(), open(&disk), disk.bytes_read());
        operation(&mut store, messages);
        start = opened - before;
        (*name, disk.bytes_read() - opened)
    }));
    costs.push(("start", start));
    costs
}

/// The rows whose cost grows too much, with both costs.
fn growing(has_runs: bool) -> Vec<(&'static str, u64, u64)> {
    let costs = measure(N, has_runs).into_iter().zip(measure(10 * N, has_runs));
    costs
        .map(|((name, small), (_, large))| (name, small, large))
        .filter(|(name, small, large)| *large > small * if LOGARITHMIC.contains(name) { 3 } else { 2 })
        .collect()
}

#[test]
fn ten_times_the_messages_cost_at_most_twice_the_reads() {
    assert_eq!(growing(true), []);
}

#[test]
fn that_takes_the_subject_index() {
    let names = Vec::from_iter(growing(false).into_iter().map(|(name, ..)| name));
    assert!(
        ["count a subject", "read a prefix", "replace the oldest values", "start"]
            .iter()
            .all(|own| names.contains(own)),
        "{names:?}"
    );
}
