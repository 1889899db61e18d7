//! Invariants of the MQTT parser and of the conversions that its output goes through.

use protocol::mqtt::encode::{Content, Encoder, Flags};
use protocol::mqtt::headers::{Exchange, Metadata, PROPERTIES_BYTES_MAX};
use protocol::mqtt::properties::{Properties, Value};
use protocol::mqtt::topic::{self, Topic};
use protocol::mqtt::{Limits, Packet, Publish, Qos, Version, connect_version, parse, sparkplug};
use protocol::{Step, stamp};

/// No prefix of a packet is a packet or an error, and accepted messages survive the way to a subscriber.
pub(crate) fn check(data: &[u8]) {
    for version in [None, Some(Version::V311), Some(Version::V5)] {
        let (limits, mut rest) = (Limits { version, payload_max: 4096 }, data);
        while let Ok(Step::Op { op, consumed }) = parse(rest, limits) {
            for length in [0, 1, consumed / 2, consumed - 1] {
                let early = parse(&rest[..length], limits);
                assert!(matches!(early, Ok(Step::NeedMore { hint }) if hint == 0 || hint == consumed));
            }
            match op {
                Packet::Connect(connect) => {
                    assert_eq!(connect_version(rest), Some(connect.version));
                    connect.will.iter().for_each(|will| check_properties(will.properties.get()));
                }
                Packet::Publish(publish) => check_publish(&publish, version.unwrap()),
                Packet::Subscribe(_, filters) => {
                    for subject in
                        filters.iter().filter_map(|filter| topic::filter_to_subject(&filter.name).ok())
                    {
                        assert!(subject::is_valid(subject.as_bytes()));
                    }
                }
                _ => {}
            }
            rest = &rest[consumed..];
        }
    }
    connect_version(data);
    if let Ok(properties) = Properties::of_message(data) {
        check_properties(properties);
    }
    check_headers(data);
    if let Some(topic) = Topic::new(data) {
        let mut name = Vec::new();
        topic.write(&mut name);
        assert_eq!(name.len(), 2 + topic.size());
    }
}

fn check_publish(publish: &Publish<'_>, version: Version) {
    if let Some(stamped) = sparkplug::with_timestamp(publish.payload, 1 << 40) {
        assert_eq!(sparkplug::with_timestamp(&stamped, 1 << 40).as_ref(), Some(&stamped));
    }
    let mut subject = Vec::new();
    if topic::to_subject(publish.topic, &mut subject).is_err() {
        return;
    }
    assert!(subject::is_literal(&subject));
    check_properties(publish.properties);
    let metadata = Metadata { properties: publish.properties.forwarded(), ..Metadata::default() };
    let (qos, id, retain) = (publish.qos, publish.id, publish.retain);
    let headers = &metadata.live_block(qos, retain);
    let content = Content { subject: &subject, headers, payload: publish.payload, exchange: Exchange::None };
    let packet = Encoder::new(version).publish(&content, Flags { qos, id, retain, ..Flags::PLAIN }, || 0);
    assert_eq!(packet.is_none(), version == Version::V5 && topic::disallowed(publish.topic).is_some());
    let Some(bytes) = packet.map(|packet| packet.to_vec()) else { return };
    let read = parse(&bytes, Limits { version: Some(version), payload_max: usize::MAX });
    let Ok(Step::Op { op: Packet::Publish(read), consumed }) = read else { panic!("{read:?}") };
    assert_eq!(consumed, bytes.len());
    // Sparkplug changes the flags or the payload on purpose.
    if sparkplug::kind(&subject).is_none() {
        assert_eq!(read, Publish { properties: read.properties, ..*publish });
        let forwarded = metadata.properties.get();
        let is_stamp = |(_, value)| matches!(value, Value::Pair(name, _) if stamp::is_name(name.as_bytes()));
        if forwarded.disallowed().is_none() && !forwarded.iter().any(is_stamp) {
            assert_eq!(read.properties, forwarded);
        } else {
            // Stamps and properties with control characters are left out, and the rest keep their order.
            let mut sent = forwarded.iter();
            assert!(read.properties.iter().all(|property| sent.any(|other| other == property)));
            assert_eq!(read.properties.disallowed(), None);
        }
    }
}

/// Properties survive in headers, and add none that a server acts on.
fn check_properties(properties: Properties<'_>) {
    let metadata = Metadata { properties: properties.forwarded(), ..Metadata::default() };
    let block = metadata.live_block(Qos::AtMostOnce, false);
    if properties.as_bytes().len() <= PROPERTIES_BYTES_MAX {
        assert_eq!(Metadata::read(&block), metadata);
    }
    let text = str::from_utf8(&block).unwrap().to_ascii_lowercase();
    for line in text.split(['\r', '\n']).skip(1) {
        assert!(!line.starts_with("nats-") && !line.starts_with("kv-"), "{line}");
    }
    assert!(text.matches("\nnmqtt-").count() <= 2);
}

/// Whatever a NATS client sends as headers or as its reply subject, the subscriber gets a valid packet.
fn check_headers(data: &[u8]) {
    for exchange in [Exchange::None, Exchange::ImportedRequest(data), Exchange::Response(Some(b"1"))] {
        let content = Content { subject: b"a", headers: data, payload: b"", exchange };
        let bytes = Encoder::new(Version::V5).publish(&content, Flags::PLAIN, || 1 << 40).unwrap().to_vec();
        let read = parse(&bytes, Limits { version: Some(Version::V5), payload_max: usize::MAX });
        assert!(matches!(read, Ok(Step::Op { consumed, .. }) if consumed == bytes.len()), "{read:?}");
    }
}
