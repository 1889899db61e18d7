//! The headers that say whether an account stores a copy of a live MQTT message. `dispatch::mqtt_copy` sets them.

use codec::header;
use protocol::mqtt;

use super::{Message, request_info};

/// Each import sets it anew.
pub(super) const STORED: &[u8] = header::MQTT_STORED.as_bytes();

/// Removes a user property from the headers of a copy that would pass for the server's description of the publisher.
pub fn remove_request_info(headers: &mut Vec<u8>) {
    mqtt::headers::remove_user_property(headers, request_info::NAME);
}

/// Whether the message has `Nmqtt-Pub`, which every message of an MQTT client has.
pub(super) fn has_mqtt_header(message: &Message<'_>) -> bool {
    header::find(message.headers(), mqtt::headers::QOS.as_bytes()).is_some()
}

/// Whether the account that a live QoS 1 or 2 message has reached also stores it.
pub(super) fn has_copy(message: &Message<'_>) -> bool {
    header::find(message.headers(), STORED)
        .map_or_else(|| !request_info::is_present(message), |mark| mark == b"1")
}

/// Whether the last service import that a message crossed has stored a copy.
pub(super) fn is_stored(message: &Message<'_>) -> bool {
    header::find(message.headers(), STORED) == Some(b"1")
}
