//! The few MQTT 3.1.1 packets that the cases send and expect.

/// CONNACK that accepts a new session.
pub(crate) const CONNACK: [u8; 4] = [0x20, 2, 0, 0];
pub(crate) const PINGREQ: [u8; 2] = [0xC0, 0];
pub(crate) const PINGRESP: [u8; 2] = [0xD0, 0];

/// CONNECT with a clean session and no keep-alive.
pub(crate) fn connect(id: &str) -> Vec<u8> {
    packet(0x10, &[&string("MQTT"), &[4, 2, 0, 0], &string(id)])
}

/// SUBSCRIBE, and the SUBACK that grants it.
pub(crate) fn subscribe(filter: &str, qos: u8) -> (Vec<u8>, [u8; 5]) {
    (packet(0x82, &[&[0, 1], &string(filter), &[qos]]), [0x90, 3, 0, 1, qos])
}

/// PUBLISH, with QoS 1 if it has a packet identifier.
pub(crate) fn publish(topic: &str, id: Option<u16>, payload: &[u8]) -> Vec<u8> {
    match id {
        Some(id) => packet(0x32, &[&string(topic), &id.to_be_bytes(), payload]),
        None => packet(0x30, &[&string(topic), payload]),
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
