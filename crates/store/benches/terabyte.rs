//! Estimates the memory, files and start time of a terabyte, from a store with as many blocks, which are small.
//!
//! ```sh
//! export STORE=/tmp/terabyte
//! cargo test -p store --release --bench terabyte -- --ignored --nocapture fill
//! cargo test -p store --release --bench terabyte -- --ignored --nocapture start
//! ```
//!
//! `start` needs a process of its own, and cold files. `BLOCKS` changes the size of `fill`. The estimate covers the costs
//! per block, file and subject. It leaves out those per message, such as the depth of a run and the bitmaps of deletions.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "helpers of tests")]

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use store::Timestamp;
use store::disk::os::OsDisk;
use store::stream::{Append, BLOCK_BYTES_MIN, Cache, Expiry, FileOptions, FileStore, Filter, StreamStore};

const BLOCKS: u64 = 120_000;
const DEVICES: u64 = 100_000;
const SITES: u64 = 100;
/// The readings have no payload, so that the large runs list every device, as all runs of a terabyte do.
const READINGS_PER_BLOCK: u64 = 64;
/// A device reports this often in a row. With fewer readings per subject and run, merges fall behind such small blocks.
const BURST: u64 = 3;
/// As many blocks as one checkpoint adds to the subject index.
const BLOCKS_PER_CHECKPOINT: u64 = 48;
/// That of a server with 1 GiB.
const CACHE_BYTES: usize = 32 << 20;

fn path(name: &str) -> PathBuf {
    PathBuf::from(std::env::var_os("STORE").unwrap_or_else(|| panic!("STORE must name a directory")))
        .join(name)
}

fn open(confirmed: u64) -> FileStore {
    let defaults = FileOptions::new(1, Arc::new(Cache::new(CACHE_BYTES)));
    let options = FileOptions { block_bytes: BLOCK_BYTES_MIN, confirmed, ..defaults };
    let (mut store, recovered) = FileStore::open(Arc::new(OsDisk::new()), &path("stream"), options).unwrap();
    assert_eq!(recovered.damage, []);
    store.plan_indexing();
    store
}

fn device(sequence: u64) -> u64 {
    (sequence - 1) / BURST % DEVICES
}

fn subject(device: u64) -> String {
    let id = u128::from(device + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    format!("R.site{:02}.{id:032x}", device % SITES)
}

fn append(store: &mut FileStore, sequence: u64) {
    let (subject, timestamp) = (subject(device(sequence)), Timestamp(sequence.cast_signed()));
    let (subject, expiry) = (subject.as_bytes(), Expiry::MaxAge);
    store.append(Append { sequence, timestamp, subject, headers: b"", payload: b"", expiry }).unwrap();
}

fn checkpoint(store: &mut FileStore) {
    let job = store.begin_checkpoint(store.state().last_sequence, Vec::new()).unwrap();
    store.finish_checkpoint(job()).unwrap();
}

/// The number of files whose names end like this.
fn files(ending: &str) -> u64 {
    let names = fs::read_dir(path("stream")).unwrap().map(|entry| entry.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().ends_with(ending)).count() as u64
}

/// A number from a file of `/proc/thread-self`.
fn counter(file: &str, key: &str) -> u64 {
    let text = fs::read_to_string(format!("/proc/thread-self/{file}")).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(key)).unwrap();
    line.split_whitespace().next().unwrap().parse().unwrap()
}

fn measure<T>(name: &str, operation: impl FnOnce() -> T) -> T {
    #[allow(clippy::disallowed_methods, reason = "a measurement needs a clock")]
    let (started, before) = (Instant::now(), counter("io", "read_bytes:"));
    let cpu_before = counter("schedstat", "");
    let result = operation();
    // The kernel updates a thread's CPU time when it yields.
    std::thread::yield_now();
    let cpu = (counter("schedstat", "") - cpu_before) as f64 / 1e6;
    let (millis, read) = (started.elapsed().as_secs_f64() * 1e3, counter("io", "read_bytes:") - before);
    println!("{name:32} {millis:10.1} ms {cpu:10.1} ms of CPU {:10} KiB from the disk", read >> 10);
    result
}

#[test]
#[ignore = "a measurement"]
fn fill() {
    let blocks = std::env::var("BLOCKS").map_or(BLOCKS, |value| value.parse().unwrap());
    let mut store = open(0);
    assert_eq!(store.state().last_sequence, 0, "STORE is not empty");
    checkpoint(&mut store);
    let mut sequence = 0;
    // The size of a record is the store's business, so the number of files tells when to stop.
    while let missing @ 1.. = blocks.saturating_sub(files(".blk")) {
        for _ in 0..missing.div_ceil(2) * READINGS_PER_BLOCK {
            sequence += 1;
            append(&mut store, sequence);
            if sequence.is_multiple_of(BLOCKS_PER_CHECKPOINT * READINGS_PER_BLOCK) {
                checkpoint(&mut store);
            }
        }
        checkpoint(&mut store);
    }
    println!("{sequence} readings; finishing the subject index");
    while store.is_indexing() {
        checkpoint(&mut store);
    }
    fs::write(path("confirmed"), store.newest_checkpoint().to_string()).unwrap();
}

#[test]
#[ignore = "a measurement"]
fn start() {
    // A server knows this after a clean stop.
    let confirmed = fs::read_to_string(path("confirmed")).unwrap().parse().unwrap();
    let before = counter("status", "RssAnon:");
    let mut store = measure("open", || open(confirmed));
    let (held, peak) = (counter("status", "RssAnon:") - before, counter("status", "VmHWM:"));
    println!("memory: {} MiB held, {} MiB peak RSS", held >> 10, peak >> 10);

    let last = store.state().last_sequence;
    assert_eq!((store.state().messages, store.state().subjects), (last, last.div_ceil(BURST).min(DEVICES)));
    let middle = measure("find a time", || store.sequence_at(Timestamp(last.cast_signed() / 2)).unwrap());
    assert_eq!(middle, last / 2);
    for (name, filter, step) in [("device", subject(3), DEVICES), ("site", "R.site03.*".to_owned(), SITES)] {
        let count = measure(&format!("count a {name}'s newer half"), || {
            store.count(&Filter::one(&filter), middle..=last).unwrap()
        });
        assert_eq!(count, (middle..=last).filter(|sequence| device(*sequence) % step == 3).count() as u64);
    }
    append(&mut store, last + 1);
    // The job is dropped, so the store can be measured again.
    drop(measure("begin a checkpoint", || store.begin_checkpoint(last + 1, Vec::new()).unwrap()));
    println!(
        "{} files: {} blocks, {} indexes, {} runs",
        files(""),
        files(".blk"),
        files(".idx"),
        files(".run")
    );
}
