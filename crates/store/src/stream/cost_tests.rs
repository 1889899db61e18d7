//! Filtered queries cost what they match. These tests count subjects examined and block indexes read.

use std::path::Path;
use std::sync::Arc;

use super::{Append, Cache, Expiry, FileOptions, FileStore, Filter, MemoryStore, StreamStore, work};
use crate::Timestamp;
use crate::disk::fault::FaultDisk;

const MESSAGES: u64 = 60_000;
const MATCHES: [u64; 10] = [700, 701, 9000, 20_000, 20_500, 31_000, 40_000, 40_001, 52_000, 59_000];
/// A scan examines [`MESSAGES`] subjects. Signatures cost one for each leaf of about 90.
const SUBJECTS_MAX: usize = MESSAGES as usize / 10;

/// The subject of most messages, the subject of [`MATCHES`], and the patterns for the latter. `#` stands for
/// a token that differs in each message.
const SHAPES: [(&str, &str, &[&str]); 9] = [
    ("E.#.paid", "E.#.rare", &["E.*.rare"]),
    ("E.#.paid", "E.one.#", &["E.one.*"]),
    ("#.order.paid", "#.order.rare", &["*.order.rare"]),
    ("#.order.#", "#.refund.#", &["*.refund.>"]),
    ("E.#.#", "E.#.one", &["E.*.one"]),
    ("E.#.eu.#.paid", "E.#.us.#.rare", &["E.*.us.*.rare"]),
    ("E.#.paid", "E.#.paid.late", &["E.*.*.>"]),
    ("E.#.paid", "E.#.rare", &["E.*.rare", "*.*.none", "F.>", "E.one.paid"]),
    ("E.#.paid", "E.#.i", &["E.*.a", "E.*.b", "E.*.c", "E.*.d", "E.*.e", "E.*.f", "E.*.g", "E.*.h", "E.*.i"]),
];

fn append(store: &mut dyn StreamStore, sequence: u64, template: &str) {
    let subject = template.replace('#', &format!("{:016x}", sequence.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    let (subject, timestamp, expiry) = (subject.as_bytes(), Timestamp(1), Expiry::MaxAge);
    store.append(Append { sequence, timestamp, subject, headers: b"", payload: b"", expiry }).unwrap();
}

/// A memory store, and a file store that has about 60 blocks and no cache.
fn stores(common: &str, rare: &str) -> [Box<dyn StreamStore>; 2] {
    stores_with_cache(common, rare, 0)
}

fn stores_with_cache(common: &str, rare: &str, bytes: usize) -> [Box<dyn StreamStore>; 2] {
    let options = FileOptions { block_bytes: 64 << 10, ..FileOptions::new(1, Arc::new(Cache::new(bytes))) };
    let (file, _) = FileStore::open(Arc::new(FaultDisk::new(1)), Path::new("/s"), options).unwrap();
    [Box::new(MemoryStore::new()) as Box<dyn StreamStore>, Box::new(file)].map(|mut store| {
        for sequence in 1..=MESSAGES {
            append(&mut *store, sequence, if MATCHES.contains(&sequence) { rare } else { common });
        }
        let job = store.begin_checkpoint(1, Vec::new()).unwrap();
        store.finish_checkpoint(job()).unwrap();
        store
    })
}

#[track_caller]
fn within<T>(filter: &Filter, [subjects_max, indexes_max]: [usize; 2], query: impl FnOnce() -> T) -> T {
    work::take();
    let result = query();
    let [subjects, indexes] = work::take();
    assert!(subjects <= subjects_max, "{subjects} subjects examined for {filter:?}");
    assert!(indexes <= indexes_max, "{indexes} block indexes read for {filter:?}");
    result
}

fn read(store: &dyn StreamStore, filter: &Filter) -> Vec<u64> {
    let next = |from| store.next(filter, from).unwrap().map(|message| message.sequence);
    std::iter::successors(next(0), |sequence| next(sequence + 1)).collect()
}

fn search(store: &dyn StreamStore, filter: &Filter, max: usize) -> Vec<u64> {
    let (mut found, mut next) = (Vec::new(), Some(0));
    while let Some(from) = next {
        let step = store.search(filter, from..=u64::MAX, max).unwrap();
        found.extend(step.sequences);
        next = step.next;
    }
    found
}

#[test]
fn a_sparse_filter_costs_little_wherever_its_wildcards_are() {
    for (common, rare, patterns) in SHAPES {
        let filter = &Filter::Any(patterns.iter().collect());
        let (no_blocks, few_blocks) = ([SUBJECTS_MAX, 0], [SUBJECTS_MAX, MATCHES.len() + 3]);
        for store in stores(common, rare) {
            assert_eq!(within(filter, few_blocks, || read(&*store, filter)), MATCHES);
            assert_eq!(within(filter, few_blocks, || search(&*store, filter, 8192)), MATCHES);
            assert_eq!(within(filter, few_blocks, || store.last(filter, 30_000)).unwrap(), Some(20_500));
            assert_eq!(within(filter, no_blocks, || store.count(filter, 0..=u64::MAX)).unwrap(), 10);
            assert_eq!(within(filter, no_blocks, || store.count(filter, 9000..=40_000)).unwrap(), 5);
            let last = within(filter, no_blocks, || store.last_per_subject(filter, MESSAGES, 100));
            assert_eq!(last.unwrap().unwrap(), MATCHES);
            let last = within(filter, no_blocks, || {
                store.last_per_subject_from(filter, MESSAGES, b"", &mut |_| true)
            });
            assert_eq!(last.unwrap().len(), MATCHES.len());
            let mut listed = 0;
            within(filter, no_blocks, || {
                store.for_each_subject(filter, &mut |_, messages| {
                    listed += messages;
                    true
                });
            });
            assert_eq!(listed, 10);
        }
    }
}

#[test]
fn a_subject_with_many_messages_is_looked_up_in_each_block() {
    let filter = &Filter::one("E.*.rare");
    for store in stores("E.#.paid", "E.one.rare") {
        let limits = [SUBJECTS_MAX, 70];
        assert_eq!(within(filter, limits, || search(&*store, filter, 8192)), MATCHES);
        assert_eq!(within(filter, limits, || read(&*store, filter)), MATCHES);
        assert_eq!(within(filter, limits, || store.count(filter, 9000..=40_000)).unwrap(), 5);
    }
}

#[test]
fn a_search_uses_a_plan_that_costs_more_than_one_step() {
    let filter = &Filter::one("E.*.rare");
    for store in stores("E.#.paid", "E.#.rare") {
        assert_eq!(
            within(filter, [SUBJECTS_MAX, MATCHES.len() + 3], || search(&*store, filter, 50)),
            MATCHES
        );
    }
}

#[test]
fn following_the_end_of_a_stream_costs_only_the_new_messages() {
    for mut store in stores("E.#.paid", "E.#.rare") {
        for (pattern, matches) in [("E.*.rare", 0), ("E.*.paid", 10), ("E.>", 10)] {
            let (filter, from) = (&Filter::one(pattern), store.state().last_sequence + 1);
            (from..from + 10).for_each(|sequence| append(&mut *store, sequence, "E.#.paid"));
            assert_eq!(within(filter, [50, 0], || store.count(filter, from..=u64::MAX)).unwrap(), matches);
            assert_eq!(within(filter, [50, 0], || store.next(filter, from)).unwrap().is_some(), matches > 0);
        }
        let all = &Filter::one("E.>");
        assert_eq!(within(all, [0, 0], || store.count(all, 0..=u64::MAX)).unwrap(), MESSAGES + 30);
    }
}

#[test]
fn a_cached_plan_follows_removals_appends_and_rewinds() {
    let filter = &Filter::one("E.*.rare");
    for mut store in stores("E.#.paid", "E.#.rare") {
        assert_eq!(read(&*store, filter), MATCHES);
        // The next subject reuses the id of the removed one.
        store.remove(MATCHES[0], false).unwrap();
        for sequence in MESSAGES + 1..MESSAGES + 500 {
            append(&mut *store, sequence, "E.#.paid");
        }
        append(&mut *store, MESSAGES + 500, "E.#.rare");
        assert_eq!(read(&*store, filter), [&MATCHES[1..], &[MESSAGES + 500]].concat());

        store.purge(MESSAGES + 500, &mut |_| {}).unwrap();
        store.set_last(0, None).unwrap();
        (1..5000).for_each(|sequence| append(&mut *store, sequence, "E.#.paid"));
        append(&mut *store, 5000, "E.#.rare");
        assert_eq!(read(&*store, filter), [5000]);
    }
}

#[test]
fn reading_and_purging_a_few_subjects_needs_a_cache_for_the_layouts_only() {
    // Their blocks take 32 KiB each as open files, and more than that for the subjects.
    let [_, mut store] = stores_with_cache("E.#.#.#.paid", "E.one.#", 500 << 10);
    let filter = &Filter::one("E.one.*");
    (0..2).for_each(|_| assert_eq!(read(&*store, filter), MATCHES));
    assert_eq!(within(filter, [SUBJECTS_MAX, 0], || read(&*store, filter)), MATCHES);
    within(filter, [SUBJECTS_MAX, 0], || {
        for sequence in search(&*store, filter, 8192) {
            let subject = store.load(sequence).unwrap().unwrap().subject;
            assert_eq!(store.remove(sequence, false).unwrap().unwrap().subject, subject);
        }
    });
    assert_eq!((read(&*store, filter), store.state().subjects), (vec![], MESSAGES - 10));
}
