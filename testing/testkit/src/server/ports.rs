//! The ports of a server, which stay the same across its restarts.

use std::net::SocketAddr;

use crate::port::ReservedPort;

/// Where a server listened in its last run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Addresses {
    pub(super) client: Option<SocketAddr>,
    pub(super) monitoring: Option<SocketAddr>,
    pub(super) cluster: Option<SocketAddr>,
    pub(super) websocket: Option<SocketAddr>,
    pub(super) gateway: Option<SocketAddr>,
    pub(super) leafnode: Option<SocketAddr>,
    pub(super) mqtt: Option<SocketAddr>,
}

/// The ports to start a server with: those of its last run, or else reserved ones.
pub(super) struct Ports {
    pub(super) bound: Addresses,
    client: ReservedPort,
    monitoring: ReservedPort,
    cluster: ReservedPort,
    gateway: ReservedPort,
    leafnode: ReservedPort,
    mqtt: ReservedPort,
}

impl Ports {
    pub(super) fn reserve() -> Self {
        Self {
            bound: Addresses::default(),
            client: ReservedPort::any(),
            monitoring: ReservedPort::any(),
            cluster: ReservedPort::any(),
            gateway: ReservedPort::any(),
            leafnode: ReservedPort::any(),
            mqtt: ReservedPort::any(),
        }
    }

    pub(super) fn client(&self) -> String {
        number(self.bound.client, &self.client)
    }

    pub(super) fn monitoring(&self) -> String {
        number(self.bound.monitoring, &self.monitoring)
    }

    /// Replaces the placeholders for ports.
    pub(super) fn fill(&self, text: &str) -> String {
        text.replace("%CLUSTER_PORT%", &number(self.bound.cluster, &self.cluster))
            .replace("%GATEWAY_PORT%", &number(self.bound.gateway, &self.gateway))
            .replace("%LEAFNODE_PORT%", &number(self.bound.leafnode, &self.leafnode))
            .replace("%MQTT_PORT%", &number(self.bound.mqtt, &self.mqtt))
    }
}

fn number(bound: Option<SocketAddr>, reserved: &ReservedPort) -> String {
    bound.map_or_else(|| reserved.number(), |address| address.port()).to_string()
}
