//! Stores MQTT messages that cross a service import, for the QoS 1 and 2 subscriptions of the exporting account.
//!
//! The publisher's acknowledgement does not wait for that copy, so the exporter's stream cannot hold it up. If the
//! stream takes no copy, the subscriptions get the live message with QoS 0. So do those of MQTT 5 behind a stream
//! import, which delivers to each subscription separately.

use codec::header;
use protocol::mqtt::headers::Metadata;
use protocol::mqtt::{self, Qos};
use routing::imports::Shadow;

use super::request_info;
use crate::bus::dispatch::Dispatch;
use crate::bus::{Account, Message, MqttClient, Origin, Sink};

/// Says whether the account has a stored copy of this live message. Each import sets it anew.
const STORED: &[u8] = b"Nmqtt-Stored";

/// Stores the message under `subject` in `exporter`, if a local MQTT client has published it. Returns the payload and
/// header length of the live message, or `None` if it has QoS 0.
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
    let is_copied = is_from_mqtt && message.reply.is_none() && {
        let retain = mqtt::headers::is_retained(message.headers());
        let mut headers = Metadata::read(message.headers()).live_block(qos, retain).into_owned();
        mqtt::headers::remove_user_property(&mut headers, request_info::NAME);
        let subject = &stored_subject(subject);
        let payload = &[&headers, &message.payload[message.header_len..]].concat();
        dispatch.send_in(exporter, Message { subject, reply: None, header_len: headers.len(), payload })
    };
    Some(header::trace::set(message.payload, message.header_len, STORED, if is_copied { b"1" } else { b"0" }))
}

/// The payload and header length of a message that crosses a stream import as `local`, if no copy follows it.
/// Subscriptions of MQTT 3.1.1 with QoS 1 or 2 do not get such a message, as on nats-server.
#[inline]
pub(super) fn mark_unstored(
    shadow: &Shadow<Sink>,
    receiver: &Sink,
    message: &Message<'_>,
    local: &[u8],
) -> Option<(Vec<u8>, usize)> {
    let Sink::Client(client) = receiver else { return None };
    let waits =
        client.mqtt.as_ref()?.encoder().is_5() && mqtt::headers::qos(message.headers()) != Qos::AtMostOnce;
    // An import of `>` brings the copy too.
    (waits && !shadow.also_imports(&stored_subject(message.subject), &stored_subject(local)))
        .then(|| header::trace::set(message.payload, message.header_len, STORED, b"0"))
}

/// Whether the message has `Nmqtt-Pub`, which every message of an MQTT client has.
pub(super) fn has_mqtt_header(message: &Message<'_>) -> bool {
    header::find(message.headers(), mqtt::headers::QOS.as_bytes()).is_some()
}

fn stored_subject(subject: &[u8]) -> Vec<u8> {
    [MqttClient::STORED_PREFIX.as_bytes(), subject].concat()
}

/// Whether the account that a live QoS 1 or 2 message has reached also stores it.
pub(in crate::bus) fn has_copy(message: &Message<'_>) -> bool {
    header::find(message.headers(), STORED)
        .map_or_else(|| !request_info::is_present(message), |mark| mark == b"1")
}

/// Whether the last service import that a message crossed has stored a copy.
fn is_stored(message: &Message<'_>) -> bool {
    header::find(message.headers(), STORED) == Some(b"1")
}
