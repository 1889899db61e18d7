//! A store with runs answers like a plain scan, whatever happens to them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::Poll;

use super::check;
use crate::Timestamp;
use crate::crypt::{Cipher, Keyring, MasterKey, SeededEntropy};
use crate::disk::fault::{EIO, Effect, FaultDisk, Loss, Operation, Rule};
use crate::disk::{Disk, Open};
use crate::stream::{
    Append, Cache, Compression, Dropped, Expiry, FileOptions, FileStore, Filter, Lookahead, ReplicaStore,
    StreamStore,
};

/// The subject of each live sequence.
type Model = BTreeMap<u64, String>;

struct Bench {
    disk: FaultDisk,
    options: FileOptions,
    store: FileStore,
    model: Model,
    /// The model at each checkpoint, by its log index.
    saved: Vec<Model>,
    /// The filter, position and lookahead of readers that continue across all changes.
    readers: Vec<(Filter, u64, Lookahead)>,
    random: u64,
}

fn readers() -> Vec<(Filter, u64, Lookahead)> {
    let filters = ["rare.3.3", "rare.7.*", "*.*.0", "once.*.1", "often.>", "hot.0.0", ">"].map(Filter::one);
    filters.into_iter().chain([Filter::All]).map(|filter| (filter, 0, Lookahead::default())).collect()
}

impl Bench {
    /// The seed also chooses the cache, and makes one store in four compressed and encrypted.
    fn new(seed: u64) -> Self {
        let (disk, cache) = (FaultDisk::new(seed), Arc::new(Cache::new([0, 50_000][seed as usize % 2])));
        let mut options = FileOptions { block_bytes: 4096, is_replayed: true, ..FileOptions::new(1, cache) };
        if seed % 4 == 3 {
            let keyring = Keyring::new(
                Cipher::Aes256Gcm,
                MasterKey::new(b"key"),
                None,
                Arc::new(SeededEntropy::new(seed)),
            );
            (options.keyring, options.compression) = (Some(keyring.into()), Compression::S2);
        }
        let (mut store, _) =
            FileStore::open(Arc::new(disk.clone()), Path::new("/s"), options.clone()).unwrap();
        store.plan_indexing();
        Self {
            disk,
            options,
            store,
            model: Model::new(),
            saved: vec![Model::new()],
            readers: readers(),
            random: seed,
        }
    }

    /// A store of about 50 blocks, with all its runs.
    fn indexed(seed: u64) -> Self {
        let mut bench = Self::new(seed);
        bench.append(4000);
        bench.settle();
        assert!(!bench.runs().is_empty());
        bench
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) % limit
    }

    /// Appends to a subject that fills blocks, to some that are in most blocks, to rare ones and to unique ones.
    fn append(&mut self, count: u64) {
        let has_gaps = self.below(3) == 0;
        for _ in 0..count {
            let sequence = self.store.state().last_sequence + 1 + if has_gaps { self.below(3) } else { 0 };
            let subject = match self.below(4) {
                0 if (sequence / 500).is_multiple_of(2) => "hot.0.0".to_owned(),
                1 => format!("often.{}.0", self.below(10)),
                2 => format!("once.{sequence}.{}", self.below(50)),
                _ => format!("rare.{}.{}", self.below(20), self.below(10)),
            };
            let expiry = [Expiry::Never, Expiry::At(Timestamp(9))]
                .get(sequence as usize % 900)
                .copied()
                .unwrap_or_default();
            let (timestamp, payload) = (Timestamp(sequence.cast_signed()), &sequence.to_le_bytes()[..]);
            self.store
                .append(Append {
                    sequence,
                    timestamp,
                    subject: subject.as_bytes(),
                    headers: b"",
                    payload,
                    expiry,
                })
                .unwrap();
            self.model.insert(sequence, subject);
            if self.below(12) == 0 {
                self.store.blocks.flush().unwrap();
            }
        }
    }

    fn remove(&mut self, sequence: u64, erase: bool) {
        let removed = self.store.remove(sequence, erase).unwrap().map(|own| own.subject);
        assert_eq!(removed, self.model.remove(&sequence).map(Into::into));
    }

    /// Returns the number of messages that it had to visit.
    fn purge(&mut self, up_to: u64) -> usize {
        let mut visited = 0;
        while self.store.state().first_sequence <= up_to {
            match self.store.drop_blocks(up_to).unwrap() {
                Dropped::NotBefore(end) => self.store.purge(end, &mut |_| visited += 1).unwrap(),
                // Damage can take a message between two steps.
                Dropped::Pending if self.below(50) == 0 => {
                    self.remove(self.store.state().first_sequence, false)
                }
                Dropped::Pending | Dropped::UpTo(_) => {}
            }
        }
        self.model.retain(|at, _| *at > up_to);
        visited
    }

    /// Takes a checkpoint, with other changes while its job runs. Returns false if it fails.
    fn checkpoint_around(&mut self, meanwhile: impl FnOnce(&mut Self)) -> bool {
        self.saved.push(self.model.clone());
        let job = self.store.begin_checkpoint(self.saved.len() as u64 - 1, Vec::new()).unwrap();
        meanwhile(self);
        self.store.finish_checkpoint(job()).is_ok()
    }

    fn settle(&mut self) {
        let is_settled = (0..200).any(|_| self.checkpoint_around(|_| {}) && !self.store.wants_checkpoint());
        assert!(is_settled, "the background work does not end");
    }

    /// Settles, and returns whether no work was left for a later checkpoint, which an idle stream does not take.
    fn settle_completely(&mut self) -> bool {
        self.settle();
        self.checkpoint_around(|_| {}) && !self.store.wants_checkpoint()
    }

    fn restart(&mut self, loss: Loss) {
        self.disk.crash(loss);
        let (store, recovered) =
            FileStore::open(Arc::new(self.disk.clone()), Path::new("/s"), self.options.clone()).unwrap();
        assert!(!recovered.damage.iter().any(crate::stream::Damage::is_loss), "{:?}", recovered.damage);
        (self.store, self.model) = (store, self.saved[recovered.applied as usize].clone());
        self.store.plan_indexing();
        self.readers = readers();
    }

    fn runs(&self) -> Vec<PathBuf> {
        self.disk
            .files()
            .into_iter()
            .filter(|path| path.extension().is_some_and(|own| own == "run"))
            .collect()
    }

    fn uncovered(&self) -> usize {
        self.store.blocks.list.iter().filter(|block| block.member().is_none()).count()
    }

    fn runs_contain(&self, text: &str) -> bool {
        self.runs()
            .iter()
            .any(|path| self.disk.read(path).unwrap().windows(text.len()).any(|own| own == text.as_bytes()))
    }

    /// Compares the queries without a filter. A message's timestamp is its sequence.
    fn compare_all(&mut self) {
        let end = self.store.state().last_sequence + 1;
        let (from, length) = (self.below(end), self.below(end));
        let (store, model, time) = (&self.store, &self.model, Timestamp(from.cast_signed()));
        store.blocks.list.check();
        let range = from..=from + length;
        assert_eq!(store.count(&Filter::All, range.clone()).unwrap(), model.range(range).count() as u64);
        assert_eq!(store.sequence_at(time).unwrap(), model.range(from..).next().map_or(end, |(at, _)| *at));
        let aged = model.range(..=from).map(|(at, _)| *at).filter(|at| at % 900 > 0);
        assert_eq!(store.expired(Timestamp(0), Some(time), 100), Vec::from_iter(aged.take(100)));
    }

    /// Lets each reader take a few messages. One that has reached the end begins again.
    fn compare_readers(&mut self) {
        let count = self.below(60);
        for (filter, from, lookahead) in &mut self.readers {
            for _ in 0..count {
                let expected = self.model.range(*from..).find(|(_, own)| filter.matches(own.as_bytes()));
                let found = loop {
                    self.store.meter().limit(128);
                    match self.store.seek(filter, from, Some(lookahead)).unwrap() {
                        Poll::Pending => {}
                        Poll::Ready(found) => break found.map(|message| message.sequence),
                    }
                };
                self.store.meter().limit(u64::MAX);
                assert_eq!(found, expected.map(|(at, _)| *at), "{filter:?}");
                *from = found.map_or(0, |sequence| sequence + 1);
            }
            self.store.end_reads();
        }
    }

    fn compare(&mut self) {
        self.compare_readers();
        self.compare_all();
        let (a, b, end) = (self.below(20), self.below(10), self.store.state().last_sequence + 2);
        for pattern in [
            format!("rare.{a}.{b}"),
            format!("rare.{a}.*"),
            format!("*.*.{b}"),
            format!("often.{b}.0"),
            format!("once.*.{a}"),
            "often.>".into(),
            "hot.0.0".into(),
        ] {
            let (filter, from) = (Filter::one(&pattern), self.below(end));
            let (to, store) = (from + self.below(end), &self.store);
            let all = Vec::from_iter(
                self.model.iter().filter(|(_, own)| filter.matches(own.as_bytes())).map(|(at, _)| *at),
            );
            let inside = Vec::from_iter(all.iter().copied().filter(|at| (from..=to).contains(at)));
            assert_eq!(store.count(&filter, from..=to).unwrap(), inside.len() as u64, "{pattern}");
            assert_eq!(store.search(&filter, from..=to, 1 << 20).unwrap().sequences, inside, "{pattern}");
            assert_eq!(
                store.last(&filter, from).unwrap(),
                all.iter().copied().rfind(|at| *at <= from),
                "{pattern}"
            );
            let next = store.next(&filter, from).unwrap().map(|own| own.payload.to_vec());
            assert_eq!(
                next,
                all.iter().find(|at| **at >= from).map(|at| at.to_le_bytes().to_vec()),
                "{pattern}"
            );
            assert_eq!(store.subject_of(from).unwrap(), self.model.get(&from).cloned().map(Into::into));
        }
    }

    fn change(&mut self) {
        let (any, count) = (self.below(self.store.state().last_sequence + 1), self.below(300));
        match self.below(8) {
            0 => (any..any + count).filter(|at| at % 5 > 0).for_each(|at| self.remove(at, false)),
            1 | 2 => (0..count / 20).for_each(|step| self.remove(any + 97 * step, step == 9)),
            3 => _ = self.purge(self.store.state().first_sequence + count),
            _ => self.append(count),
        }
    }

    fn damage_a_run(&mut self) {
        let runs = self.runs();
        let Some(path) = runs.get(self.below(runs.len() as u64 + 1) as usize) else { return };
        let at = self.below(self.disk.read(path).unwrap().len() as u64 + 1);
        match self.below(4) {
            0 => self.disk.vanish(path),
            1 => self.disk.truncate(path, at),
            _ => self.disk.flip_bit(path, 8 * at),
        };
    }

    /// Damages the index of a block. With `scrub`, that is found at once, while a run may still name the block.
    fn damage_an_index(&mut self, scrub: bool) {
        let at = self.below(self.store.blocks.list.len() as u64 + 1) as usize;
        let Some(meta) = self.store.blocks.list.get(at).map(|block| block.meta) else { return };
        let path = self.store.blocks.shared.index_path(meta.number);
        if self.disk.read(&path).is_some() {
            self.disk.flip_bit(&path, 100);
        }
        if scrub {
            self.store.scrub(&mut { meta.base }, &mut 1, false).unwrap();
        }
    }
}

fn run_seed(seed: u64) {
    let mut bench = Bench::indexed(seed);
    for step in 0..150 {
        match bench.below(24) {
            0..8 => assert!(bench.checkpoint_around(Bench::change)),
            8 => bench.damage_a_run(),
            11 => bench.damage_an_index(step % 2 == 0),
            9 | 10 => {
                let change = 1 + bench.below(40);
                bench.checkpoint_around(|own| own.disk.crash_at(change));
                bench.restart(Loss::Random);
                check(&bench.store);
            }
            _ => bench.change(),
        }
        bench.compare();
    }
    // A block with a damaged index gets no run until a scrub has rewritten that.
    assert!(bench.store.scrub(&mut 0, &mut { usize::MAX }, false).unwrap());
    assert!(bench.settle_completely(), "seed {seed}");
    assert!(bench.uncovered() <= 4 && bench.runs().len() <= 16, "seed {seed}: {:?}", bench.runs());
    bench.restart(Loss::Everything);
    check(&bench.store);
}

#[test]
fn answers_equal_a_scan_under_deletions_compactions_crashes_and_damage() {
    (0..8).for_each(run_seed);
}

#[test]
#[ignore = "long"]
fn long_answers_equal_a_scan_under_deletions_compactions_crashes_and_damage() {
    (8..200).for_each(run_seed);
}

#[test]
fn a_store_gets_runs_only_once_it_is_large_and_they_are_allowed() {
    let mut bench = Bench::new(0);
    bench.append(400);
    bench.settle();
    bench.store =
        FileStore::open(Arc::new(bench.disk.clone()), Path::new("/s"), bench.options.clone()).unwrap().0;
    bench.append(4000);
    bench.settle();
    assert!(bench.runs().is_empty());
    bench.store.plan_indexing();
    assert!(bench.store.is_indexing());
    bench.settle();
    assert!(bench.uncovered() <= 4);
}

#[test]
fn a_run_is_not_used_with_an_older_checkpoint() {
    let mut bench = Bench::new(0);
    bench.append(4000);
    bench.checkpoint_around(|_| {});
    let older = bench.disk.fork(1);
    (1..4000).step_by(9).for_each(|at| bench.remove(at, false));
    bench.settle();
    for path in bench.runs() {
        older.open(&path, Open::Create).unwrap().write_at(&bench.disk.read(&path).unwrap(), 0).unwrap();
    }
    bench.disk = older;
    bench.restart(Loss::Nothing);
    assert_eq!(bench.model.len(), 4000);
    check(&bench.store);
    bench.compare();
}

#[test]
fn a_damaged_index_behind_a_run_is_repaired_by_the_start_after_its_discovery() {
    let (mut bench, path) = (Bench::indexed(0), Path::new("/s/3.idx"));
    let intact = bench.disk.read(path);
    bench.disk.flip_bit(path, 800);
    check(&bench.store);
    bench.settle();
    assert!(bench.uncovered() <= 5);
    bench.restart(Loss::Nothing);
    bench.settle();
    assert_eq!(bench.disk.read(path), intact);
}

#[test]
fn names_are_encrypted_with_the_stream_and_go_with_their_last_erased_message() {
    assert!(!Bench::indexed(3).runs_contain("hot.0.0"));
    let mut bench = Bench::new(0);
    let (timestamp, expiry) = (Timestamp(1), Expiry::MaxAge);
    bench
        .store
        .append(Append { sequence: 1, timestamp, subject: b"secret", headers: b"", payload: b"", expiry })
        .unwrap();
    bench.append(4000);
    bench.settle();
    assert!(bench.runs_contain("secret"));
    bench.store.remove(1, true).unwrap();
    bench.settle();
    assert!(!bench.runs_contain("secret") && bench.uncovered() <= 4);
}

#[test]
fn merges_continue_after_one_has_lost_a_source() {
    for lost in 0..12 {
        let mut bench = Bench::new(0);
        bench.append(4000);
        while bench.runs().len() < 12 {
            assert!(bench.checkpoint_around(|_| {}));
        }
        let path = bench.runs().swap_remove(lost);
        // This checkpoint prepares the merges, and the queries discard the source before its turn.
        assert!(bench.checkpoint_around(|_| {}));
        bench.disk.vanish(&path);
        bench.compare();
        assert!(bench.settle_completely() && bench.uncovered() <= 4, "{path:?}");
    }
}

#[test]
fn a_run_that_cannot_be_written_waits_for_a_later_checkpoint() {
    let mut bench = Bench::new(0);
    bench.disk.inject(Rule::new(Operation::Create, Effect::Fail(EIO)).at(".run"));
    bench.append(4000);
    bench.settle();
    assert!(bench.runs().is_empty());
    bench.disk.clear_rules();
    assert!(bench.settle_completely() && bench.uncovered() <= 4);
}

const FLOOR: u64 = 20_000;

impl Bench {
    fn set_free(&mut self, bytes: u64) {
        self.disk.set_capacity(Some(self.disk.used() + bytes));
        self.options.space.set_floor(FLOOR);
        self.store.blocks.shared.measure_space();
    }
}

#[test]
fn runs_give_way_to_messages_and_return_with_more_room() {
    let mut bench = Bench::indexed(0);
    bench.set_free(FLOOR);
    assert_eq!((bench.store.reclaimable_bytes(false), bench.store.blocks_awaiting_space()), (0, 0));
    bench.set_free(FLOOR - 1);
    let before = bench.store.reclaimable_bytes(false);
    bench.store.request_compaction(false);
    assert!(bench.checkpoint_around(|_| {}));
    assert!((1..=before - FLOOR).contains(&bench.store.checkpoints.runs.bytes()), "it keeps what it can");
    bench.set_free(FLOOR);
    bench.settle();
    assert!(bench.uncovered() > 4 && bench.store.blocks_awaiting_space() == bench.uncovered() as u64 - 1);
    bench.compare();
    bench.set_free(1 << 30);
    assert!(bench.store.is_indexing() && bench.store.blocks_awaiting_space() == 0);
    bench.settle();
    assert!(bench.uncovered() <= 4);
}

#[test]
fn a_nearly_full_volume_needs_space_for_the_runs_only_and_gives_it_to_first_runs() {
    let bytes = Bench::indexed(0).store.checkpoints.runs.bytes();
    let mut bench = Bench::new(0);
    bench.append(4000);
    assert!(bench.checkpoint_around(|_| {}));
    bench.set_free(2 * bytes);
    bench.store.plan_indexing();
    bench.settle();
    assert!(bench.uncovered() <= 4 && bench.store.blocks_awaiting_space() == 0);
    assert!(bench.options.space.shortage().is_none());
}

#[test]
fn a_purge_drops_most_blocks_unread() {
    for seed in 0..4 {
        let mut bench = Bench::indexed(seed);
        let visited = bench.purge(3000);
        assert!(2 * visited < 4000 - bench.model.len(), "seed {seed}: {visited}");
        check(&bench.store);
        bench.compare();
    }
}
