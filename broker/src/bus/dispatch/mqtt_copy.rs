//! Tells MQTT subscriptions with QoS 1 or 2 whether their account stores a message that has crossed an import.
//!
//! If it does not, they get the live message with QoS 0. That is always so behind a stream import, unless the stored
//! copies are imported too. Behind a service import, the session of the publisher stores a copy and waits for it
//! (`mqtt::exporters`). The copy of a message that the server publishes is sent from here, because no ack depends on it.

use codec::header;
use protocol::mqtt::headers::Metadata;
use protocol::mqtt::{self, Qos};
use routing::imports::Shadow;

use super::Dispatch;
use crate::bus::mqtt_marks::{STORED, has_copy, is_stored, remove_request_info};
use crate::bus::{Account, Message, MqttClient, Origin, Sink};

/// Marks a message that crosses a service import to `subject` in `exporter`, and stores it there if the server has
/// published it. Returns the payload and header length of the live message, or `None` if it has QoS 0.
#[inline]
pub(super) fn store(
    dispatch: &mut Dispatch<'_>,
    exporter: &Account,
    subject: &[u8],
    message: &Message<'_>,
) -> Option<(Vec<u8>, usize)> {
    let qos = Some(mqtt::headers::qos(message.headers())).filter(|qos| *qos != Qos::AtMostOnce)?;
    let is_from_mqtt = match dispatch.origin {
        // The server publishes a delayed will. It also publishes the copies, which must not be copied again.
        Origin::Internal => {
            dispatch.routed_by == message.subject
                && !message.subject.starts_with(b"$MQTT.")
                && has_copy(message)
        }
        origin => origin.client().is_some_and(|client| client.mqtt.is_some()),
    };
    if !is_from_mqtt && !is_stored(message) {
        return None;
    }
    // The copy of a request would lack the reply subject, which is the only way back to the importing account.
    let mut is_copied = is_from_mqtt && message.reply.is_none();
    if is_copied && matches!(dispatch.origin, Origin::Internal) {
        let retain = mqtt::headers::is_retained(message.headers());
        let mut headers = Metadata::read(message.headers()).live_block(qos, retain).into_owned();
        remove_request_info(&mut headers);
        let subject = &stored_subject(subject);
        let payload = &[&headers, &message.payload[message.header_len..]].concat();
        is_copied =
            dispatch.send_in(exporter, Message { subject, reply: None, header_len: headers.len(), payload });
    }
    Some(header::trace::set(message.payload, message.header_len, STORED, if is_copied { b"1" } else { b"0" }))
}

/// The payload and header length of a message that crosses a stream import as `local`, if no copy follows it.
#[inline]
pub(super) fn mark_unstored(
    shadow: &Shadow<Sink>,
    receiver: &Sink,
    message: &Message<'_>,
    local: &[u8],
) -> Option<(Vec<u8>, usize)> {
    let may_be_mqtt = match receiver {
        Sink::Client(client) => client.mqtt.is_some(),
        Sink::Link(_) => true,
        Sink::Handler(_) | Sink::Import(_) => false,
    };
    let waits = may_be_mqtt && mqtt::headers::qos(message.headers()) != Qos::AtMostOnce;
    // An import of `>` brings the copy too.
    (waits && !shadow.also_imports(&stored_subject(message.subject), &stored_subject(local)))
        .then(|| header::trace::set(message.payload, message.header_len, STORED, b"0"))
}

fn stored_subject(subject: &[u8]) -> Vec<u8> {
    [MqttClient::STORED_PREFIX.as_bytes(), subject].concat()
}
