//! A recurring operation visits the blocks that it changes or returns, however many there are.

use std::path::Path;
use std::sync::Arc;

use crate::Timestamp;
use crate::disk::fault::FaultDisk;
use crate::stream::work::{self, BLOCK_VISITS};
use crate::stream::{
    Append, Cache, Dropped, Expiry, FileOptions, FileStore, Filter, Items, OpenPart, ReplicaStore,
    StreamStore,
};

/// The messages of the smaller store, ten to a block.
const N: u64 = 1500;
/// The list's tree and the runs gain levels between the two sizes. A walk over all blocks grows tenfold.
const GROWTH_MAX: usize = 3;

/// The name of an operation, and the operation on a store of so many messages.
type Row = (&'static str, fn(&mut FileStore, u64));

const ROWS: &[Row] = &[
    ("count all", |store, n| assert_eq!(store.count(&Filter::All, n / 3 + 1..=n).unwrap(), n - n / 3)),
    ("count a subject", |store, n| assert_eq!(store.count(&Filter::one("rare.a"), 20..=n / 2).unwrap(), 1)),
    ("next of a subject", |store, n| assert_eq!(next(store, "rare.a", 20), n / 2)),
    ("next of a filter", |store, n| assert_eq!(next(store, "rare.*", 20), n / 2)),
    ("next of single messages", |store, n| assert_eq!(next(store, "once.*", 20), n - 9)),
    ("search", |store, n| {
        assert_eq!(store.search(&Filter::one("rare.*"), 20..=n, 1 << 20).unwrap().sequences, [n / 2, n - 1]);
    }),
    ("last of each subject", |store, n| {
        assert_eq!(store.last_per_subject(&Filter::one("early"), n, 9).unwrap().unwrap(), [4]);
    }),
    ("sequence at a time", |store, n| assert_eq!(store.sequence_at(Timestamp(n as i64 - 5)).unwrap(), n - 5)),
    ("expiry", |store, _| assert_eq!(store.expired(Timestamp(0), Some(Timestamp(3)), 100), [1, 2, 3])),
    ("state", |store, _| assert!(store.state().messages > 0 && !store.wants_checkpoint())),
    ("space to reclaim", |store, _| _ = store.reclaimable_bytes(false)),
    ("publish and checkpoint", |store, n| {
        append(store, n + 1, "common");
        checkpoint(store);
    }),
    ("replace the oldest value", |store, n| {
        store.remove(1, false).unwrap();
        assert_eq!(store.subject_state(b"rare.a").unwrap().first, n / 2);
    }),
    ("delete and checkpoint", |store, n| {
        store.remove(n / 3, false).unwrap();
        checkpoint(store);
    }),
    ("compaction", |store, n| {
        (n - 199..n - 191).for_each(|sequence| _ = store.remove(sequence, false).unwrap());
        checkpoint(store);
        assert!(store.has_garbage());
        checkpoint(store);
    }),
];

fn open(disk: &FaultDisk) -> FileStore {
    let options = FileOptions { block_bytes: 4096, ..FileOptions::new(1, Arc::new(Cache::new(0))) };
    FileStore::open(Arc::new(disk.clone()), Path::new("/s"), options).unwrap().0
}

fn append(store: &mut FileStore, sequence: u64, subject: &str) {
    let (timestamp, subject, expiry) = (Timestamp(sequence as i64), subject.as_bytes(), Expiry::MaxAge);
    store.append(Append { sequence, timestamp, subject, headers: b"", payload: &[0; 380], expiry }).unwrap();
}

fn checkpoint(store: &mut FileStore) {
    super::checkpoint(store, 1);
}

fn next(store: &FileStore, pattern: &str, from: u64) -> u64 {
    store.next(&Filter::one(pattern), from).unwrap().unwrap().sequence
}

/// The visits of each row.
fn measure(n: u64) -> Vec<usize> {
    let mut store = open(&FaultDisk::new(1));
    store.plan_indexing();
    for sequence in 1..=n {
        let subject = match sequence {
            _ if [1, n / 2, n - 1].contains(&sequence) => "rare.a",
            2..=5 => "early",
            9 => "once.a",
            _ if sequence == n - 9 => "once.b",
            _ => "common",
        };
        append(&mut store, sequence, subject);
    }
    while store.wants_checkpoint() {
        checkpoint(&mut store);
    }
    // The subject's last sequence has to be searched for.
    store.remove(5, false).unwrap();
    checkpoint(&mut store);
    Vec::from_iter(ROWS.iter().map(|(_, operation)| {
        BLOCK_VISITS.take();
        operation(&mut store, n);
        BLOCK_VISITS.take()
    }))
}

#[test]
fn ten_times_the_blocks_cost_few_more_visits() {
    let rows = ROWS.iter().map(|(name, _)| name).zip(measure(N).into_iter().zip(measure(10 * N)));
    let rows = Vec::from_iter(rows);
    println!("{rows:?}");
    let growing = Vec::from_iter(rows.iter().filter(|(_, (small, large))| *large > GROWTH_MAX * small));
    assert!(growing.is_empty(), "{growing:?}");
}

#[test]
fn a_base_reads_nothing_for_the_deletions_in_blocks_with_gaps() {
    let disk = FaultDisk::new(1);
    let mut store = open(&disk);
    (1..=300).for_each(|step| append(&mut store, step + step / 4, "common"));
    (1..300).step_by(7).for_each(|sequence| _ = store.remove(sequence, false).unwrap());
    checkpoint(&mut store);
    let expected = store.deleted(0, usize::MAX);
    // The second store has its deletions from the first one's base.
    for _ in 0..2 {
        store.checkpoints.needs_base = true;
        let before = disk.bytes_read();
        checkpoint(&mut store);
        assert_eq!(disk.bytes_read(), before);
        store = open(&disk);
        assert_eq!(store.deleted(0, usize::MAX), expected);
    }
}

#[test]
fn replacing_the_items_writes_only_those_that_differ() {
    const LARGE: usize = 100_000;
    let items = |list: &[(&str, usize)]| {
        Items::from_iter(list.iter().map(|(name, length)| (Box::from(*name), vec![7; *length].into())))
    };
    let disk = FaultDisk::new(1);
    let mut store = open(&disk);
    store.replace_items(items(&[("same", LARGE), ("changed", 1), ("removed", 1), ("returns", 1)]));
    checkpoint(&mut store);
    let before = store.checkpoints.journal;
    let replacement = items(&[("same", LARGE), ("changed", 2), ("new", 1), ("overwritten", 1)]);
    store.replace_items(replacement.clone());
    assert_eq!(store.checkpoints.items["same"].as_ptr(), replacement["same"].as_ptr(), "a second copy");
    assert!(store.wants_checkpoint());
    let changes = items(&[("overwritten", 3), ("returns", 1)]).into_iter();
    let job = store.begin_checkpoint(2, changes.map(|(name, value)| (name, Some(value))).collect()).unwrap();
    store.finish_checkpoint(job()).unwrap();
    let after = store.checkpoints.journal;
    assert!(after.base == before.base && after.len - before.len < 1000, "{before:?} to {after:?}");
    assert!(!store.wants_checkpoint());
    let expected = [("same", LARGE), ("changed", 2), ("new", 1), ("overwritten", 3), ("returns", 1)];
    assert!(open(&disk).checkpoints.items == items(&expected));
}

#[test]
fn a_start_reads_the_index_of_the_first_block_once() {
    let disk = FaultDisk::new(1);
    let mut store = open(&disk);
    (1..=25).for_each(|sequence| append(&mut store, sequence, "common"));
    store.remove(1, false).unwrap();
    checkpoint(&mut store);
    let store = open(&disk);
    work::take();
    assert_eq!((store.state().first_sequence, store.first_timestamp()), (2, Some(Timestamp(2))));
    assert_eq!(work::take(), [0, 0]);
}

#[test]
fn removing_the_oldest_messages_reads_none_of_them() {
    let disk = FaultDisk::new(1);
    let mut store = open(&disk);
    (1..=200).for_each(|sequence| append(&mut store, sequence, "common"));
    checkpoint(&mut store);
    let before = disk.bytes_read();
    for sequence in 1..=100 {
        assert_eq!(store.state().first_sequence, sequence);
        store.remove(sequence, false).unwrap();
    }
    // That leaves the indexes of their blocks.
    let read = disk.bytes_read() - before;
    assert!(read < 100 * 380 / 10, "{read} bytes");
    assert_eq!(store.first_timestamp(), Some(Timestamp(101)));
}

#[test]
fn compaction_keeps_up_with_steady_deletions() {
    let (mut store, mut random) = (open(&FaultDisk::new(1)), 1_u64);
    let mut live = Vec::from_iter(1..=1000);
    live.iter().for_each(|sequence| append(&mut store, *sequence, "common"));
    for sequence in 1001..=7000 {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let replaced = std::mem::replace(&mut live[(random >> 33) as usize % 1000], sequence);
        append(&mut store, sequence, "common");
        store.remove(replaced, false).unwrap();
        if sequence % 100 == 0 {
            checkpoint(&mut store);
            let stored: u64 = store.blocks.list.iter().map(|block| u64::from(block.meta.len)).sum();
            assert!(stored <= 2 * store.bytes, "{stored} bytes for {} at {sequence}", store.bytes);
        }
    }
    super::check(&store);
}

#[test]
fn only_the_job_reads_the_indexes_for_a_compaction_and_it_survives_a_damaged_one() {
    let disk = FaultDisk::new(1);
    let mut store = open(&disk);
    (1..=100).for_each(|sequence| append(&mut store, sequence, "common"));
    checkpoint(&mut store);
    (1..=50).filter(|at| at % 10 > 0).for_each(|sequence| _ = store.remove(sequence, false).unwrap());
    disk.flip_bit(Path::new("/s/2.idx"), 100);
    let before = disk.bytes_read();
    let job = store.begin_checkpoint(2, Vec::new()).unwrap();
    assert_eq!(disk.bytes_read(), before);
    store.finish_checkpoint(job()).unwrap();
    assert_eq!(Vec::from_iter(store.take_damage().into_iter().map(|damage| damage.file)), ["2.idx"]);
    checkpoint(&mut store);
    assert_eq!((store.blocks.list.len(), store.state().messages), (6, 55));
    super::check(&store);
}

/// An indexed store in which 100 devices have reported in turn.
fn readings(disk: &FaultDisk, rounds: u64) -> FileStore {
    let mut store = open(disk);
    store.plan_indexing();
    for sequence in 1..=100 * rounds {
        let (timestamp, subject, expiry) = (Timestamp(1), format!("d.{}", sequence % 100), Expiry::MaxAge);
        let subject = subject.as_bytes();
        store.append(Append { sequence, timestamp, subject, headers: b"", payload: b"", expiry }).unwrap();
    }
    while store.wants_checkpoint() {
        checkpoint(&mut store);
    }
    store
}

fn purge_subject(store: &mut FileStore, subject: &str) {
    for sequence in store.search(&Filter::one(subject), 0..=u64::MAX, 1 << 20).unwrap().sequences {
        assert_eq!(store.remove(sequence, false).unwrap().unwrap().subject, subject);
    }
}

#[test]
fn a_purge_of_a_subject_reads_no_message() {
    let disk = FaultDisk::new(1);
    let mut store = readings(&disk, 50);
    let blocks = disk.files().into_iter().filter(|path| path.extension().is_some_and(|own| own == "blk"));
    blocks.for_each(|path| _ = disk.vanish(&path));
    purge_subject(&mut store, "d.7");
    assert_eq!((store.messages, store.take_damage()), (99 * 50, Vec::new()));
}

/// The bytes that a start reads besides the checkpoint.
fn start_reads(disk: &FaultDisk) -> u64 {
    let before = disk.bytes_read();
    let store = open(disk);
    let read = disk.bytes_read() - before;
    super::check(&store);
    read - store.checkpoints.journal.len
}

#[test]
fn a_start_after_the_purge_of_a_subject_does_not_read_the_runs_whole() {
    let disk = FaultDisk::new(1);
    let mut store = readings(&disk, 2000);
    let (unchanged, runs) = (start_reads(&disk), store.checkpoints.runs.bytes());
    for (subject, is_base) in [("d.7", false), ("d.8", true)] {
        purge_subject(&mut store, subject);
        store.checkpoints.needs_base = is_base;
        checkpoint(&mut store);
        let read = start_reads(&disk);
        assert!(read < unchanged + runs / 10, "{read} bytes instead of {unchanged}, with runs of {runs}");
        store = open(&disk);
    }
    // No hint names this subject, so its run is counted again.
    let (hinted, run) = (start_reads(&disk), store.blocks.list[0].member().unwrap().run.bytes);
    store.remove(1, false).unwrap();
    checkpoint(&mut store);
    let extra = start_reads(&disk) - hinted;
    assert!((run / 4..run).contains(&extra), "{extra} bytes more for a run of {run}");
}

#[test]
fn trimming_a_subject_does_not_search_its_removed_messages_again() {
    let mut store = readings(&FaultDisk::new(1), 200);
    let visits = [0..20, 20..160, 160..180].map(|rounds| {
        BLOCK_VISITS.take();
        for round in rounds {
            let first = store.subject_state(b"d.7").unwrap().first;
            assert_eq!(first, 100 * round + 7);
            store.remove(first, false).unwrap();
        }
        BLOCK_VISITS.take()
    });
    assert!(visits[2] <= 2 * visits[0], "{visits:?}");
    // The removal of any other message leaves the bound.
    let first = store.subject_state(b"d.7").unwrap().first;
    store.remove(first + 100, false).unwrap();
    assert_eq!(store.subject_state(b"d.7").unwrap().first, first);
}

#[test]
fn a_purge_counts_the_subjects_of_a_run_in_metered_steps() {
    for subjects in [100, 1000] {
        let mut store = open(&FaultDisk::new(1));
        store.plan_indexing();
        (1..=N).for_each(|sequence| append(&mut store, sequence, &format!("device.{}", sequence % subjects)));
        checkpoint(&mut store);
        while store.is_indexing() {
            checkpoint(&mut store);
        }
        let mut pauses = 0;
        loop {
            store.meter().limit(128);
            let before = work::total();
            let dropped = store.drop_blocks(N / 2).unwrap();
            assert!(work::total() - before < 256, "the step has 128 entries");
            match dropped {
                Dropped::Pending => {
                    assert!(store.is_step_spent(), "it has paused early, or without charging the meter");
                    pauses += 1;
                }
                Dropped::UpTo(_) => {}
                Dropped::NotBefore(_) => break,
            }
        }
        assert!(pauses > 0 && store.state().first_sequence > N / 4, "{pauses} pauses; {:?}", store.state());
    }
}

#[test]
fn merging_a_series_of_short_blocks_copies_each_message_a_few_times() {
    let options = FileOptions { block_bytes: 256 << 10, ..FileOptions::new(1, Arc::new(Cache::new(0))) };
    let mut store = FileStore::open(Arc::new(FaultDisk::new(1)), Path::new("/s"), options).unwrap().0;
    let mut written = std::collections::BTreeMap::new();
    for sequence in 1..=600 {
        append(&mut store, sequence, "common");
        if sequence % 5 == 0 {
            store.release_open_part(OpenPart::Index).unwrap();
            checkpoint(&mut store);
            written
                .extend(store.blocks.list.iter().map(|block| (block.meta.number, u64::from(block.meta.len))));
        }
    }
    let written: u64 = written.values().sum();
    assert!(written < 7 * store.bytes, "{written} bytes for {}", store.bytes);
    assert!(store.blocks.list.len() < 12, "{} blocks", store.blocks.list.len());
    super::check(&store);
}
