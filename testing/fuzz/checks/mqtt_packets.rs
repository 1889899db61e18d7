//! Invariants of the MQTT parser and of the conversions that its output goes through.

use protocol::Step;
use protocol::mqtt::encode::{self, Flags};
use protocol::mqtt::topic::{self, Topic};
use protocol::mqtt::{Limits, Packet, Publish, parse, sparkplug};

/// No prefix of a packet is a packet or an error, and accepted topics survive the way to a subscriber.
pub(crate) fn check(data: &[u8]) {
    for is_connected in [false, true] {
        let (limits, mut rest) = (Limits { is_connected, payload_max: 4096 }, data);
        while let Ok(Step::Op { op, consumed }) = parse(rest, limits) {
            for length in [0, 1, consumed / 2, consumed - 1] {
                let early = parse(&rest[..length], limits);
                assert!(matches!(early, Ok(Step::NeedMore { hint }) if hint == 0 || hint == consumed));
            }
            match op {
                Packet::Publish(publish) => check_publish(&publish),
                Packet::Subscribe(_, filters) => {
                    for subject in filters.iter().filter_map(|(name, _)| topic::filter_to_subject(name).ok())
                    {
                        assert!(subject::is_valid(subject.as_bytes()));
                    }
                }
                _ => {}
            }
            rest = &rest[consumed..];
        }
    }
    if let Some(topic) = Topic::new(data) {
        let mut name = Vec::new();
        topic.write(&mut name);
        assert_eq!(name.len(), 2 + topic.size());
    }
}

fn check_publish(publish: &Publish<'_>) {
    if let Some(stamped) = sparkplug::with_timestamp(publish.payload, 1 << 40) {
        assert_eq!(sparkplug::with_timestamp(&stamped, 1 << 40).as_ref(), Some(&stamped));
    }
    let mut subject = Vec::new();
    if topic::to_subject(publish.topic, &mut subject).is_err() {
        return;
    }
    assert!(subject::is_literal(&subject));
    let topic = Topic::new(&subject).unwrap();
    let flags = Flags { qos: publish.qos, id: publish.id, is_duplicate: false, retain: publish.retain };
    let mut bytes = Vec::new();
    encode::publish_header(&mut bytes, &topic, flags, publish.payload.len());
    bytes.extend_from_slice(publish.payload);
    let read = parse(&bytes, Limits { is_connected: true, payload_max: usize::MAX });
    assert_eq!(read, Ok(Step::Op { op: Packet::Publish(*publish), consumed: bytes.len() }));
}
