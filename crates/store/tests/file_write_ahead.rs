//! Messages that are written to their block before their entry commits.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod file_common;

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use file_common::{DIR, Form, Random, check_counters, checkpoint, messages, options};
use store::Timestamp;
use store::disk::fault::{EIO, Effect, FaultDisk, Loss, Operation, Rule};
use store::stream::{
    Append, Error, Expiry, FileOptions, FileStore, PayloadReader, RecordRef, References, StreamStore,
};

const LARGE: usize = 100;

/// A log entry with one message, whose sequence is the entry's index.
#[derive(Debug, Clone)]
struct Entry {
    index: u64,
    /// The subject `s`, then the payload.
    bytes: Bytes,
    /// Set once the payload is durable in a block.
    reference: Option<RecordRef>,
}

impl Entry {
    fn message(&self) -> Append<'_> {
        let (subject, payload) = self.bytes.split_at(1);
        let (sequence, timestamp) = (self.index, Timestamp(1));
        Append { sequence, timestamp, subject, headers: b"", payload, expiry: Expiry::MaxAge }
    }
}

/// A store and the log that drives it.
struct Replica {
    disk: FaultDisk,
    form: Form,
    store: FileStore,
    /// The entries after the last checkpoint.
    log: VecDeque<Entry>,
    applied: u64,
    last_index: u64,
    /// Distinguishes entries of the same index.
    proposals: u64,
}

fn open(disk: &FaultDisk, form: Form, log: &VecDeque<Entry>) -> (FileStore, u64) {
    let mut referenced = References::default();
    for entry in log {
        entry.reference.into_iter().for_each(|record| referenced.add(entry.index, record));
    }
    let options = FileOptions { large_message_bytes: LARGE, referenced, is_replayed: true, ..options(form) };
    let (store, recovered) = FileStore::open(Arc::new(disk.clone()), Path::new(DIR), options).unwrap();
    assert_eq!(recovered.damage, []);
    (store, recovered.applied)
}

impl Replica {
    fn new(seed: u64, form: Form) -> Self {
        let (disk, log) = (FaultDisk::new(seed), VecDeque::new());
        let store = open(&disk, form, &log).0;
        Self { disk, form, store, log, applied: 0, last_index: 0, proposals: 0 }
    }

    fn propose(&mut self, bytes: usize) -> Entry {
        (self.last_index, self.proposals) = (self.last_index + 1, self.proposals + 1);
        let text = format!("s{}", format!("<{}>", self.proposals).repeat(bytes));
        let (index, bytes) = (self.last_index, Bytes::from(text).slice(..=bytes));
        let mut entry = Entry { index, bytes, reference: None };
        let written = self.store.write_ahead(index, &entry.bytes, &mut [entry.message()].into_iter());
        assert!(written.iter().all(|written| written.payload == (1..entry.bytes.len())));
        entry.reference =
            written.first().filter(|written| written.sync().is_ok()).map(|written| written.record);
        self.log.push_back(entry.clone());
        entry
    }

    /// A new leader replaces the unapplied entries.
    fn truncate(&mut self) {
        self.log.retain(|entry| entry.index <= self.applied);
        self.last_index = self.applied;
    }

    fn apply_next(&mut self) -> Result<(), Error> {
        let Some(entry) = self.log.iter().find(|entry| entry.index > self.applied) else { return Ok(()) };
        self.applied = entry.index;
        self.store.append(entry.message())
    }

    fn apply_all(&mut self) {
        while self.applied < self.last_index {
            self.apply_next().unwrap();
        }
    }

    fn checkpoint(&mut self) -> Result<(), Error> {
        checkpoint(&mut self.store, self.applied)?;
        self.log.retain(|entry| entry.index > self.applied);
        Ok(())
    }

    fn step(&mut self, random: &mut Random) -> Result<(), Error> {
        let any = self.applied.saturating_sub(random.below(8));
        match random.below(100) {
            0..35 => drop(self.propose(LARGE + random.below(900) as usize)),
            35..42 => drop(self.propose(10)),
            42..80 => self.apply_next()?,
            80..83 => self.truncate(),
            83..88 => drop(self.store.remove(any, false)?),
            88..92 => drop(self.store.remove(any, true)?),
            92..94 => self.store.purge(any, &mut |_| {})?,
            _ => self.checkpoint()?,
        }
        Ok(())
    }

    fn restart(&mut self, loss: Loss) {
        self.disk.crash(loss);
        (self.store, self.applied) = open(&self.disk, self.form, &self.log);
        self.log.retain(|entry| entry.index > self.applied);
    }

    /// Every reference of the log can be read, and every stored message is that of its entry.
    fn check(&self, proposed: &BTreeMap<u64, Bytes>) {
        let mut reader = PayloadReader::new(Arc::new(self.disk.clone()), Path::new(DIR), 9);
        for entry in &self.log {
            let read = entry.reference.map(|reference| reader.read(reference).unwrap());
            assert!(read.is_none_or(|payload| payload == entry.bytes[1..]), "entry {}", entry.index);
        }
        for message in messages(&self.store) {
            assert_eq!(message.payload, proposed[&message.sequence][1..], "sequence {}", message.sequence);
        }
    }

    fn block_bytes(&self) -> Vec<u8> {
        let blocks =
            self.disk.files().into_iter().filter(|file| file.extension().is_some_and(|end| end == "blk"));
        blocks.flat_map(|file| self.disk.read(&file).unwrap()).collect()
    }

    fn copies(&self, entry: &Entry) -> usize {
        let payload = &entry.bytes[1..];
        self.block_bytes().windows(payload.len()).filter(|window| *window == payload).count()
    }
}

#[test]
fn references_survive_crashes_truncations_and_deletions_until_a_checkpoint_covers_them() {
    let mut references = 0;
    for seed in 0..150 {
        let (mut replica, mut random) = (Replica::new(seed, Form::Plain), Random(seed));
        let mut proposed = BTreeMap::new();
        for round in 0..6 {
            replica.disk.crash_at(1 + random.below(150));
            while !replica.disk.is_down() {
                let result = replica.step(&mut random);
                assert!(result.is_ok() || replica.disk.is_down(), "seed {seed}: {result:?}");
                proposed.extend(replica.log.back().map(|entry| (entry.index, entry.bytes.clone())));
            }
            // The second restart checks the files that the first one left.
            for _ in 0..2 {
                replica.restart([Loss::Nothing, Loss::Everything, Loss::Random][round % 3]);
                replica.check(&proposed);
            }
            references += replica.log.iter().filter(|entry| entry.reference.is_some()).count();
        }
        replica.apply_all();
        replica.check(&proposed);
        replica.store.purge(replica.applied, &mut |_| {}).unwrap();
        replica.propose(1);
        replica.apply_all();
        (0..3).for_each(|_| replica.checkpoint().unwrap());
        assert!(replica.block_bytes().len() < 2 * 4096, "seed {seed}: {:?}", replica.disk.files());
    }
    assert!(references > 1000, "{references}");
}

#[test]
fn a_message_that_was_written_ahead_is_not_written_again() {
    let mut replica = Replica::new(1, Form::Plain);
    let entries: Vec<_> =
        [600, 700, 10, 800].repeat(5).into_iter().map(|bytes| replica.propose(bytes)).collect();
    assert_eq!(entries.iter().filter(|entry| entry.reference.is_some()).count(), 15);
    assert_eq!(replica.store.state().messages, 0);
    let before = replica.disk.changes();
    replica.apply_all();
    assert_eq!(replica.disk.changes(), before);
    replica.checkpoint().unwrap();
    replica.restart(Loss::Everything);
    let stored = messages(&replica.store).into_iter().map(|message| message.payload);
    assert!(stored.eq(entries.iter().map(|entry| entry.bytes.slice(1..))));
}

#[test]
fn a_replay_writes_no_message_again() {
    let mut replica = Replica::new(1, Form::Plain);
    replica.propose(600);
    replica.apply_all();
    replica.checkpoint().unwrap();
    let entries: Vec<_> = (0..20).map(|_| replica.propose(600)).collect();
    replica.restart(Loss::Everything);
    let before = replica.disk.changes();
    replica.apply_all();
    assert_eq!(replica.disk.changes(), before);
    replica.checkpoint().unwrap();
    replica.restart(Loss::Everything);
    assert!(entries.iter().all(|entry| replica.copies(entry) == 1));
    assert_eq!(messages(&replica.store).len(), 21);
}

#[test]
fn an_entry_that_never_commits_leaves_nothing_behind() {
    let mut replica = Replica::new(1, Form::Plain);
    let kept = replica.propose(600);
    replica.apply_all();
    let void: Vec<_> = (0..10).map(|_| replica.propose(600)).collect();
    replica.checkpoint().unwrap();
    assert!(void.iter().all(|entry| replica.copies(entry) == 1));
    replica.truncate();
    let replacement = replica.propose(600);
    replica.apply_all();
    replica.checkpoint().unwrap();
    assert!(void.iter().all(|entry| replica.copies(entry) == 0));
    assert_eq!((replica.copies(&kept), replica.copies(&replacement)), (1, 1));
}

#[test]
fn a_message_that_was_adopted_after_a_restart_can_be_erased() {
    let mut replica = Replica::new(1, Form::Plain);
    replica.propose(600);
    replica.apply_all();
    replica.checkpoint().unwrap();
    let secret = replica.propose(600);
    replica.restart(Loss::Everything);
    replica.apply_all();
    replica.store.remove(secret.index, true).unwrap();
    replica.checkpoint().unwrap();
    assert_eq!(replica.copies(&secret), 0);
}

#[test]
fn compressed_and_encrypted_streams_and_occasional_large_messages_are_not_written_ahead() {
    for form in [Form::Compressed, Form::Encrypted] {
        let mut replica = Replica::new(1, form);
        assert!((0..10).all(|_| replica.propose(600).reference.is_none()));
        assert_eq!(replica.disk.files(), [] as [&Path; 0]);
    }
    let mut replica = Replica::new(1, Form::Plain);
    assert!([200, 10, 10].repeat(20).into_iter().all(|bytes| replica.propose(bytes).reference.is_none()));
}

#[test]
fn a_failed_sync_on_another_thread_fails_the_next_checkpoint() {
    let mut replica = Replica::new(1, Form::Plain);
    replica.disk.inject(Rule::new(Operation::Sync, Effect::Fail(EIO)).at(".blk").once());
    assert_eq!([replica.propose(600).reference, replica.propose(600).reference], [None, None]);
    replica.apply_all();
    assert!(replica.checkpoint().is_err());
}

#[test]
fn write_back_syncs_a_block_before_its_checkpoint_and_keeps_its_error() {
    for fails in [false, true] {
        let (disk, options) = (FaultDisk::new(1), options(Form::Plain));
        let write_back = Arc::clone(&options.write_back);
        let mut store = FileStore::open(Arc::new(disk.clone()), Path::new(DIR), options).unwrap().0;
        assert!(write_back.take_job().is_none());
        (1..=50).for_each(|sequence| file_common::append(&mut store, sequence).unwrap());
        let job = write_back.take_job().unwrap();
        assert!(write_back.take_job().is_none());
        let failure = Rule::new(Operation::Sync, Effect::Fail(EIO)).at("/1.blk");
        if fails {
            disk.inject(failure.once());
            job();
        } else {
            job();
            disk.inject(failure);
        }
        assert_eq!(checkpoint(&mut store, 1).is_err(), fails);
        check_counters(&store);
    }
}
