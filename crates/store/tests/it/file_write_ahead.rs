//! Messages that are written to their block before their entry commits.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use crate::file_common::{DIR, Form, Random, append, check_counters, checkpoint, messages, options};
use bytes::Bytes;
use store::Timestamp;
use store::disk::fault::{EIO, Effect, FaultDisk, Loss, Operation, Rule};
use store::stream::{
    Append, Error, Expiry, FileOptions, FileStore, OpenPart, Reference, ReferenceReader, References,
    StreamStore,
};

const LARGE: usize = 100;
const FORMS: [Form; 3] = [Form::Plain, Form::Compressed, Form::Encrypted];

/// A log entry with two messages that have the same payload. The first one's sequence is twice the entry's index.
#[derive(Debug, Clone)]
struct Entry {
    index: u64,
    /// The subject `s`, then the payload.
    bytes: Bytes,
    /// Set once the messages are durable in blocks.
    references: Vec<Reference>,
}

impl Entry {
    fn messages(&self) -> impl Iterator<Item = Append<'_>> {
        let ((subject, payload), timestamp) = (self.bytes.split_at(1), Timestamp(1));
        let message = move |sequence| Append {
            sequence,
            timestamp,
            subject,
            headers: b"",
            payload,
            expiry: Expiry::MaxAge,
        };
        (2 * self.index..).take(2).map(message)
    }

    fn is_stub(&self) -> bool {
        !self.references.is_empty()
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
        entry.references.iter().for_each(|own| referenced.add(entry.index, *own));
    }
    let options = FileOptions { busy_bytes: LARGE, referenced, is_replayed: true, ..options(form) };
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
        let mut entry = Entry { index, bytes, references: Vec::new() };
        let written = self.store.write_ahead(index, &entry.bytes, &mut entry.messages());
        if written.iter().all(|chunk| chunk.sync().is_ok()) {
            entry.references.extend(written.iter().map(|chunk| chunk.reference));
        }
        self.log.push_back(entry.clone());
        entry
    }

    /// A new leader replaces the unapplied entries.
    fn truncate(&mut self) {
        self.log.retain(|entry| entry.index <= self.applied);
        self.last_index = self.applied;
    }

    /// Skips the message with the sequence `unwanted`, and reads each other one before its chunk is complete.
    fn apply_next(&mut self, unwanted: u64) -> Result<(), Error> {
        let Some(entry) = self.log.iter().find(|entry| entry.index > self.applied) else { return Ok(()) };
        self.applied = entry.index;
        self.store.begin_entry(entry.index, &entry.bytes, &mut entry.messages());
        for message in entry.messages() {
            if message.sequence == unwanted {
                self.store.skip(message)?;
                assert_eq!(self.store.load(unwanted)?, None);
            } else {
                self.store.append(message)?;
                assert_eq!(self.store.load(message.sequence)?.unwrap().payload, message.payload);
            }
        }
        Ok(())
    }

    fn apply_all(&mut self) {
        while self.applied < self.last_index {
            self.apply_next(0).unwrap();
        }
    }

    fn checkpoint(&mut self) -> Result<(), Error> {
        checkpoint(&mut self.store, self.applied)?;
        self.log.retain(|entry| entry.index > self.applied);
        Ok(())
    }

    fn step(&mut self, random: &mut Random) -> Result<(), Error> {
        let any = (2 * self.applied + 1).saturating_sub(random.below(16));
        match random.below(100) {
            0..35 => drop(self.propose(LARGE + random.below(900) as usize)),
            35..42 => drop(self.propose(10)),
            42..44 => self.store.release_open_part(OpenPart::Buffer)?,
            44 => self.store.release_open_part(OpenPart::Index)?,
            45..80 => self.apply_next(any + 2)?,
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
        let mut reader =
            ReferenceReader::new(Arc::new(self.disk.clone()), Path::new(DIR), options(self.form));
        for entry in &self.log {
            let mut read = Vec::new();
            for reference in &entry.references {
                reader.read_chunk(*reference, |message| read.push(message.payload.to_vec())).unwrap();
            }
            assert!(!entry.is_stub() || read == [&entry.bytes[1..]; 2], "entry {}", entry.index);
        }
        for message in messages(&self.store) {
            assert_eq!(
                message.payload,
                proposed[&(message.sequence / 2)][1..],
                "sequence {}",
                message.sequence
            );
        }
    }

    fn block_bytes(&self) -> Vec<u8> {
        let blocks =
            self.disk.files().into_iter().filter(|file| file.extension().is_some_and(|end| end == "blk"));
        blocks.flat_map(|file| self.disk.read(&file).unwrap()).collect()
    }

    fn copies(&self, entry: &Entry) -> usize {
        let payload = &entry.bytes[1..];
        self.block_bytes().windows(payload.len()).filter(|window| *window == payload).count().div_ceil(2)
    }
}

#[test]
fn references_survive_crashes_truncations_and_deletions_until_a_checkpoint_covers_them() {
    let mut references = 0;
    for seed in 0..150 {
        let (mut replica, mut random) =
            (Replica::new(seed, FORMS[seed as usize % FORMS.len()]), Random(seed));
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
            references += replica.log.iter().filter(|entry| entry.is_stub()).count();
        }
        replica.apply_all();
        replica.check(&proposed);
        replica.store.purge(2 * replica.applied + 1, &mut |_| {}).unwrap();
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
    assert_eq!(entries.iter().filter(|entry| entry.is_stub()).count(), 20);
    assert_eq!(replica.store.state().messages, 0);
    let before = replica.disk.changes();
    replica.apply_all();
    assert_eq!(replica.disk.changes(), before);
    replica.checkpoint().unwrap();
    replica.restart(Loss::Everything);
    let stored = messages(&replica.store).into_iter().step_by(2).map(|message| message.payload);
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
    assert_eq!(messages(&replica.store).len(), 42);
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
    secret.messages().for_each(|message| drop(replica.store.remove(message.sequence, true).unwrap()));
    replica.checkpoint().unwrap();
    assert_eq!(replica.copies(&secret), 0);
}

#[test]
fn the_bytes_in_flight_decide_whatever_the_size_and_form_of_the_messages() {
    for form in FORMS {
        let mut replica = Replica::new(1, form);
        for _ in 0..100 {
            assert!(!replica.propose(10).is_stub());
            replica.apply_all();
        }
        let burst = Vec::from_iter((0..100).map(|_| replica.propose(10)));
        assert!(burst[50..].iter().all(Entry::is_stub));
    }
}

#[test]
fn a_failed_sync_on_another_thread_fails_the_next_checkpoint() {
    let mut replica = Replica::new(1, Form::Plain);
    replica.disk.inject(Rule::new(Operation::Sync, Effect::Fail(EIO)).at(".blk").once());
    assert!(!replica.propose(600).is_stub() && !replica.propose(600).is_stub());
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
        (1..=50).for_each(|sequence| append(&mut store, sequence).unwrap());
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

#[test]
fn many_files_are_written_back_sooner_than_one() {
    let (disk, options) = (FaultDisk::new(1), FileOptions { block_bytes: 8 << 20, ..options(Form::Plain) });
    let entry = Entry { index: 1, bytes: vec![b's'; 100 << 10].into(), references: Vec::new() };
    let mut stores = Vec::new();
    while options.write_back.take_job().is_none() && stores.len() < 100 {
        let dir = format!("/{}", stores.len());
        let mut store = FileStore::open(Arc::new(disk.clone()), Path::new(&dir), options.clone()).unwrap().0;
        entry.messages().for_each(|message| store.append(message).unwrap());
        stores.push(store);
    }
    // Each has written its first message, which makes 8 MiB.
    assert_eq!(stores.len(), 81);
}
