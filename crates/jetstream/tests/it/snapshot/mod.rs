//! Backup and restore: archives of nats-server and of Myelin, damaged archives, and limits.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod legacy;
mod round_trip;

use std::sync::Arc;

use api::jetstream::stream::{Storage, StreamConfig};
use bytes::Bytes;
use jetstream::effect::Effects;
use jetstream::facts::Identity;
use jetstream::limits::{AccountLimits, Limits, TierLimits};
use jetstream::snapshot::archive::MAGIC;
use jetstream::snapshot::{Entry, Packer};
use jetstream::stream::Input;
use jetstream::stream::backup::Image;
use jetstream::stream::restore::{Restore, RestoreError};
use jetstream::{Outside, Publish, Stream};
use store::Timestamp;
use store::stream::{MemoryStore, Recovered};

/// An archive that nats-server 2.15.1 wrote, with S2's repeat codes. It has the sequences 1 to 12 except 5,
/// and a consumer with six pending acks.
const REFERENCE: &[u8] = include_bytes!("reference.arc.s2");
const NOW: Timestamp = Timestamp(1_900_000_000_000_000_000);

struct World {
    limits: Limits,
}

impl Outside for World {
    fn now(&self) -> Timestamp {
        NOW
    }

    fn has_receiver(&self, subject: &[u8], _group: &[u8]) -> bool {
        self.has_interest(subject)
    }

    fn has_interest(&self, _subject: &[u8]) -> bool {
        false
    }

    fn random(&mut self) -> u64 {
        7
    }

    fn limits(&self) -> &Limits {
        &self.limits
    }
}

fn world() -> World {
    World { limits: Limits::default() }
}

fn config() -> StreamConfig {
    StreamConfig {
        name: "R".to_owned(),
        subjects: vec!["r.>".to_owned()],
        storage: Storage::Memory,
        num_replicas: 1,
        max_consumers: -1,
        max_msgs: -1,
        max_bytes: -1,
        max_msgs_per_subject: -1,
        max_msg_size: -1,
        duplicate_window: api::duration::Nanos(i64::MAX),
        ..StreamConfig::default()
    }
}

fn restore(config: StreamConfig) -> Restore {
    let identity = Identity {
        account: "A".into(),
        name: "R".into(),
        group: 20,
        domain: None,
        created: Timestamp(1),
        early_config_version: None,
    };
    let stream = Stream::new(identity, config, Box::new(MemoryStore::new()), Recovered::default()).unwrap();
    Restore::new(stream, 1 << 20)
}

fn make(world: &mut World, config: StreamConfig, archive: &[u8], cut: usize) -> Result<Stream, RestoreError> {
    let mut restore = restore(config);
    let mut made = archive.chunks(cut).try_for_each(|piece| {
        restore.push(piece);
        while restore.advance(world)? {}
        Ok(())
    });
    if made.is_ok() {
        made = restore.finish(world);
    }
    if made.is_err() {
        restore.cancel(world);
    }
    made.map(|()| restore.into_stream())
}

pub(crate) fn entries(image: &mut Image, stream: &mut Stream) -> Vec<Entry> {
    let mut entries = vec![image.state_entry(1).unwrap()];
    entries.extend((0..image.consumers()).map(|number| image.consumer_entry(number, 1).unwrap()));
    let batch = || Some(image.next_messages(stream, 500).unwrap()).filter(|batch| !batch.is_empty());
    entries.extend(std::iter::from_fn(batch).flatten());
    entries.push(Entry::default());
    entries
}

pub(crate) fn pack(entries: &[Entry]) -> Vec<u8> {
    let mut content = MAGIC.to_vec();
    for entry in entries {
        entry.encode_head(&mut content);
        content.extend_from_slice(&entry.headers);
        content.extend_from_slice(&entry.payload);
    }
    let (mut packer, mut out) = (Packer::default(), Vec::new());
    packer.write(&content, &mut out);
    packer.flush(&mut out);
    out
}

fn message(sequence: u64, subject: &str, headers: &str, payload: &str) -> Entry {
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    Entry { name: bytes(subject), timestamp: 5, sequence, headers: bytes(headers), payload: bytes(payload) }
}

fn document(name: &str, json: &str) -> Entry {
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    Entry { name: bytes(name), payload: bytes(json), ..Entry::default() }
}

fn state(messages: u64, first: u64, last: u64, consumers: u64) -> Entry {
    let json = format!(
        r#"{{"messages":{messages},"bytes":0,"first_seq":{first},"last_seq":{last},"last_ts":"2026-01-01T00:00:00Z","consumer_count":{consumers}}}"#
    );
    document("state.json", &json)
}

#[test]
fn an_archive_of_nats_server_is_restored_in_chunks_of_any_size() {
    for cut in [1, 100, REFERENCE.len()] {
        let mut world = world();
        let stream = make(&mut world, config(), REFERENCE, cut).unwrap();
        let state = stream.state();
        assert_eq!((state.messages, state.first_sequence, state.last_sequence), (11, 1, 12));
        let third = stream.store().load(3).unwrap().unwrap();
        assert_eq!(
            (&third.subject[..], &third.headers[..]),
            (&b"r.0"[..], &b"NATS/1.0\r\nNats-Msg-Id: id-3\r\n\r\n"[..])
        );
        assert!(stream.store().load(5).unwrap().is_none());
        let consumer = stream.consumer("D").unwrap();
        assert_eq!((consumer.delivered().stream, consumer.delivered().consumer), (6, 6));
        assert_eq!(consumer.ack_floor().stream, 0);
        assert_eq!(world.limits.account_usage.used(Storage::Memory), state.bytes);
        assert_eq!(world.limits.account_usage.consumers(), 1);
    }
}

#[test]
fn a_backup_round_trips() {
    let mut world = world();
    let mut stream = make(&mut world, config(), REFERENCE, 1000).unwrap();
    let mut image = Image::new(&mut stream, true).unwrap();
    let written = entries(&mut image, &mut stream);
    assert_eq!((image.consumers(), written.len()), (1, 1 + 1 + 11 + 1));
    let mut again = make(&mut world, config(), &pack(&written), 333).unwrap();
    assert_eq!(entries(&mut Image::new(&mut again, true).unwrap(), &mut again), written);
    assert_eq!(Image::new(&mut again, false).unwrap().state_entry(1).unwrap().payload, {
        let json = String::from_utf8(written[0].payload.to_vec()).unwrap();
        Bytes::from(json.replace(r#""consumer_count":1"#, r#""consumer_count":0"#))
    });
}

#[test]
fn a_backup_keeps_messages_deleted_meanwhile_unless_they_are_erased() {
    assert_eq!(backup_during_delete(false), (11, 12));
    assert_eq!(backup_during_delete(true), (10, 12));
}

/// Returns the number of messages in the backup and its last sequence.
fn backup_during_delete(erase: bool) -> (u64, u64) {
    let mut world = world();
    let mut stream = make(&mut world, config(), REFERENCE, 1000).unwrap();
    let mut image = Image::new(&mut stream, true).unwrap();
    let mut effects = Effects::default();
    stream.lead(&mut world, &mut effects);
    let request = jetstream::Request::DeleteMessage { sequence: 7, erase };
    stream.step(&mut world, &mut effects, Input::Request(jetstream::Token::Reply(1), request));
    let publish = Publish {
        subject: Bytes::from_static(b"r.9"),
        reply: None,
        headers: Bytes::new(),
        payload: Bytes::from_static(b"later"),
    };
    stream.step(&mut world, &mut effects, Input::Publish(publish));
    let proposal = effects.proposal.split().freeze();
    stream.apply(&mut world, &mut effects, 1, &proposal);
    assert_eq!(stream.state().last_sequence, 13);
    let again = make(&mut world, config(), &pack(&entries(&mut image, &mut stream)), 1000).unwrap();
    let state = again.state();
    (state.messages, state.last_sequence)
}

#[test]
fn ids_of_restored_messages_are_known() {
    let mut world = world();
    let mut stream = make(&mut world, config(), REFERENCE, 1000).unwrap();
    let mut effects = Effects::default();
    stream.lead(&mut world, &mut effects);
    let publish = Publish {
        subject: Bytes::from_static(b"r.1"),
        reply: Some(Bytes::from_static(b"inbox")),
        headers: Bytes::from_static(b"NATS/1.0\r\nNats-Msg-Id: id-12\r\n\r\n"),
        payload: Bytes::new(),
    };
    stream.step(&mut world, &mut effects, Input::Publish(publish));
    let answer = format!("{:?}", effects.queue);
    assert!(effects.proposal.is_empty() && answer.contains("duplicate"), "{answer}");
}

#[test]
fn an_empty_stream_keeps_its_sequences() {
    let mut world = world();
    let archive = pack(&[state(0, 41, 40, 0), Entry::default()]);
    let stream = make(&mut world, config(), &archive, 9).unwrap();
    assert_eq!((stream.state().first_sequence, stream.state().last_sequence), (41, 40));
    // Trailing gaps count too, and bytes after the end are ignored.
    let mut archive = pack(&[state(1, 3, 9, 0), message(4, "a", "", "x"), Entry::default()]);
    archive.extend_from_slice(b"rest");
    let stream = make(&mut world, config(), &archive, 9).unwrap();
    assert_eq!((stream.state().first_sequence, stream.state().last_sequence), (4, 9));
}

#[test]
fn limits_of_the_new_configuration_hold() {
    let mut world = world();
    let few = StreamConfig { max_msgs: 3, ..config() };
    let stream = make(&mut world, few, REFERENCE, 1000).unwrap();
    assert_eq!((stream.state().messages, stream.state().first_sequence), (3, 10));
    let one_each = StreamConfig { max_msgs_per_subject: 1, ..config() };
    assert_eq!(make(&mut world, one_each, REFERENCE, 1000).unwrap().state().messages, 3);
}

#[test]
fn a_restore_respects_the_account_limit() {
    let held = |max: i64| {
        let account = AccountLimits::Flat(TierLimits { memory_bytes_max: max, ..TierLimits::default() });
        let mut world = World { limits: Limits { account, ..Limits::default() } };
        let made = make(&mut world, config(), REFERENCE, 50).map(|stream| stream.state().bytes);
        (made, Arc::clone(&world.limits.account_usage))
    };
    let (enough, _) = held(1 << 20);
    let bytes = enough.unwrap();
    let (refused, usage) = held(i64::try_from(bytes).unwrap() - 1);
    let answer = refused.unwrap_err().answer();
    assert_eq!((answer.err_code, answer.code), (10028, 500));
    assert_eq!((usage.used(Storage::Memory), usage.consumers()), (0, 0));
}

#[test]
fn refusals_name_the_reason() {
    let said = |entries: &[Entry]| {
        let mut world = world();
        let error = make(&mut world, config(), &pack(entries), 1000).unwrap_err();
        assert_eq!(world.limits.account_usage.used(Storage::Memory), 0);
        error.to_string()
    };
    let one = || state(1, 1, 1, 0);
    assert_eq!(said(&[message(1, "a", "", "")]), "expected state.json first");
    assert_eq!(said(&[document("../state.json", "{}")]), "expected state.json first");
    assert!(said(&[document("state.json", "{")]).starts_with("error in state.json: "));
    assert_eq!(said(&[state(1, 9, 7, 0)]), "error in state.json: sequences 9 to 7 are not a valid range");
    assert!(said(&[state(1, 1, u64::MAX, 0)]).ends_with("are not a valid range"));
    assert_eq!(said(&[one()]), "EOF");
    assert_eq!(said(&[one(), document("a", "")]), "expected message sequence");
    assert_eq!(
        said(&[one(), message(1, "a b", "", "")]),
        "message sequence 1 has a subject that is not valid"
    );
    assert_eq!(
        said(&[one(), message(1, "a", "", &"x".repeat(10 << 20))]),
        "message sequence 1 exceeds maximum payload size; raise max_payload to 10485760"
    );
    assert_eq!(
        said(&[one(), message(2, "a", "", ""), message(2, "a", "", "")]),
        "message sequence 2 out of order"
    );
    assert_eq!(
        said(&[one(), message(u64::MAX, "a", "", "")]),
        format!("message sequence {} exceeds the maximum sequence", u64::MAX)
    );
    let with = |name: &str, json: &str| said(&[state(0, 1, 0, 1), document(name, json)]);
    assert_eq!(with("../C", "{}"), r#"expected consumer, found "../C""#);
    assert_eq!(with("consumers/C", "{}"), r#"consumer "C" is missing config"#);
    assert_eq!(with("consumers/C", r#"{"config":{}}"#), r#"consumer "C" is missing state"#);
    let state_of = r#""state":{"delivered":{"consumer_seq":0,"stream_seq":0},"ack_floor":{"consumer_seq":1,"stream_seq":0}}"#;
    assert_eq!(
        with("consumers/C", &format!(r#"{{"config":{{"durable_name":"C"}},{state_of}}}"#)),
        r#"failed to set the state of consumer "C": bad ack floor for consumer"#
    );
    let limited = format!(
        r#"{{"config":{{"durable_name":"C","deliver_policy":"last","opt_start_seq":1,"ack_policy":"explicit"}},{}}}"#,
        r#""state":{"delivered":{"consumer_seq":0,"stream_seq":0},"ack_floor":{"consumer_seq":0,"stream_seq":0}}"#
    );
    assert_eq!(
        with("consumers/C", &limited),
        "failed to add consumer \"C\": consumer delivery policy is deliver last, but optional start sequence is also set (10094)"
    );
    for name in ["../x", "a.b", "a/b", "", "*"] {
        let json = format!(r#"{{"config":{{"durable_name":"{name}"}},"state":{{}}}}"#);
        let refused = with(&format!("consumers/{name}"), &json);
        assert!(refused.starts_with("failed to add consumer"), "{refused}");
    }
    let other = with("consumers/C", r#"{"config":{"durable_name":"D"},"state":{}}"#);
    assert!(other.starts_with(r#"failed to add consumer "C""#), "{other}");
}

#[test]
fn another_format_is_refused_by_name() {
    let mut out = Vec::new();
    let mut packer = Packer::default();
    packer.write(&[b"meta.inf".as_slice(), &[0; 600]].concat(), &mut out);
    packer.flush(&mut out);
    let error = make(&mut world(), config(), &out, 1000).unwrap_err();
    assert_eq!(
        error.answer().description,
        r#"restore failed: "meta.inf" in the tar backup: the tar header is damaged"#
    );
    assert_eq!(make(&mut world(), config(), b"", 1).unwrap_err().answer().description, "restore failed: EOF");
    let cut = make(&mut world(), config(), &REFERENCE[..REFERENCE.len() - 1], 1000).unwrap_err();
    assert_eq!(cut.to_string(), "archive: invalid archive stream");
}

/// An archive with random bytes changed is restored or refused, and the usage stays exact.
#[test]
fn damaged_archives_are_refused_or_whole() {
    let mut world = world();
    let mut stream = make(&mut world, config(), REFERENCE, 1000).unwrap();
    let written = entries(&mut Image::new(&mut stream, true).unwrap(), &mut stream);
    let before = world.limits.account_usage.used(Storage::Memory);
    let mut content = MAGIC.to_vec();
    for entry in &written {
        entry.encode_head(&mut content);
        content.extend_from_slice(&entry.headers);
        content.extend_from_slice(&entry.payload[..entry.payload.len()]);
    }
    let mut seed = 0x9E37_79B9_7F4A_7C15u64;
    let mut random = |bound: usize| {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        (seed % bound as u64) as usize
    };
    let mut refused = 0;
    for _ in 0..2000 {
        let mut damaged = content.clone();
        for _ in 0..=random(3) {
            // The numeric fields are near the start, and the rest is mostly message text.
            let place = if random(2) == 0 { random(damaged.len()) } else { random(900) };
            damaged[place] = random(256) as u8;
        }
        let (mut packer, mut out) = (Packer::default(), Vec::new());
        packer.write(&damaged, &mut out);
        packer.flush(&mut out);
        match make(&mut world, config(), &out, 700) {
            Ok(stream) => {
                let added = world.limits.account_usage.used(Storage::Memory) - before;
                assert_eq!(added, stream.state().bytes);
                let mut stream = stream;
                stream.delete(&mut world, &mut Effects::default());
            }
            Err(_) => refused += 1,
        }
        assert_eq!(world.limits.account_usage.used(Storage::Memory), before);
    }
    assert!(refused > 500, "{refused}");
}
