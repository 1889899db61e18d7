//! Corrupt files and failing disks: losses are reported, the rest works, and reads never return wrong data.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::file_common::{
    DIR, FORMS, Form, Random, append, change, check_counters, checkpoint, content, keyring, messages, open,
    open_replayed, options,
};
use store::Timestamp;
use store::crypt::{Cipher, Keyring, MasterKey, SeededEntropy};
use store::disk::Disk;
use store::disk::fault::{EIO, ENOSPC, Effect, FaultDisk, Loss, Operation, Rule};
use store::stream::{Append, Damage, Error, Expiry, FileOptions, FileStore, Message, StreamStore};

/// A store of several blocks with deletions, at a checkpoint.
fn filled(form: Form) -> (FaultDisk, BTreeMap<u64, Message>) {
    let disk = FaultDisk::new(1);
    let (mut store, _) = open(&disk, form).unwrap();
    for round in 1..=5 {
        change(&mut store, &mut Random(round), 60).unwrap();
        checkpoint(&mut store, round).unwrap();
    }
    for round in 6..=8 {
        (0..30).for_each(|_| append_next(&mut store));
        checkpoint(&mut store, round).unwrap();
    }
    assert!(files(&disk, ".blk").len() > 3 && files(&disk, ".idx").len() > 2);
    let held = messages(&store).into_iter().map(|message| (message.sequence, message)).collect();
    (disk, held)
}

fn append_next(store: &mut FileStore) {
    append(store, last_sequence_of(store) + 1).unwrap();
}

fn last_sequence_of(store: &FileStore) -> u64 {
    store.state().last_sequence
}

fn files(disk: &FaultDisk, suffix: &str) -> Vec<PathBuf> {
    let ends = |path: &PathBuf| path.to_string_lossy().ends_with(suffix);
    disk.files().into_iter().filter(ends).collect()
}

/// Opens a damaged store and reads everything. Checks that surviving messages are intact, lost ones are
/// reported, and the counters agree. Returns the number of lost messages and the reports.
fn check_recovery(
    disk: &FaultDisk,
    form: Form,
    held: &BTreeMap<u64, Message>,
    what: &str,
) -> (usize, Vec<Damage>) {
    let (mut store, recovered) = open(disk, form).unwrap_or_else(|error| panic!("{what}: {error}"));
    let mut damage = recovered.damage;
    let found = messages(&store);
    damage.extend(store.take_damage());
    for message in &found {
        assert_eq!(held.get(&message.sequence), Some(message), "{what}");
    }
    let is_reported = |sequence: u64| {
        damage.iter().any(|damage| damage.sequences.as_ref().is_some_and(|range| range.contains(&sequence)))
    };
    let found: Vec<u64> = found.iter().map(|message| message.sequence).collect();
    let lost: Vec<u64> =
        held.keys().copied().filter(|sequence| found.binary_search(sequence).is_err()).collect();
    for sequence in &lost {
        assert!(is_reported(*sequence), "{what}: {sequence} is gone without a word, {damage:?}");
        assert_eq!(store.load(*sequence).unwrap(), None);
    }
    check_counters(&store);
    assert_eq!(store.state().last_sequence, held.last_key_value().map(|(last, _)| *last).unwrap(), "{what}");
    // Recorded damage is not reported again.
    append_next(&mut store);
    checkpoint(&mut store, 100).unwrap();
    checkpoint(&mut store, 101).unwrap();
    let after = content(&store);
    drop(store);
    disk.crash(Loss::Everything);
    let (store, recovered) = open(disk, form).unwrap();
    assert_eq!((recovered.applied, recovered.damage, content(&store)), (101, vec![], after), "{what}");
    (lost.len(), damage)
}

#[test]
fn a_flipped_bit_loses_at_most_what_it_hit() {
    for form in FORMS {
        let (disk, held) = filled(form);
        for path in disk.files() {
            let bytes = disk.read(&path).unwrap().len() as u64;
            let step = (bytes / 8).max(1) * 8 + 3;
            for bit in (0..bytes * 8).step_by(step as usize) {
                let what = format!("{form:?}, bit {bit} of {}", path.display());
                let disk = disk.fork(bit);
                assert!(disk.flip_bit(&path, bit));
                let (lost, damage) = check_recovery(&disk, form, &held, &what);
                let is_block = path.to_string_lossy().ends_with(".blk");
                assert!(is_block || lost == 0, "{what}: {lost} lost, {damage:?}");
                assert!(form != Form::Plain || lost <= 1, "{what}: {lost} lost, {damage:?}");
            }
        }
    }
}

#[test]
fn a_missing_or_truncated_file_loses_at_most_its_own_messages() {
    for form in FORMS {
        let (disk, held) = filled(form);
        for path in disk.files().into_iter().filter(|path| !path.ends_with("checkpoint")) {
            let bytes = disk.read(&path).unwrap().len() as u64;
            for cut in [None, Some(0), Some(5), Some(bytes / 2), Some(bytes - 1)] {
                let what = format!("{form:?}, {} cut to {cut:?} of {bytes}", path.display());
                let disk = disk.fork(bytes);
                match cut {
                    Some(length) => assert!(disk.truncate(&path, length)),
                    None => assert!(disk.vanish(&path)),
                }
                let (lost, damage) = check_recovery(&disk, form, &held, &what);
                let is_block = path.to_string_lossy().ends_with(".blk");
                if is_block && form == Form::Plain && cut == Some(bytes - 1) {
                    // Only the last record is cut, and that may be a deleted one.
                    assert!(lost <= 1 && damage.len() == lost, "{what}: {lost} lost, {damage:?}");
                    continue;
                }
                assert_eq!(lost > 0, is_block, "{what}: {lost} lost, {damage:?}");
                assert_eq!(damage.is_empty(), path.ends_with("key"), "{what}");
            }
        }
    }
}

#[test]
fn block_and_index_damaged_at_once_lose_no_more_than_the_block_shows() {
    let (disk, held) = filled(Form::Plain);
    for path in files(&disk, ".idx") {
        let block = path.with_extension("blk");
        let bytes = disk.read(&block).unwrap().len() as u64;
        for bit in (0..bytes * 8).step_by(1009) {
            let disk = disk.fork(bit);
            assert!(disk.vanish(&path) && disk.flip_bit(&block, bit));
            let (lost, damage) =
                check_recovery(&disk, Form::Plain, &held, &format!("bit {bit} of {}", block.display()));
            assert!(lost <= 1, "{lost} lost, {damage:?}");
        }
    }
}

/// The length of each record of [`small`]. A bit flip can make it a multiple, which points at a later record.
const SMALL_RECORD: usize = 64;
/// Length of the header of a chunk.
const HEADER: usize = 32;

/// One active block with several records per chunk. Every sequence is a multiple of `step`. `deleted` lists
/// the records to delete, numbered from 1.
fn small(form: Form, step: u64, deleted: &[u64], erase: bool) -> (FaultDisk, BTreeMap<u64, Message>) {
    let disk = FaultDisk::new(1);
    let (mut store, _) = open(&disk, form).unwrap();
    for number in 1..=15 {
        let (sequence, timestamp, headers) = (number * step, Timestamp(number.cast_signed()), &b""[..]);
        // An expiry takes eight bytes, so those records have a shorter payload.
        let (expiry, length) = match sequence % 5 {
            0 => (Expiry::At(Timestamp(sequence.cast_signed() + 1000)), SMALL_RECORD - 39),
            1 => (Expiry::Never, SMALL_RECORD - 31),
            _ => (Expiry::MaxAge, SMALL_RECORD - 31),
        };
        let payload = &vec![b'x'; length];
        let message = Append { sequence, timestamp, subject: b"s", headers, payload, expiry };
        store.append(message).unwrap();
        if number % 5 == 0 {
            checkpoint(&mut store, number).unwrap();
        }
    }
    for number in deleted {
        assert!(store.remove(number * step, erase).unwrap().is_some());
    }
    checkpoint(&mut store, 20).unwrap();
    assert_eq!((files(&disk, ".blk").len(), files(&disk, ".idx").len()), (1, 0));
    let held = messages(&store).into_iter().map(|message| (message.sequence, message)).collect();
    (disk, held)
}

/// The file offset of a record of [`small`], in a plain block.
fn record_offset(number: usize) -> usize {
    HEADER * (1 + (number - 1) / 5) + SMALL_RECORD * (number - 1)
}

#[test]
fn losses_after_deleted_messages_are_reported() {
    for form in FORMS {
        let sparse = [&[1][..], &[1, 2, 6], &[2, 4, 7, 8, 12], &[5, 10]].map(|deleted| (3, deleted));
        for (step, deleted) in [(1, &[1, 2, 6][..]), (1, &[5, 10])].into_iter().chain(sparse) {
            let (disk, held) = small(form, step, deleted, false);
            let block = files(&disk, ".blk").remove(0);
            let bytes = disk.read(&block).unwrap().len();
            for at in 0..bytes {
                let what = format!("{form:?}, every {step}th, without {deleted:?}, byte {at} of {bytes}");
                let cut = disk.fork(1);
                assert!(cut.truncate(&block, at as u64));
                let (lost, damage) = check_recovery(&cut, form, &held, &format!("{what}, cut"));
                assert!(lost > 0, "{what}: {damage:?}");
                let is_cut =
                    |sequence: &&u64| record_offset((**sequence / step) as usize) + SMALL_RECORD > at;
                assert!(
                    form != Form::Plain || lost == held.keys().filter(is_cut).count(),
                    "{what}: {lost} lost"
                );
                for bit in [0, 7] {
                    let flipped = disk.fork(1);
                    assert!(flipped.flip_bit(&block, at as u64 * 8 + bit));
                    let (lost, damage) = check_recovery(&flipped, form, &held, &what);
                    assert!(form != Form::Plain || lost <= 1, "{what}: {lost} lost, {damage:?}");
                }
            }
        }
    }
}

/// A bad sector covers the end of a deleted message, and the header and first message of the next chunk.
#[test]
fn a_damaged_deleted_message_does_not_hide_the_loss_of_the_next_chunk() {
    for step in [1, 3] {
        let (disk, held) = small(Form::Plain, step, &[5], false);
        let block = files(&disk, ".blk").remove(0);
        disk.alter(&block, |bytes| bytes[record_offset(5) + 40..record_offset(7)].fill(0));
        let (lost, damage) = check_recovery(&disk, Form::Plain, &held, &format!("every {step}th"));
        assert!((1..=5).contains(&lost), "{lost} lost, {damage:?}");
    }
}

#[test]
fn a_bad_header_in_a_truncated_block_reports_all_live_messages_as_lost() {
    for step in [1, 3] {
        let (disk, held) = small(Form::Plain, step, &[1, 2, 3, 4], false);
        let block = files(&disk, ".blk").remove(0);
        for behind in 0..SMALL_RECORD {
            let disk = disk.fork(1);
            disk.alter(&block, |bytes| {
                bytes[0] = 0;
                bytes.truncate(HEADER + behind);
            });
            let (lost, damage) =
                check_recovery(&disk, Form::Plain, &held, &format!("{behind} bytes are left"));
            assert_eq!(lost, held.len(), "{damage:?}");
        }
    }
}

/// A crash during erasure leaves some messages half overwritten, which is not data loss.
#[test]
fn an_interrupted_erasure_is_not_damage_and_is_completed() {
    for step in [1, 3] {
        for deleted in [&[1, 2, 3][..], &[2, 3, 4], &[3, 4, 5], &[4, 5, 6, 7], &[7], &[13, 14, 15]] {
            let (disk, held) = small(Form::Plain, step, deleted, true);
            let block = files(&disk, ".blk").remove(0);
            for lengths_too in [false, true] {
                let what = format!("every {step}th, without {deleted:?}, lengths {lengths_too}");
                let disk = disk.fork(1);
                disk.alter(&block, |bytes| {
                    for number in deleted {
                        let at = record_offset(*number as usize);
                        bytes[at + 40..at + SMALL_RECORD].fill(b'x');
                        bytes[at] ^= u8::from(lengths_too) << 7;
                    }
                });
                let (mut store, recovered) = open(&disk, Form::Plain).unwrap();
                assert!(lengths_too || recovered.damage.is_empty(), "{what}: {:?}", recovered.damage);
                let found: Vec<u64> = messages(&store).iter().map(|message| message.sequence).collect();
                assert_eq!(found, held.keys().copied().collect::<Vec<u64>>(), "{what}");
                checkpoint(&mut store, 21).unwrap();
                checkpoint(&mut store, 22).unwrap();
                assert_eq!((messages(&store).len(), store.take_damage()), (held.len(), vec![]), "{what}");
                let blocks = files(&disk, ".blk");
                let bytes = blocks.iter().map(|path| disk.read(path).unwrap());
                let payloads: usize = bytes
                    .map(|bytes| {
                        bytes.chunk_by(|a, b| a == b).filter(|run| run[0] == b'x' && run.len() > 8).count()
                    })
                    .sum();
                assert!(lengths_too || payloads == held.len(), "{what}: {payloads} payloads are on disk");
            }
        }
    }
}

#[test]
fn messages_are_recovered_from_blocks_without_a_checkpoint() {
    for form in FORMS {
        let (disk, held) = filled(form);
        assert!(disk.vanish(&PathBuf::from(DIR).join("checkpoint")));
        let (mut store, recovered) = open(&disk, form).unwrap();
        assert_eq!((recovered.applied, recovered.items.len()), (0, 0));
        assert!(recovered.damage.iter().any(|damage| damage.file == "checkpoint"), "{:?}", recovered.damage);
        for (sequence, message) in &held {
            assert_eq!(store.load(*sequence).unwrap().as_ref(), Some(message), "{form:?}");
        }
        let last = store.load(store.state().last_sequence).unwrap().unwrap();
        assert_eq!(store.state().last_timestamp, Some(last.timestamp), "{form:?}");
        check_counters(&store);
        append_next(&mut store);
        checkpoint(&mut store, 100).unwrap();
        let after = content(&store);
        drop(store);
        let (store, recovered) = open(&disk, form).unwrap();
        assert_eq!((recovered.damage, content(&store)), (vec![], after));
    }
}

/// The base record is damaged. A delta names the first block as open, and no record names the second.
#[test]
fn a_block_before_an_adopted_one_takes_no_appends() {
    let disk = FaultDisk::new(1);
    let (mut store, _) = open(&disk, Form::Plain).unwrap();
    let path = PathBuf::from(DIR).join("checkpoint");
    append_next(&mut store);
    checkpoint(&mut store, 1).unwrap();
    let base = disk.read(&path).unwrap().len();
    append_next(&mut store);
    checkpoint(&mut store, 2).unwrap();
    let mut records = disk.read(&path).unwrap();
    records[..base].fill(0xee);
    while files(&disk, ".blk").len() < 2 {
        append_next(&mut store);
    }
    checkpoint(&mut store, 3).unwrap();
    let last = last_sequence_of(&store);
    drop(store);
    assert!(disk.alter(&path, |bytes| *bytes = records));

    let (mut store, recovered) = open(&disk, Form::Plain).unwrap();
    assert_eq!((recovered.applied, last_sequence_of(&store)), (2, last), "{:?}", recovered.damage);
    let mut expected = Vec::from_iter(messages(&store).iter().map(|message| message.sequence));
    append_next(&mut store);
    expected.push(last + 1);
    let sequences =
        |store: &FileStore| Vec::from_iter(messages(store).iter().map(|message| message.sequence));
    assert_eq!(sequences(&store), expected);
    check_counters(&store);
    checkpoint(&mut store, 4).unwrap();
    drop(store);
    let (store, recovered) = open(&disk, Form::Plain).unwrap();
    assert_eq!((recovered.damage, sequences(&store)), (vec![], expected));
}

/// A store with a checkpoint keeps its messages regardless of the WAL. One without needs its whole history in
/// the WAL.
#[test]
fn a_store_silently_starts_empty_only_if_the_wal_has_its_history() {
    for form in FORMS {
        let (disk, held) = filled(form);
        let (store, recovered) = open_replayed(&disk, form).unwrap();
        assert_eq!((recovered.damage, messages(&store).len()), (vec![], held.len()));
        drop(store);
        assert!(disk.vanish(&PathBuf::from(DIR).join("checkpoint")));
        let (store, recovered) = open(&disk.fork(1), form).unwrap();
        assert!(!recovered.damage.is_empty() && messages(&store).len() >= held.len());
        drop(store);
        // The leftover key file does not matter.
        let options =
            FileOptions { is_replayed: true, keyring: Some(keyring("other", None)), ..options(form) };
        let (mut store, recovered) =
            FileStore::open(Arc::new(disk.clone()), Path::new(DIR), options.clone()).unwrap();
        assert_eq!((recovered.damage, store.state().last_sequence, disk.files()), (vec![], 0, vec![]));
        append(&mut store, 1).unwrap();
        checkpoint(&mut store, 1).unwrap();
        drop(store);
        let (store, recovered) = FileStore::open(Arc::new(disk), Path::new(DIR), options).unwrap();
        assert_eq!((recovered.damage, messages(&store).len()), (vec![], 1));
    }
}

#[test]
fn damage_found_by_a_read_is_reported_once_and_spares_the_rest() {
    let (disk, held) = filled(Form::Plain);
    let (mut store, recovered) = open(&disk, Form::Plain).unwrap();
    assert_eq!(recovered.damage, []);
    let path = files(&disk, ".blk").remove(0);
    disk.alter(&path, |bytes| bytes.fill(0xee));
    let found = messages(&store);
    assert!(!found.is_empty() && found.len() < held.len());
    assert!(store.state().messages > found.len() as u64);
    assert!(!store.take_damage().is_empty());
    assert_eq!(store.take_damage(), []);
    assert_eq!(messages(&store), found);
    check_counters(&store);
}

#[test]
fn a_full_disk_refuses_and_loses_nothing() {
    for form in FORMS {
        let (disk, held) = filled(form);
        let (mut store, _) = open(&disk, form).unwrap();
        disk.set_capacity(Some(disk.used() + 3000));
        let mut random = Random(4);
        let error = loop {
            let next = last_sequence_of(&store) + 1 + random.below(2);
            match append(&mut store, next) {
                Ok(()) => {}
                Err(error) => break error,
            }
        };
        assert!(matches!(&error, Error::Disk(error) if error.is_full()), "{error}");
        assert_refuses(&mut store, 0);
        for (sequence, message) in &held {
            assert_eq!(store.load(*sequence).unwrap().as_ref(), Some(message));
        }
        drop(store);
        disk.set_capacity(None);
        check_recovery(&disk, form, &held, "after a full disk");
    }
}

fn assert_refuses(store: &mut FileStore, sequence: u64) {
    let last = last_sequence_of(store);
    let before = store.state();
    let results = [
        append(store, last + 1),
        store.skip_to(last + 5, Timestamp(2)),
        store.remove(sequence, false).map(drop),
        store.purge(last, &mut |_| {}),
        store.begin_checkpoint(1, Vec::new()).map(drop),
    ];
    for result in results {
        assert!(matches!(result, Err(Error::Failed { .. })), "{result:?}");
    }
    assert_eq!(store.state(), before);
}

#[test]
fn a_failed_write_or_sync_is_final() {
    for operation in
        [Operation::Sync, Operation::Write, Operation::SyncDirectory, Operation::Rename, Operation::Remove]
    {
        for (after, number) in (0..12).flat_map(|after| [EIO, ENOSPC].map(|number| (after, number))) {
            let (disk, _) = filled(Form::Plain);
            let (mut store, _) = open(&disk, Form::Plain).unwrap();
            let mut saved = content(&store);
            disk.inject(Rule::new(operation, Effect::Fail(number)).after(after).once());
            let mut random = Random(after);
            let mut failed = false;
            for round in 20..30 {
                let result = change(&mut store, &mut random, 60).and_then(|()| {
                    let now = content(&store);
                    checkpoint(&mut store, round).map(|()| now)
                });
                match result {
                    Ok(now) => saved = now,
                    Err(error) => {
                        assert!(!error.to_string().is_empty());
                        failed = true;
                        break;
                    }
                }
            }
            let what = format!("{operation:?} after {after} with {number}");
            disk.clear_rules();
            if failed {
                assert_refuses(&mut store, 1);
            }
            let now = content(&store);
            drop(store);
            disk.crash(Loss::Everything);
            let (store, recovered) = open(&disk, Form::Plain).unwrap();
            assert_eq!(recovered.damage, [], "{what}");
            // A job may fail after its record was written.
            assert!([&saved, &now].contains(&&content(&store)), "{what}");
        }
    }
}

#[test]
fn a_message_that_is_erased_while_its_block_is_merged_leaves_the_copy_too() {
    let disk = FaultDisk::new(1);
    let (mut store, _) = open(&disk, Form::Compressed).unwrap();
    let add = |store: &mut FileStore, payload: &[u8]| {
        let sequence = last_sequence_of(store) + 1;
        let (timestamp, subject, headers, expiry) = (Timestamp(1), b"s", b"", Expiry::MaxAge);
        store.append(Append { sequence, timestamp, subject, headers, payload, expiry }).unwrap();
    };
    // An erasure closes and rewrites a block, so this leaves two small ones for the next checkpoint to merge.
    for (kept, erased) in [(&b"public"[..], 2), (b"secret", 4)] {
        add(&mut store, kept);
        add(&mut store, &[0; 300]);
        store.remove(erased, true).unwrap();
        checkpoint(&mut store, erased).unwrap();
    }
    let job = store.begin_checkpoint(5, Vec::new()).unwrap();
    store.remove(3, true).unwrap();
    store.finish_checkpoint(job()).unwrap();
    for applied in 6..10 {
        if store.is_erasing() {
            checkpoint(&mut store, applied).unwrap();
        }
    }
    let count = |word: &[u8]| {
        let has = |path: &&PathBuf| disk.read(path).unwrap().windows(6).any(|window| window == word);
        disk.files().iter().filter(has).count()
    };
    assert_eq!((count(b"secret"), count(b"public") > 0, store.is_erasing()), (0, true, false));
}

#[test]
fn erased_messages_leave_the_disk_with_the_next_checkpoints() {
    for form in FORMS {
        let (disk, held) = filled(form);
        let (mut store, _) = open(&disk, form).unwrap();
        let first = last_sequence_of(&store) + 1;
        // Incompressible bytes.
        let noise = |sequence: u64| -> Vec<u8> {
            let mut random = Random(sequence * 77);
            (0..64).map(|_| random.below(256) as u8).collect()
        };
        for sequence in first..first + 100 {
            let (timestamp, payload) = (Timestamp(sequence.cast_signed()), noise(sequence));
            let (subject, headers, expiry) = (b"noise", b"", Expiry::MaxAge);
            store
                .append(Append { sequence, timestamp, subject, headers, payload: &payload, expiry })
                .unwrap();
        }
        checkpoint(&mut store, 199).unwrap();
        let shows = |sequence: u64| {
            let needle = noise(sequence);
            let has = |path: &PathBuf| disk.read(path).unwrap().windows(64).any(|window| window == needle);
            disk.files().iter().any(has)
        };
        let erased: Vec<u64> = (first..first + 100).step_by(9).collect();
        assert!(erased.iter().all(|sequence| shows(*sequence) == (form != Form::Encrypted)));
        for sequence in &erased {
            assert!(store.remove(*sequence, true).unwrap().is_some());
        }
        (200..210).for_each(|round| checkpoint(&mut store, round).unwrap());
        for sequence in first..first + 100 {
            let expected = form != Form::Encrypted && !erased.contains(&sequence);
            assert_eq!(shows(sequence), expected, "{form:?}: {sequence}");
        }
        let rest = held.len() + 100 - erased.len();
        assert_eq!(messages(&store).len(), rest);
        drop(store);
        let (store, recovered) = open(&disk, form).unwrap();
        assert_eq!((recovered.damage, messages(&store).len()), (vec![], rest));
    }
}

#[test]
fn an_encrypted_store_has_no_plaintext_on_disk() {
    let disk = FaultDisk::new(1);
    let (mut store, _) = open(&disk, Form::Encrypted).unwrap();
    for round in 1..20 {
        change(&mut store, &mut Random(round), 30).unwrap();
        checkpoint(&mut store, round).unwrap();
        // The first write after opening must be encrypted too.
        drop(store);
        store = open(&disk, Form::Encrypted).unwrap().0;
        change(&mut store, &mut Random(round + 100), 5).unwrap();
    }
    for path in disk.files() {
        let bytes = disk.read(&path).unwrap();
        for word in [&b"payload"[..], b"subject", b"NATS/1.0", b"consumer", b"state at"] {
            assert!(!bytes.windows(word.len()).any(|window| window == word), "{}", path.display());
        }
    }
}

#[test]
fn keys_rotate_and_a_missing_key_is_named() {
    let (disk, held) = filled(Form::Encrypted);
    let open = |current: Option<(&str, Option<&str>)>| {
        let mut options = options(Form::Encrypted);
        options.keyring = current.map(|(current, previous)| keyring(current, previous));
        FileStore::open(Arc::new(disk.clone()), Path::new(DIR), options)
    };
    for wrong in [None, Some(("second", None)), Some(("second", Some("third")))] {
        let error = open(wrong).unwrap_err().to_string();
        assert!(error.contains("key"), "{error}");
    }
    let (mut store, recovered) = open(Some(("second", Some("first")))).unwrap();
    assert_eq!((recovered.damage, messages(&store).len()), (vec![], held.len()));
    drop(store);
    // The server stopped before a checkpoint, so the next start still needs one.
    store = open(Some(("second", None))).unwrap().0;
    assert!(store.wants_checkpoint());
    checkpoint(&mut store, 50).unwrap();
    drop(store);
    // The old key is no longer needed, even for the copy in the checkpoint.
    assert!(disk.vanish(&PathBuf::from(DIR).join("key")));
    let (store, recovered) = open(Some(("second", None))).unwrap();
    assert_eq!((recovered.damage, messages(&store).len()), (vec![], held.len()));
}

/// A store with encrypted blocks and no checkpoint. Every sync fails until then.
fn unsynced() -> (FaultDisk, usize) {
    let disk = FaultDisk::new(1);
    // The server makes the directory of all streams durable when it starts.
    let streams = Path::new(DIR).parent().unwrap();
    disk.create_dir_all(streams).unwrap();
    streams.ancestors().for_each(|dir| disk.sync_dir(dir).unwrap());
    // Its entropy differs from that of later starts, so they cannot create the same key.
    let entropy = Arc::new(SeededEntropy::new(8));
    let keyring = Keyring::new(Cipher::ChaCha20Poly1305, MasterKey::new(b"first"), None, entropy);
    let options = FileOptions { keyring: Some(Arc::new(keyring)), ..options(Form::Encrypted) };
    let (mut store, _) = FileStore::open(Arc::new(disk.clone()), Path::new(DIR), options).unwrap();
    disk.inject(Rule::new(Operation::Sync, Effect::Fail(EIO)));
    (0..200).for_each(|_| append_next(&mut store));
    disk.clear_rules();
    assert!(files(&disk, ".blk").len() > 1);
    (disk, messages(&store).len())
}

#[test]
fn the_first_encrypted_blocks_need_no_sync_and_are_readable_after_a_crash() {
    let (disk, appended) = unsynced();
    let (mut store, _) = open(&disk, Form::Encrypted).unwrap();
    let salvaged = messages(&store);
    assert!((appended / 2..=appended).contains(&salvaged.len()), "{} of {appended}", salvaged.len());
    checkpoint(&mut store, 1).unwrap();
    drop(store);
    disk.crash(Loss::Everything);
    assert_eq!((files(&disk, "key").len(), files(&disk, "key.new").len()), (1, 0));
}

#[test]
fn a_store_that_lost_its_unsynced_key_stays_encrypted() {
    for is_torn in [false, true] {
        let (disk, _) = unsynced();
        let key = PathBuf::from(DIR).join("key.new");
        assert!(if is_torn { disk.alter(&key, |bytes| bytes.fill(0)) } else { disk.vanish(&key) });
        let (mut store, recovered) = open(&disk, Form::Encrypted).unwrap();
        assert!(!recovered.damage.is_empty() && messages(&store).is_empty());
        append_next(&mut store);
        checkpoint(&mut store, 1).unwrap();
        drop(store);
        assert_eq!(messages(&open(&disk, Form::Encrypted).unwrap().0).len(), 1);
        let error = open(&disk, Form::Plain).unwrap_err().to_string();
        assert!(error.contains("no key is configured"), "{error}");
    }
}

#[test]
fn the_space_of_deleted_messages_is_reclaimed() {
    for form in FORMS {
        let disk = FaultDisk::new(1);
        let (mut store, _) = open(&disk, form).unwrap();
        for sequence in 1..=3000 {
            append(&mut store, sequence).unwrap();
            if sequence > 20 && (sequence - 20) % 100 != 0 {
                store.remove(sequence - 20, false).unwrap();
            }
            if sequence % 50 == 0 {
                checkpoint(&mut store, sequence).unwrap();
            }
        }
        (3001..3020).for_each(|round| checkpoint(&mut store, round).unwrap());
        let bytes = store.state().bytes;
        assert_eq!(store.state().messages, 49);
        assert!(disk.used() < bytes * 4 + 20_000, "{form:?}: {} bytes of disk for {bytes}", disk.used());
        // Of 150 blocks, one of each size is left, because only similar ones are merged.
        let blocks = disk.files().into_iter().filter(|path| path.extension() == Some("blk".as_ref())).count();
        assert!(blocks <= 150_usize.ilog2() as usize, "{form:?}: {:?}", disk.files());
        assert!(disk.files().len() <= 2 * blocks + 2, "{form:?}: {:?}", disk.files());
        check_counters(&store);
    }
}

/// For one of these run lengths, compression saves exactly the bytes that encryption adds.
#[test]
fn an_encrypted_chunk_as_long_as_its_records_survives_an_erasure() {
    for equal in 0..100 {
        let (disk, mut random) = (FaultDisk::new(1), Random(1));
        let (mut store, _) = open(&disk, Form::Encrypted).unwrap();
        for (sequence, equal) in [(1, equal), (2, 0), (3, 0)] {
            let mut payload = vec![b'z'; equal];
            payload.extend((0..500).map(|_| random.below(256) as u8));
            let (timestamp, expiry) = (Timestamp(1), Expiry::MaxAge);
            store
                .append(Append {
                    sequence,
                    timestamp,
                    subject: b"s",
                    headers: b"",
                    payload: &payload,
                    expiry,
                })
                .unwrap();
        }
        store.remove(2, true).unwrap();
        checkpoint(&mut store, 1).unwrap();
        let (store, recovered) = open(&disk, Form::Encrypted).unwrap();
        assert_eq!((messages(&store).len(), recovered.damage), (2, Vec::new()), "{equal}");
    }
}
