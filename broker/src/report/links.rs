//! Empty `/gatewayz` and `/leafz` documents, as nats-server returns when those features are off.

use api::Time;
use serde::Serialize;

use super::now;
use crate::report::Reporter;

/// `/gatewayz` without gateways.
#[derive(Debug, Serialize)]
pub struct Gatewayz {
    server_id: String,
    now: Time,
    outbound_gateways: Empty,
    inbound_gateways: Empty,
}

/// `/leafz` without leafnodes.
#[derive(Debug, Serialize)]
pub struct Leafz {
    server_id: String,
    now: Time,
    leafnodes: u32,
    leafs: [u32; 0],
}

#[derive(Debug, Serialize)]
struct Empty {}

/// `/gatewayz`.
pub fn gatewayz(reporter: &Reporter) -> Gatewayz {
    Gatewayz {
        server_id: reporter.bus.identity.id.clone(),
        now: now(),
        outbound_gateways: Empty {},
        inbound_gateways: Empty {},
    }
}

/// `/leafz`.
pub fn leafz(reporter: &Reporter) -> Leafz {
    Leafz { server_id: reporter.bus.identity.id.clone(), now: now(), leafnodes: 0, leafs: [] }
}
