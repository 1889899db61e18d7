//! The NATS headers of messages that MQTT clients publish.

use super::Qos;
use crate::header;

/// Marks a message from an MQTT client. Its value starts with the QoS.
pub const QOS: &str = "Nmqtt-Pub";

/// The header block of a message that has nothing but a QoS.
#[inline]
pub const fn plain(qos: Qos) -> &'static [u8] {
    match qos {
        Qos::AtMostOnce => b"NATS/1.0\r\nNmqtt-Pub:0\r\n\r\n",
        Qos::AtLeastOnce => b"NATS/1.0\r\nNmqtt-Pub:1\r\n\r\n",
        Qos::ExactlyOnce => b"NATS/1.0\r\nNmqtt-Pub:2\r\n\r\n",
    }
}

/// The QoS with which a message was published.
#[inline]
pub fn qos(block: &[u8]) -> Qos {
    if block.is_empty() || block == plain(Qos::AtMostOnce) {
        return Qos::AtMostOnce;
    }
    let digit = header::find(block, QOS.as_bytes()).and_then(|value| value.first());
    digit.and_then(|digit| Qos::new(digit.wrapping_sub(b'0'))).unwrap_or(Qos::AtMostOnce)
}
