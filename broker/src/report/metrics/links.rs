//! Metrics of leafnode, gateway and MQTT connections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::Exposition;
use crate::bus::{Bus, Link};

/// Above this many leafnodes, only their number is exported.
const LEAFNODES_MAX: usize = 1000;

/// The end of the name, the help text and the value.
type Series = (&'static str, &'static str, fn(&Link) -> f64);

/// The series that leafnodes and gateways have in common.
const TRAFFIC: [Series; 5] = [
    ("conn_rtt", "Round-trip time in seconds", |link| link.rtt().unwrap_or_default().as_secs_f64()),
    ("conn_in_msgs", "Messages received", |link| link.received.messages.load(Relaxed) as f64),
    ("conn_out_msgs", "Messages sent", |link| link.out.sent().messages as f64),
    ("conn_in_bytes", "Bytes received", |link| link.received.bytes.load(Relaxed) as f64),
    ("conn_out_bytes", "Bytes sent", |link| link.out.sent().bytes as f64),
];

const LEAFNODE: [Series; 2] =
    [("info", "Always 1", |_| 1.0), ("conn_subscriptions_total", "Subscriptions of the peer", subscriptions)];

const GATEWAY: [Series; 3] = [
    ("configured", "1 if the configuration lists the cluster", |link| f64::from(u8::from(link.configured))),
    ("conn_pending_bytes", "Bytes waiting to be written", |link| link.out.pending() as f64),
    ("conn_subscriptions", "Subscriptions of the peer", subscriptions),
];

/// A connection with the values of its labels.
type Row<const N: usize> = (Arc<Link>, [String; N]);

pub(super) fn show(text: &mut Exposition, bus: &Bus) {
    leafnodes(text, bus);
    remotes(text, bus);
    gateways(text, bus);
    if bus.options().mqtt.is_some() {
        let count = bus.clients.all().iter().filter(|client| client.mqtt.is_some()).count();
        text.gauge("myelin_mqtt_connections", "Open MQTT connections", count as f64);
        text.counter(
            "myelin_mqtt_undeliverable_total",
            "Messages dropped for an MQTT subscriber because of its Maximum Packet Size or an invalid topic",
            bus.stats.mqtt_undeliverable.load(Relaxed) as f64,
        );
    }
}

fn leafnodes(text: &mut Exposition, bus: &Bus) {
    let count = bus.leafnodes.count();
    text.gauge("gnatsd_leafz_conn_nodes_total", "Open leafnode connections", count as f64);
    if count > LEAFNODES_MAX {
        return;
    }
    let mut rows = Vec::with_capacity(count);
    for leaf in bus.leafnodes.all() {
        let (link, account) = (&leaf.link, leaf.account.name());
        let (ip, port) = (link.peer.ip().to_string(), link.peer.port().to_string());
        let name = link.agreement.peer_name.clone();
        rows.push((Arc::clone(link), [account.to_owned(), account.to_owned(), ip, port, name]));
    }
    table(text, "gnatsd_leafz", &LEAFNODE, ["account", "account_id", "ip", "port", "name"], &rows);
}

fn remotes(text: &mut Exposition, bus: &Bus) {
    const FAMILY: &str = "myelin_leafnode_remote_connected";
    // Remotes that differ only in their credentials share a series.
    let mut connected = BTreeMap::new();
    for remote in bus.leafnodes.remotes() {
        *connected.entry((remote.account, remote.address)).or_insert(true) &= remote.down_since.is_none();
    }
    if !connected.is_empty() {
        text.family(FAMILY, "gauge", "1 if the leafnode remote is connected");
    }
    for ((account, address), is_up) in &connected {
        text.sample(FAMILY, &[("account", account), ("remote", address)], f64::from(u8::from(*is_up)));
    }
}

fn gateways(text: &mut Exposition, bus: &Bus) {
    const FAMILY: &str = "myelin_gateway_connected";
    let gateways = &bus.gateways;
    let Some(own) = gateways.name() else { return };
    text.family(FAMILY, "gauge", "1 if this server has a connection to the configured or discovered cluster");
    let names = gateways.directory().names();
    for name in &names {
        let is_up = gateways.outbound(name).is_some();
        text.sample(FAMILY, &[("remote_gateway_name", name)], f64::from(u8::from(is_up)));
    }
    for (direction, connections) in [("outbound", gateways.outbounds()), ("inbound", gateways.inbounds())] {
        let rows: Vec<_> = connections
            .iter()
            .map(|one| {
                (Arc::clone(&one.link), [own.to_owned(), one.link.id.to_string(), one.cluster.clone()])
            })
            .collect();
        let prefix = format!("gnatsd_gatewayz_{direction}_gateway");
        table(text, &prefix, &GATEWAY, ["gateway_name", "cid", "remote_gateway_name"], &rows);
    }
}

/// Writes the traffic series and `own` for each connection.
fn table<const N: usize>(
    text: &mut Exposition,
    prefix: &str,
    own: &[Series],
    names: [&str; N],
    rows: &[Row<N>],
) {
    if rows.is_empty() {
        return;
    }
    for (name, help, value) in own.iter().chain(&TRAFFIC) {
        let family = format!("{prefix}_{name}");
        text.family(&family, "gauge", help);
        for (link, values) in rows {
            let labels: [_; N] = std::array::from_fn(|index| (names[index], values[index].as_str()));
            text.sample(&family, &labels, value(link));
        }
    }
}

fn subscriptions(link: &Link) -> f64 {
    link.interest.lock().len() as f64
}
