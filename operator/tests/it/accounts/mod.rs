//! NatsAccounts, NatsUsers, the auth modes and the network features of a NatsCluster.

mod access;
pub(crate) mod cert_manager;
mod client;
mod defaults;
mod deletion;
pub(crate) mod jwts;
mod modes;
mod network;
mod reload;
mod resources;
mod restored;
mod schema;
mod supplied;

use kube::api::{Patch, PatchParams};
use operator::kubernetes::writer::Object;
use serde_json::{Value, json};

use crate::support::objects::{spec, with};
use crate::support::until;
use crate::support::world::World;

/// One JetStream server without inline accounts, with changes.
fn cluster(changes: Value) -> Value {
    with(with(spec(1), json!({ "jetstream": {}, "auth": {}, "allowedNamespaces": {} })), changes)
}

async fn merge<K: Object>(world: &World, name: &str, change: Value) {
    world.api::<K>().patch(name, &PatchParams::default(), &Patch::Merge(change)).await.unwrap();
}

/// Waits until `Ready` of the current generation has this reason. Returns the status, with the message added.
async fn until_reason<K: Object>(world: &World, name: &str, reason: &str) -> Value {
    let mut shown = Value::Null;
    until(&format!("{} {name} to be {reason}", K::kind(&())), async || {
        let object = serde_json::to_value(world.api::<K>().get(name).await.unwrap()).unwrap();
        let mut status = object["status"].clone();
        let ready = status["conditions"].as_array()?.iter().find(|it| it["type"] == "Ready")?.clone();
        if shown != ready["message"] {
            shown = ready["message"].clone();
            eprintln!("{name}: {shown}");
        }
        status["message"] = shown.clone();
        (ready["reason"] == reason && ready["observedGeneration"] == object["metadata"]["generation"])
            .then_some(status)
    })
    .await
}

/// The id of the first server's process, which changes at every restart.
async fn server_id(world: &World) -> String {
    world.until_ready("demo").await.status.unwrap().servers[0].server_id.clone().unwrap()
}

/// The IP address of the first server.
async fn server_ip(world: &World) -> String {
    world.pods().await[0].status.clone().unwrap().pod_ip.unwrap()
}
