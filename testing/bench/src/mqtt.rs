//! The few MQTT packets that the cases send and expect.

pub(crate) const PINGREQ: [u8; 2] = [0xC0, 0];
pub(crate) const PINGRESP: [u8; 2] = [0xD0, 0];

/// A version of the protocol, by its level in CONNECT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    V311 = 4,
    V5 = 5,
}

impl Version {
    /// CONNECT without a keep-alive.
    pub(crate) fn connect(self, id: &str, is_clean: bool) -> Vec<u8> {
        let flags = u8::from(is_clean) << 1;
        packet(0x10, &[&string("MQTT"), &[self as u8, flags, 0, 0], self.no_properties(), &string(id)])
    }

    /// SUBSCRIBE, and the SUBACK that grants it.
    pub(crate) fn subscribe(self, filters: &[impl AsRef<str>], qos: u8) -> (Vec<u8>, Vec<u8>) {
        let head = [&[0, 1], self.no_properties()].concat();
        let list: Vec<_> =
            filters.iter().flat_map(|filter| [string(filter.as_ref()), vec![qos]].concat()).collect();
        (packet(0x82, &[&head, &list]), packet(0x90, &[&head, &vec![qos; filters.len()]]))
    }

    /// PUBLISH, with QoS 1 if it has a packet identifier.
    pub(crate) fn publish(self, topic: &str, id: Option<u16>, payload: &[u8]) -> Vec<u8> {
        match id {
            Some(id) => packet(0x32, &[&string(topic), &id.to_be_bytes(), self.no_properties(), payload]),
            None => packet(0x30, &[&string(topic), self.no_properties(), payload]),
        }
    }

    /// The bytes that say that a packet has no properties.
    pub(crate) fn no_properties(self) -> &'static [u8] {
        if self == Self::V5 { &[0] } else { &[] }
    }
}

/// PUBACK.
pub(crate) fn puback([high, low]: [u8; 2]) -> [u8; 4] {
    [0x40, 2, high, low]
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

fn packet(first: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let mut packet = vec![first];
    let mut length = body.len();
    while length >= 0x80 {
        packet.push(length as u8 | 0x80);
        length >>= 7;
    }
    packet.push(length as u8);
    packet.extend(body);
    packet
}
