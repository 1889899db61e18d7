//! MQTT 5, which only Myelin has.

mod client;
mod expiry;
mod imports;
mod packets;
mod properties;
mod recovery;
mod requests;
mod shared;
mod stamps;
mod subscriptions;
mod upgrade;
mod wills;

use serde_json::Value;
use testkit::jetstream_cluster::JetStreamCluster;
use testkit::{Server, Target};

use super::{api, cluster};

async fn three_servers(options: &str) -> JetStreamCluster {
    cluster::start_with(&Target::myelin(), options).await
}

/// The consumers of `$MQTT_msgs`.
async fn consumers(server: &Server) -> Vec<Value> {
    api(server, "CONSUMER.LIST.$MQTT_msgs", "").await["consumers"].as_array().cloned().unwrap_or_default()
}
