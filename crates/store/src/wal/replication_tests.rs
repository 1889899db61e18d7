//! Tests of descriptors, relocation, positions, damage attribution and transient errors.

use std::path::Path;

use super::tests::{ONE, TWO, entry, open, state_and_entries, with_pinned_segments};
use super::*;
use crate::disk::fault::{EIO, ENOSPC, Effect, FaultDisk, Loss, Operation, Rule};

const FIRST_SEGMENT: &str = "/log/0000000000000001.wal";

fn offset_of(disk: &FaultDisk, text: &[u8]) -> u64 {
    let bytes = disk.read(Path::new(FIRST_SEGMENT)).unwrap();
    bytes.windows(text.len()).position(|window| window == text).unwrap() as u64
}

fn suspects_after_flip(disk: &FaultDisk, text: &[u8]) -> Option<Vec<GroupId>> {
    let disk = disk.fork(1);
    assert!(disk.flip_bit(Path::new(FIRST_SEGMENT), offset_of(&disk, text) * 8));
    let report = open(&disk, 2).1;
    assert_eq!(report.damage.len(), 1);
    assert_eq!(open(&disk, 3).1.suspects, report.suspects, "the next start finds the same");
    report.suspects
}

#[test]
fn relocation_frees_segments_and_survives_a_crash_at_any_point() {
    for change in 1.. {
        let disk = FaultDisk::new(change);
        let mut wal = with_pinned_segments(&disk);
        let before = state_and_entries(&wal, ONE);
        disk.crash_at(change);
        let freed = wal.relocate(ONE).and_then(|()| wal.recycle());
        if let Ok(freed) = freed {
            assert_eq!((freed, &state_and_entries(&wal, ONE)), (5, &before));
        }
        disk.crash(Loss::Random);
        for seed in 2..4 {
            let (mut wal, report) = open(&disk, seed);
            assert_eq!((&state_and_entries(&wal, ONE), report.suspects), (&before, Some(vec![])), "{change}");
            wal.relocate(ONE).unwrap();
            wal.recycle().unwrap();
        }
        if freed.is_ok() {
            break;
        }
    }
}

#[test]
fn a_read_error_abandons_a_relocation_and_the_group_continues() {
    let disk = FaultDisk::new(1);
    let (mut wal, _) = open(&disk, 1);
    let second_term =
        |index| Record::Entry { group: ONE, index, term: 2, is_membership: true, payload: b"x" };
    entry(&mut wal, ONE, 1, b"x");
    wal.append(second_term(2)).unwrap();
    wal.sync().unwrap();
    disk.inject(Rule::new(Operation::Read, Effect::Fail(EIO)).after(1).once());
    wal.relocate(ONE).unwrap_err();
    wal.append(second_term(3)).unwrap();
    wal.sync().unwrap();
    assert_eq!(state_and_entries(&wal, ONE).1.len(), 3);
    assert_eq!(state_and_entries(&open(&disk, 2).0, ONE), state_and_entries(&wal, ONE));
}

#[test]
fn a_descriptor_is_limited_and_survives_being_set_aside() {
    let disk = FaultDisk::new(1);
    let mut wal = with_pinned_segments(&disk);
    let bytes = vec![7; DESCRIPTOR_BYTES_MAX + 1];
    let refused = wal.append(Record::Descriptor { group: ONE, bytes: &bytes });
    assert!(matches!(refused, Err(Error::TooLarge { limit: DESCRIPTOR_BYTES_MAX, .. })));
    wal.append(Record::Descriptor { group: ONE, bytes: &bytes[1..] }).unwrap();
    assert!(wal.set_aside(ONE).unwrap());
    wal.recycle().unwrap();
    let damaged = disk.fork(1);
    assert_eq!(open(&disk, 2).0.group(ONE).unwrap().descriptor.unwrap(), bytes[1..]);
    assert!(damaged.flip_bit(Path::new("/log/0000000000000001.aside"), 8000));
    assert_eq!(open(&damaged, 2).1.suspects, Some(vec![ONE]));
}

#[test]
fn a_truncated_wal_ends_below_its_position_however_often_it_is_opened() {
    let disk = FaultDisk::new(1);
    let (mut wal, _) = open(&disk, 1);
    entry(&mut wal, ONE, 1, b"kept");
    wal.sync().unwrap();
    let first = wal.position();
    entry(&mut wal, ONE, 2, b"cut off");
    wal.flush().unwrap();
    assert_eq!(wal.position(), first);
    wal.mark().unwrap();
    assert!(wal.position() > first);
    assert_eq!(open(&disk.fork(1), 2).1.end, wal.position());
    assert!(disk.truncate(Path::new(FIRST_SEGMENT), offset_of(&disk, b"cut off")));
    for seed in 2..5 {
        assert_eq!(open(&disk, seed).1.end, first);
    }
}

#[test]
fn only_groups_that_need_a_lost_record_are_suspects() {
    let disk = FaultDisk::new(1);
    let (mut wal, _) = open(&disk, 1);
    wal.append(Record::Descriptor { group: ONE, bytes: b"replaced" }).unwrap();
    wal.append(Record::Descriptor { group: ONE, bytes: b"current" }).unwrap();
    entry(&mut wal, ONE, 1, b"stale");
    entry(&mut wal, ONE, 2, b"stale");
    entry(&mut wal, ONE, 1, b"truncates");
    wal.release(ONE, 1, 1).unwrap();
    entry(&mut wal, TWO, 1, b"released");
    entry(&mut wal, TWO, 2, b"last entry");
    wal.sync().unwrap();
    wal.release(TWO, 1, 1).unwrap();
    wal.sync().unwrap();
    assert_eq!(suspects_after_flip(&disk, b"last entry"), None, "no summary yet");
    wal.mark().unwrap();
    assert_eq!(suspects_after_flip(&disk, b"replaced"), Some(vec![]));
    assert_eq!(suspects_after_flip(&disk, b"released"), Some(vec![]));
    assert_eq!(suspects_after_flip(&disk, b"current"), Some(vec![ONE]));
    assert_eq!(suspects_after_flip(&disk, b"truncates"), Some(vec![ONE]));
    assert_eq!(suspects_after_flip(&disk, b"last entry"), Some(vec![TWO]));
}

/// Runs a call, and repeats it if it fails transiently. Returns whether it did.
fn repeat(wal: &mut Wal, call: impl Fn(&mut Wal) -> Result<(), Error>) -> bool {
    let Err(error) = call(wal) else { return false };
    assert!(error.is_transient(), "{error}");
    wal.resume().unwrap();
    call(wal).unwrap();
    true
}

#[test]
fn every_call_can_be_repeated_after_a_transient_error() {
    for operation in
        [Operation::Open, Operation::Create, Operation::Write, Operation::Rename, Operation::Remove]
    {
        let mut repeats = 0;
        for after in 0..60 {
            let disk = FaultDisk::new(after);
            let mut wal = with_pinned_segments(&disk);
            let (state, mut expected) = state_and_entries(&wal, ONE);
            let last =
                Entry { index: state.entries.end, term: 1, is_membership: false, payload: "last".into() };
            disk.inject(Rule::new(operation, Effect::Fail(ENOSPC)).after(after).once());
            let repeated = [
                repeat(&mut wal, |wal| wal.relocate(ONE)),
                repeat(&mut wal, |wal| wal.set_aside(ONE).map(drop)),
                repeat(&mut wal, |wal| wal.recycle().map(drop)),
                repeat(&mut wal, |wal| wal.append(last.record(ONE))),
                repeat(&mut wal, Wal::renew),
                repeat(&mut wal, Wal::mark),
            ];
            repeats += u32::from(repeated.contains(&true));
            expected.push(last);
            disk.clear_rules();
            disk.crash(Loss::Random);
            let (wal, report) = open(&disk, 2);
            assert_eq!(report.suspects, Some(vec![]), "{operation:?} {after}");
            assert!(state_and_entries(&wal, ONE).1 == expected, "{operation:?} {after}");
        }
        assert!(repeats > 0, "{operation:?}");
    }
}

#[test]
fn a_failed_sync_is_final_even_if_the_disk_was_only_full() {
    for operation in [Operation::Sync, Operation::SyncDirectory] {
        let disk = FaultDisk::new(1);
        let (mut wal, _) = open(&disk, 1);
        entry(&mut wal, ONE, 1, b"x");
        disk.inject(Rule::new(operation, Effect::Fail(ENOSPC)).once());
        assert!(!wal.renew().unwrap_err().is_transient());
        assert!(matches!(wal.resume(), Err(Error::Failed { .. })));
    }
}
