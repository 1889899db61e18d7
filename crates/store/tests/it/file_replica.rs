//! Snapshots, scrubbing and repair of the file store, for plain, compressed and encrypted blocks.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::file_common::{DIR, FORMS, Form, Random, append, change, checkpoint, content, messages, options};
use store::disk::fault::{FaultDisk, Loss};
use store::stream::{Error, FileOptions, FileStore, Filter, ReplicaStore, StreamStore};

fn open(disk: &FaultDisk, form: Form) -> FileStore {
    let options = FileOptions { is_replicated: true, ..options(form) };
    FileStore::open(Arc::new(disk.clone()), Path::new(DIR), options).unwrap().0
}

/// 200 messages in several blocks, without every seventh.
fn populated(form: Form) -> (FaultDisk, FileStore) {
    let disk = FaultDisk::new(1);
    let mut store = open(&disk, form);
    (1..=200).for_each(|sequence| append(&mut store, sequence).unwrap());
    (7..=200).step_by(7).for_each(|sequence| _ = store.remove(sequence, false).unwrap());
    checkpoint(&mut store, 1).unwrap();
    (disk, store)
}

fn path(name: &str) -> PathBuf {
    Path::new(DIR).join(name)
}

fn scrub(store: &mut FileStore) {
    let mut cursor = 0;
    while !store.scrub(&mut cursor, &mut 1000, false).unwrap() {}
}

/// Repairs one message at a time, so that all but the last repair are partial.
fn repair(store: &mut FileStore, peer: &mut FileStore) {
    let range = store.integrity().damaged.unwrap();
    let mut snapshot = peer.pin(range.clone()).unwrap();
    snapshot.read(*range.start(), &mut |message| store.repair(&[message]).is_ok()).unwrap();
    assert_eq!(store.integrity().damaged, None);
}

#[test]
fn a_snapshot_outlives_removal_compaction_and_purge_and_then_frees_its_files() {
    for (seed, form) in (1..=12).zip(FORMS.into_iter().cycle()) {
        let (disk, mut store) = populated(form);
        change(&mut store, &mut Random(seed), 300).unwrap();
        checkpoint(&mut store, 2).unwrap();
        change(&mut store, &mut Random(seed), 20).unwrap();
        let (pinned, mut snapshot) = (messages(&store), store.pin(0..=u64::MAX).unwrap());
        for message in pinned.iter().filter(|message| message.sequence % 4 != 0) {
            store.remove(message.sequence, false).unwrap();
        }
        (3..6).for_each(|applied| checkpoint(&mut store, applied).unwrap());
        store.purge(10_000, &mut |_| {}).unwrap();
        checkpoint(&mut store, 6).unwrap();
        assert!(!store.has_garbage());

        let mut live: Vec<u64> = Vec::new();
        while live.len() < pinned.len() {
            let ranges = snapshot.live_ranges(live.last().map_or(0, |last| last + 1), 3).unwrap();
            assert!((1..=3).contains(&ranges.len()));
            live.extend(ranges.into_iter().flatten());
        }
        assert_eq!(live, Vec::from_iter(pinned.iter().map(|message| message.sequence)));
        let mut copy = open(&FaultDisk::new(2), form);
        snapshot.read(0, &mut |message| copy.append(message).is_ok()).unwrap();
        assert_eq!(messages(&copy), pinned);

        drop(snapshot);
        assert!(store.has_garbage());
        checkpoint(&mut store, 7).unwrap();
        assert!(disk.files().len() <= 3, "{:?}", disk.files());
    }
}

#[test]
fn erasure_cancels_a_snapshot() {
    let (_, mut store) = populated(Form::Plain);
    let mut snapshot = store.pin(0..=u64::MAX).unwrap();
    store.remove(5, true).unwrap();
    assert!(matches!(snapshot.read(0, &mut |_| true), Err(Error::Cancelled)));
}

#[test]
fn an_erasure_waits_until_the_snapshot_of_a_replica_has_passed_its_block() {
    for form in FORMS {
        let (disk, mut store) = populated(form);
        let (mut snapshot, block) = (store.pin_for_replica().unwrap(), disk.read(&path("1.blk")));
        store.remove(5, true).unwrap();
        (10..13).for_each(|applied| checkpoint(&mut store, applied).unwrap());
        let mut first = 0;
        snapshot.read(5, &mut |message| std::mem::replace(&mut first, message.sequence) > 0).unwrap();
        assert!(first == 5 && store.is_erasing() && open(&disk.fork(2), form).is_erasing());
        snapshot.read(200, &mut |_| true).unwrap();
        (13..16).for_each(|applied| checkpoint(&mut store, applied).unwrap());
        assert!(!store.is_erasing() && disk.read(&path("1.blk")) != block);
    }
}

#[test]
fn a_damaged_block_keeps_its_messages_and_is_repaired_durably() {
    let faults: [fn(&FaultDisk, &Path) -> bool; 3] =
        [|disk, path| disk.flip_bit(path, 400), |disk, path| disk.truncate(path, 100), FaultDisk::vanish];
    for (form, fault) in FORMS.into_iter().flat_map(|form| faults.map(|fault| (form, fault))) {
        let ((disk, mut store), (_, mut peer)) = (populated(form), populated(form));
        assert!(fault(&disk, &path("2.blk")));
        scrub(&mut store);
        // A crash before the checkpoint undoes this first repair.
        repair(&mut store, &mut peer);
        disk.crash(Loss::Random);
        let mut store = open(&disk, form);
        scrub(&mut store);
        let first = *store.integrity().damaged.unwrap().start();
        assert!(!store.take_damage().is_empty());
        assert!(matches!(store.next(&Filter::All, first), Err(Error::AwaitsRepair(_))));
        assert_eq!(store.state(), peer.state());

        repair(&mut store, &mut peer);
        checkpoint(&mut store, 2).unwrap();
        disk.crash(Loss::Random);
        let mut store = open(&disk, form);
        scrub(&mut store);
        assert_eq!((content(&store), store.take_damage()), (content(&peer), vec![]), "{form:?}");
    }
}

#[test]
fn a_repair_during_compaction_loses_nothing() {
    let ((disk, mut store), (_, mut peer)) = (populated(Form::Plain), populated(Form::Plain));
    for sequence in (1..=200).filter(|sequence| sequence % 4 != 0) {
        assert_eq!(store.remove(sequence, false).unwrap(), peer.remove(sequence, false).unwrap());
    }
    let done = store.begin_checkpoint(2, Vec::new()).unwrap()();
    assert!(disk.vanish(&path("2.blk")));
    scrub(&mut store);
    repair(&mut store, &mut peer);
    store.finish_checkpoint(done).unwrap();
    checkpoint(&mut store, 3).unwrap();
    assert_eq!(content(&open(&disk, Form::Plain)), content(&peer));
}

#[test]
fn scrubbing_rewrites_a_damaged_index_and_checkpoint() {
    let (disk, mut store) = populated(Form::Plain);
    assert!(disk.flip_bit(&path("1.idx"), 300) && disk.flip_bit(&path("checkpoint"), 300));
    scrub(&mut store);
    let files = Vec::from_iter(store.take_damage().into_iter().map(|damage| damage.file));
    assert_eq!(files, ["1.idx", "checkpoint"]);
    checkpoint(&mut store, 2).unwrap();
    scrub(&mut store);
    assert_eq!(store.take_damage(), []);
}

#[test]
fn damage_ends_when_the_message_is_removed_or_written_off() {
    for is_rescue in [false, true] {
        let (disk, mut store) = populated(Form::Plain);
        assert!(disk.flip_bit(&path("1.blk"), 400));
        scrub(&mut store);
        assert_eq!(store.integrity().damaged, Some(1..=1));
        if is_rescue {
            assert_eq!(store.write_off_damage()[0].sequences, Some(1..=1));
        } else {
            store.remove(1, false).unwrap();
        }
        assert_eq!((store.integrity().damaged, store.state().first_sequence), (None, 2));
    }
}
