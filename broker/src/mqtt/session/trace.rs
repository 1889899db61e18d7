//! The protocol trace of incoming packets.

use protocol::mqtt::{Ack, Packet};

use crate::bus::{self, Client};
use crate::mqtt::close::quoted;

/// Writes a packet to the protocol trace, without credentials.
#[inline]
pub(in crate::mqtt) fn trace(client: &Client, packet: &Packet<'_>) {
    if bus::trace::is_on() {
        tracing::trace!("{} - cid:{} - <<- [{}]", client.peer, client.id, describe(packet));
    }
}

#[cold]
fn describe(packet: &Packet<'_>) -> String {
    match packet {
        Packet::Connect(connect) => {
            let (id, clean) = (quoted(connect.client_id.as_bytes()), connect.clean_start);
            format!("CONNECT clientID={id} clean={clean} keepAlive={}s", connect.keep_alive)
        }
        Packet::Publish(publish) => {
            let (topic, qos, size) = (quoted(publish.topic), publish.qos as u8, publish.payload.len());
            format!("PUBLISH {topic} QoS={qos} retain={} size={size} pi={}", publish.retain, publish.id)
        }
        Packet::Ack(Ack::Accepted, id) => format!("PUBACK pi={id}"),
        Packet::Ack(Ack::Received, id) => format!("PUBREC pi={id}"),
        Packet::Rejection(id) => format!("PUBREC pi={id} refused"),
        Packet::Ack(Ack::Release, id) => format!("PUBREL pi={id}"),
        Packet::Ack(Ack::Complete, id) => format!("PUBCOMP pi={id}"),
        Packet::Subscribe(id, filters) => {
            let shown =
                filters.iter().map(|own| format!("{} QoS={}", quoted(own.name.as_bytes()), own.qos as u8));
            format!("SUBSCRIBE {} pi={id}", shown.collect::<Vec<_>>().join(", "))
        }
        Packet::Unsubscribe(id, filters) => {
            let shown: Vec<_> = filters.iter().map(|name| quoted(name.as_bytes())).collect();
            format!("UNSUBSCRIBE {} pi={id}", shown.join(", "))
        }
        Packet::Ping => "PINGREQ".to_owned(),
        Packet::Disconnect(_) => "DISCONNECT".to_owned(),
    }
}
