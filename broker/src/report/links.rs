//! Empty `/leafz` document, as nats-server returns without leafnodes.

use api::Time;
use serde::Serialize;

use super::now;
use crate::report::Reporter;

/// `/leafz` without leafnodes.
#[derive(Debug, Serialize)]
pub struct Leafz {
    server_id: String,
    now: Time,
    leafnodes: u32,
    leafs: [u32; 0],
}

/// `/leafz`.
pub fn leafz(reporter: &Reporter) -> Leafz {
    Leafz { server_id: reporter.bus.identity.id.clone(), now: now(), leafnodes: 0, leafs: [] }
}
