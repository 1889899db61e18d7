//! Queries over many subjects pause after each step, and are exact although the stream changes in between.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::task::Poll;

use super::{Append, Cache, Count, Expiry, FileOptions, FileStore, Filter, MemoryStore, Meter, StreamStore};
use crate::Timestamp;
use crate::disk::fault::FaultDisk;

/// More than two steps of a memory store. The file store has blocks of 64 KiB, and steps of 256 subjects.
const SUBJECTS: [u64; 2] = [80_000, 3000];

struct Stream {
    store: Box<dyn StreamStore>,
    step: u64,
    subjects: u64,
    model: BTreeMap<u64, String>,
    random: u64,
}

impl Stream {
    /// Both kinds of store, with so many messages for each subject.
    fn both(rounds: u64) -> [Self; 2] {
        let options =
            FileOptions { block_bytes: 64 << 10, ..FileOptions::new(1, Arc::new(Cache::new(1 << 20))) };
        let (file, _) = FileStore::open(Arc::new(FaultDisk::new(1)), Path::new("/s"), options).unwrap();
        let stores = [
            ((Box::new(MemoryStore::new()) as Box<dyn StreamStore>, Meter::TURN), SUBJECTS[0]),
            ((Box::new(file), 256), SUBJECTS[1]),
        ];
        stores.map(|((store, step), subjects)| {
            let mut stream = Self { step, store, subjects, model: BTreeMap::new(), random: 1 };
            (0..rounds * subjects).for_each(|number| stream.append(number % subjects));
            stream
        })
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) % limit
    }

    /// The store, with the budget of another step.
    fn next_step(&self) -> &dyn StreamStore {
        self.store.meter().limit(self.step);
        &*self.store
    }

    fn last(&self) -> u64 {
        self.store.state().last_sequence
    }

    fn append(&mut self, number: u64) {
        let subject = format!("orders.{number}.{}", if number % 8 == 7 { "open" } else { "paid" });
        let (sequence, timestamp, expiry) = (self.last() + 1, Timestamp(1), Expiry::MaxAge);
        let message =
            Append { sequence, timestamp, subject: subject.as_bytes(), headers: b"", payload: b"", expiry };
        self.store.append(message).unwrap();
        self.model.insert(sequence, subject);
    }

    /// Counts like a consumer that has received everything up to `after`. Returns the number of pauses.
    fn count_amid_changes(&mut self, filter: &Filter, after: u64, follows_the_end: bool) -> usize {
        let (mut count, mut last) = (Count::after(after), self.last());
        for pauses in 0.. {
            let before = self.store.meter().spent();
            let result = self.next_step().count_on(filter, &mut count, last).unwrap();
            assert!(
                self.store.meter().spent() - before < 2 * self.step + 5000,
                "one block may exceed the step"
            );
            if result.is_ready() {
                let matches =
                    self.model.range(after + 1..=last).filter(|(_, own)| filter.matches(own.as_bytes()));
                assert_eq!(count.messages, matches.count() as u64, "after {after}");
                return pauses;
            }
            for _ in 0..20 {
                let (number, sequence) = (self.below(self.subjects + 100), 1 + self.below(self.last()));
                self.append(number);
                self.store.remove(sequence, false).unwrap();
                let is_match = self.model.remove(&sequence).is_some_and(|own| filter.matches(own.as_bytes()));
                count.messages -= u64::from(is_match && (after + 1..=count.through).contains(&sequence));
            }
            last = if follows_the_end { self.last() } else { last };
        }
        unreachable!()
    }
}

#[test]
fn a_count_over_many_subjects_pauses_and_stays_exact() {
    let filters = [
        Filter::one("orders.*.paid"),
        Filter::Any(["orders.1.paid", "orders.*.open", "*.*.paid"].iter().collect()),
    ];
    for rounds in [1, 3] {
        for mut stream in Stream::both(rounds) {
            for (number, after) in [0, 0, 10, stream.subjects / 8].into_iter().enumerate() {
                let pauses = stream.count_amid_changes(&filters[number / 3], after, number % 2 == 0);
                assert!(pauses > 0, "after {after}");
            }
            assert_eq!(stream.count_amid_changes(&Filter::one("orders.7.*"), 0, true), 0);
        }
    }
}

#[test]
fn a_count_whose_sum_is_dropped_reads_the_messages() {
    let [_, mut stream] = Stream::both(2);
    let (filter, mut count) = (Filter::one("orders.*.paid"), Count::after(0));
    assert!(stream.next_step().count_on(&filter, &mut count, stream.last()).unwrap().is_pending());
    (0..2 * stream.subjects).for_each(|number| stream.append(number));
    while stream.next_step().count_on(&filter, &mut count, stream.last()).unwrap().is_pending() {}
    assert_eq!(count.messages, stream.last() / 8 * 7);
}

#[test]
fn a_listing_in_parts_has_each_subject_once() {
    let [_, stream] = Stream::both(1);
    let several = ["a", "orders.10.>", "orders.15.open", "orders.2.paid", "orders.23.*", "z.>"];
    for filter in
        [Filter::All, Filter::one("orders.>"), Filter::one("*.*.open"), Filter::Any(several.iter().collect())]
    {
        let mut expected =
            Vec::from_iter(stream.model.values().map(String::as_bytes).filter(|own| filter.matches(own)));
        expected.sort_unstable();
        for budget in [2, 3, 100] {
            let (mut found, mut next) = (Vec::new(), Some(Vec::new()));
            while let Some(start) = next {
                next = stream.store.for_each_subject_from(&filter, &start, budget, &mut |subject, _| {
                    found.push(subject.to_vec());
                    true
                });
            }
            assert_eq!(found, expected, "{filter:?} in parts of {budget}");
        }
    }
}

#[test]
fn a_search_through_a_memory_stream_pauses() {
    let [mut stream, _] = Stream::both(1);
    (0..3 * stream.step).for_each(|_| stream.append(7));
    stream.append(0);
    let (filter, mut from, mut pauses) = (Filter::one("orders.*.paid"), stream.subjects + 1, 0);
    let found = loop {
        match stream.next_step().seek(&filter, &mut from, None).unwrap() {
            Poll::Pending => pauses += 1,
            Poll::Ready(found) => break found.unwrap().sequence,
        }
    };
    assert!(found == stream.last() && pauses > 0, "{found} after {pauses} pauses");
}
