//! Tests of when the file store frees the space of deleted messages.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::path::Path;
use std::sync::Arc;

use crate::file_common::{DIR, FORMS, Form, append, checkpoint, content, open, options};
use store::disk::fault::{FaultDisk, Loss};
use store::disk::{Disk, Open};
use store::stream::{BLOCK_BYTES_DEFAULT, FileOptions, FileStore, StreamStore};

fn block_bytes(disk: &FaultDisk) -> u64 {
    let blocks = disk.list(Path::new(DIR)).unwrap().into_iter().filter(|name| name.ends_with(".blk"));
    blocks.map(|name| disk.open(&Path::new(DIR).join(name), Open::Read).unwrap().len().unwrap()).sum()
}

#[test]
fn a_small_stream_does_not_keep_a_block_of_deleted_messages() {
    let disk = FaultDisk::new(1);
    let options = FileOptions { block_bytes: BLOCK_BYTES_DEFAULT, ..options(Form::Plain) };
    let (mut store, _) = FileStore::open(Arc::new(disk.clone()), Path::new(DIR), options).unwrap();
    (1..=2000).for_each(|sequence| append(&mut store, sequence).unwrap());
    store.purge(1998, &mut |_| {}).unwrap();
    let before = content(&store);
    (1..=2).for_each(|applied| checkpoint(&mut store, applied).unwrap());
    assert!(block_bytes(&disk) < 1000, "{} bytes", block_bytes(&disk));
    disk.crash(Loss::Random);
    assert_eq!(content(&open(&disk, Form::Plain).unwrap().0), before);
}

#[test]
fn requested_compactions_rewrite_mostly_live_blocks_and_come_to_an_end() {
    for form in FORMS {
        let disk = FaultDisk::new(1);
        let (mut store, _) = open(&disk, form).unwrap();
        (1..=300).for_each(|sequence| append(&mut store, sequence).unwrap());
        (4..=300).step_by(4).for_each(|sequence| _ = store.remove(sequence, false).unwrap());
        checkpoint(&mut store, 1).unwrap();
        let (before, bytes) = (content(&store), block_bytes(&disk));
        for applied in 2..20 {
            store.request_compaction(true);
            checkpoint(&mut store, applied).unwrap();
        }
        assert_eq!(store.reclaimable_bytes(true), 0);
        assert!(block_bytes(&disk) < bytes * 9 / 10, "{} of {bytes} bytes", block_bytes(&disk));
        disk.crash(Loss::Random);
        assert_eq!(content(&open(&disk, form).unwrap().0), before);
    }
}
