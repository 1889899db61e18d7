//! Tar backups written by nats-server 2.10.29 and 2.14.10 from encrypted stores.
//!
//! Message `n` has the body `n`, a space and 3,000 `x`; odd ones have the message id `n`. The expected values
//! are those that the servers reported.

use api::jetstream::stream::StreamConfig;
use jetstream::Stream;
use jetstream::snapshot::{Packer, Unpacker};

use crate::snapshot::{config, make, world};

/// 40 messages on `r.<n % 4>` in compressed blocks. Purged below 4 and on `r.2`; 7 and 40 deleted, 21 erased.
const DELETES: [&[u8]; 2] = [include_bytes!("deletes-2.10.tar.s2"), include_bytes!("deletes-2.14.tar.s2")];
/// 20 writes to four keys without history.
const BUCKET: [&[u8]; 2] = [include_bytes!("bucket-2.10.tar.s2"), include_bytes!("bucket-2.14.tar.s2")];
/// Five messages, all purged.
const PURGED: [&[u8]; 2] = [include_bytes!("purged-2.10.tar.s2"), include_bytes!("purged-2.14.tar.s2")];

/// The live sequences, after checking their content.
fn sequences(stream: &Stream) -> Vec<u64> {
    let messages = (1..=stream.state().last_sequence).filter_map(|n| stream.store().load(n).unwrap());
    let checked = messages.map(|message| {
        let n = message.sequence;
        assert_eq!(message.payload, format!("{n} {}", "x".repeat(3000)));
        assert_eq!(message.headers, format!("NATS/1.0\r\nNats-Msg-Id: {n}\r\n\r\n").repeat(n as usize % 2));
        n
    });
    checked.collect()
}

fn unpack(backup: &[u8]) -> Vec<u8> {
    let (mut unpacker, mut tar) = (Unpacker::default(), Vec::new());
    unpacker.push(backup);
    while unpacker.next(&mut tar).unwrap() {}
    tar
}

/// Packs in small frames, so that headers and records span several.
fn pack(tar: &[u8]) -> Vec<u8> {
    let (mut packer, mut backup) = (Packer::default(), Vec::new());
    for piece in tar.chunks(333) {
        packer.write(piece, &mut backup);
        packer.flush(&mut backup);
    }
    backup
}

#[test]
fn messages_deletions_and_consumers_are_restored() {
    for backup in DELETES.into_iter().flat_map(|backup| [backup.to_vec(), pack(&unpack(backup))]) {
        // The limit is exact, so deleted messages would push out live ones if they counted.
        let stream = make(&mut world(), StreamConfig { max_msgs: 25, ..config() }, &backup, 100).unwrap();
        assert_eq!(
            sequences(&stream),
            Vec::from_iter((4..40).filter(|n| n % 4 != 2 && ![7, 21].contains(n)))
        );
        assert_eq!((stream.state().last_sequence, stream.state().subjects), (40, 3));
        let state = |name: &str| {
            let consumer = stream.consumer(name).unwrap();
            consumer.document(consumer.ack_floor(), 40).state.unwrap()
        };
        // This name needs a PAX header.
        let busy = state(&format!("ü{}", "c".repeat(120)));
        assert_eq!(
            (busy.delivered.consumer_seq, busy.delivered.stream_seq, busy.ack_floor.stream_seq),
            (5, 9, 4)
        );
        assert_eq!(
            (Vec::from_iter(busy.pending.into_keys()), busy.redelivered),
            (vec![5, 9], [(5, 1)].into())
        );
        assert_eq!(state("idle").delivered.consumer_seq, 0);
    }
}

#[test]
fn overwritten_values_and_purged_messages_stay_deleted() {
    for (backups, live, last) in [(BUCKET, &[2, 18, 19, 20][..], 20), (PURGED, &[], 5)] {
        for backup in backups {
            let stream = make(&mut world(), config(), backup, 100).unwrap();
            assert_eq!((&sequences(&stream)[..], stream.state().last_sequence), (live, last));
        }
    }
}

#[test]
fn truncated_backups_links_and_foreign_paths_are_refused() {
    let tar = unpack(BUCKET[1]);
    let refusal = |tar: &[u8]| make(&mut world(), config(), &pack(tar), 1000).unwrap_err().to_string();
    assert_eq!(refusal(&tar[..tar.len() - 1024]), "EOF");
    let header = memchr::memmem::rfind(&tar, b"meta.sum").unwrap();
    for (offset, patch, reason) in [
        (0, "../../etc", "unexpected content"),
        (0, "/meta.sum", "no such file"),
        (0, "errors.txt", "the backup is incomplete"),
        (124, "7777777777\0", "exceed the limit"),
        (156, "2", "not a regular file"),
    ] {
        let mut tar = tar.clone();
        tar[header + offset..][..patch.len()].copy_from_slice(patch.as_bytes());
        assert!(refusal(&tar).contains(reason), "{patch}: {}", refusal(&tar));
    }
}
