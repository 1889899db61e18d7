//! Readers at different places cost what one reader does, although their indexes do not fit into the cache.

use std::path::Path;
use std::sync::Arc;
use std::task::Poll;

use crate::Timestamp;
use crate::disk::fault::FaultDisk;
use crate::stream::work;
use crate::stream::{Append, Cache, Expiry, FileOptions, FileStore, Filter, Lookahead, StreamStore};

const MESSAGES: u64 = 20_000;
/// A block has about 200 messages, which is as many as the lookahead of these tests covers.
const BLOCK_BYTES: u32 = 12 << 10;

fn store(disk: &FaultDisk, messages: u64, cache_bytes: usize) -> FileStore {
    let options =
        FileOptions { block_bytes: BLOCK_BYTES, ..FileOptions::new(1, Arc::new(Cache::new(cache_bytes))) };
    let (mut store, _) = FileStore::open(Arc::new(disk.clone()), Path::new("/s"), options).unwrap();
    store.plan_indexing();
    for sequence in 1..=messages {
        let subject =
            format!("orders.{:016x}.{}.{}", sequence % 4000 * 0x9e37_79b9, sequence % 2, sequence % 20);
        let (subject, timestamp, expiry) = (subject.as_bytes(), Timestamp(1), Expiry::MaxAge);
        store.append(Append { sequence, timestamp, subject, headers: b"", payload: b"", expiry }).unwrap();
        if sequence % 8 == 0 {
            store.blocks.flush().unwrap();
        }
    }
    settle(&mut store);
    store
}

fn settle(store: &mut FileStore) {
    store.plan_indexing();
    while store.wants_checkpoint() {
        super::checkpoint(store, 1);
    }
}

/// The block indexes that are read while so many readers together pass the stream once, with two messages in each turn.
fn indexes_read(store: &mut FileStore, filter: &Filter, readers: u64) -> usize {
    let share = MESSAGES / readers;
    let reader = |number| (1 + number * share, (number + 1) * share, Lookahead::default());
    let (mut readers, mut delivered) = (Vec::from_iter((0..readers).map(reader)), 0);
    work::take();
    while !readers.is_empty() {
        readers.retain_mut(|(from, last, lookahead)| {
            for _ in 0..2 {
                store.meter().limit(128);
                match store.seek(filter, from, Some(lookahead)).unwrap() {
                    Poll::Ready(Some(message)) if message.sequence <= *last => *from = message.sequence + 1,
                    Poll::Pending => continue,
                    Poll::Ready(_) => return false,
                }
                delivered += 1;
            }
            store.end_reads();
            true
        });
        settle(store);
    }
    let [_, indexes] = work::take();
    assert_eq!(delivered, store.count(filter, 0..=u64::MAX).unwrap());
    indexes
}

#[test]
fn readers_at_different_places_read_each_index_about_once() {
    // The cache holds the open files, and a few indexes.
    let mut store = store(&FaultDisk::new(1), MESSAGES, 200 << 10);
    let blocks = store.blocks.list.len();
    for pattern in ["orders.*.1.*", "orders.*.*.7"] {
        for readers in [1, 20] {
            let indexes = indexes_read(&mut store, &Filter::one(pattern), readers);
            assert!(indexes <= 2 * blocks, "{readers} readers of {pattern}: {indexes} indexes of {blocks}");
        }
    }
}

#[test]
fn readers_that_take_turns_read_about_as_much_as_they_use() {
    const TURN: u64 = 10;
    let disk = FaultDisk::new(1);
    let options = FileOptions::new(1, Arc::new(Cache::new(1 << 20)));
    let (mut store, _) = FileStore::open(Arc::new(disk.clone()), Path::new("/s"), options).unwrap();
    for sequence in 1..=MESSAGES + 1000 {
        let (subject, timestamp, expiry) = (&b"orders"[..], Timestamp(1), Expiry::MaxAge);
        let payload = &[sequence as u8; 300];
        store.append(Append { sequence, timestamp, subject, headers: b"", payload, expiry }).unwrap();
    }
    let mut bytes_read = |starts: &mut dyn Iterator<Item = u64>| {
        let before = disk.bytes_read();
        for start in starts {
            for sequence in start..start + TURN {
                assert_eq!(store.load(sequence).unwrap().unwrap().payload[..], [sequence as u8; 300]);
            }
            store.end_reads();
        }
        disk.bytes_read() - before
    };
    // Each reader has a chunk of its own, and the cache holds a few.
    let (readers, turns) = (20, 20);
    let mut in_turn = (0..turns).flat_map(|turn| (0..readers).map(move |own| 1 + own * 900 + turn * TURN));
    let each = bytes_read(&mut in_turn) / (readers * turns * TURN);
    assert!(each < 600, "{each} bytes for each of many readers");
    let each = bytes_read(&mut (1..MESSAGES).step_by(TURN as usize)) / MESSAGES;
    assert!(each < 400, "{each} bytes for a single reader");
}

#[test]
fn a_filter_that_matches_every_subject_reads_no_more_indexes_than_no_filter() {
    let mut store = store(&FaultDisk::new(1), MESSAGES, 200 << 10);
    let uncovered = store.blocks.list.iter().filter(|block| block.member().is_none()).count();
    for filter in [Filter::All, Filter::one("orders.>")] {
        let indexes = indexes_read(&mut store, &filter, 20);
        assert!(indexes <= 4 * uncovered, "{filter:?}: {indexes} indexes");
    }
}

#[test]
fn a_small_stream_gets_runs_only_if_its_indexes_leave_the_cache() {
    for (cache_bytes, has_runs) in [(0, true), (1 << 20, false)] {
        let mut store = store(&FaultDisk::new(1), 500, cache_bytes);
        let indexes = [(); 2].map(|()| {
            work::take();
            for sequence in [1, 50, 100, 150] {
                assert!(store.load(sequence).unwrap().is_some());
                store.end_reads();
            }
            let [_, indexes] = work::take();
            settle(&mut store);
            indexes
        });
        assert_eq!((indexes, store.checkpoints.runs.bytes() > 0), ([4 * usize::from(has_runs), 0], has_runs));
    }
}

#[test]
fn scattered_removals_without_runs_need_only_the_layouts_in_the_cache() {
    let options =
        FileOptions { block_bytes: 256 << 10, ..FileOptions::new(1, Arc::new(Cache::new(500 << 10))) };
    let (mut store, _) = FileStore::open(Arc::new(FaultDisk::new(1)), Path::new("/s"), options).unwrap();
    let name = |sequence: u64| format!("{:016x}", sequence.wrapping_mul(0x9e37_79b9_7f4a_7c15)).repeat(5);
    for sequence in 1..=MESSAGES {
        let (subject, timestamp, expiry) = (name(sequence), Timestamp(1), Expiry::MaxAge);
        let subject = subject.as_bytes();
        store.append(Append { sequence, timestamp, subject, headers: b"", payload: b"", expiry }).unwrap();
    }
    super::checkpoint(&mut store, 1);
    work::take();
    for sequence in (1..=300).map(|step| 1 + step * 7919 % MESSAGES) {
        assert_eq!(store.remove(sequence, false).unwrap().unwrap().subject, name(sequence));
        store.end_reads();
    }
    let ([_, indexes], blocks) = (work::take(), store.blocks.list.len());
    assert!(indexes <= 4 * blocks, "{indexes} indexes of {blocks}");
}
