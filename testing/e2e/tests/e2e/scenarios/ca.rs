//! Replacing the built-in CA that routes use for mutual TLS.

use anyhow::{Result, ensure};
use serde_json::json;

use super::{READY_LIMIT, World, changing};
use crate::wait;

pub(super) fn is_replaced(world: &World) -> Result<()> {
    let cluster = changing(world)?;
    let bundle =
        || cluster.kubectl(&["get", "configmap", "nats-ca-bundle", "--output=jsonpath={.data.ca\\.crt}"]);
    let await_step = |step: Option<&str>| {
        wait::until("the next step of the rotation", READY_LIMIT, || {
            let now = cluster.object()?["status"]["caRotation"].take();
            ensure!(now.as_str() == step, "it is {now}");
            Ok(())
        })?;
        cluster.await_ready(3, READY_LIMIT)
    };
    // Established routes would survive any certificate, so a new pod has to shake hands with the others.
    let check_handshakes = |pod: &str| {
        cluster.replace_pod(pod, &[])?;
        wait::until("all routes are back", READY_LIMIT, || cluster.check_mesh(3))
    };
    let old = bundle()?;
    cluster.patch(&json!({"caRotation": {"overlap": "1h"}}))?;
    cluster.kubectl(&["annotate", "natscluster", "nats", "myelin.dev/rotate-ca-at=now"])?;
    await_step(Some("Announcing"))?;
    check_handshakes("nats-1")?;

    let pods = cluster.pods()?;
    let routes = || cluster.monitoring(0, "routez").map(|mut routez| routez["routes"].take());
    let ids = || -> Result<Vec<u64>> {
        let mut ids: Vec<u64> =
            routes()?.as_array().into_iter().flatten().filter_map(|route| route["rid"].as_u64()).collect();
        ids.sort_unstable();
        Ok(ids)
    };
    cluster.await_ready(3, READY_LIMIT)?;
    let before = ids()?;
    cluster.patch(&json!({"caRotation": null}))?;
    wait::until("the old CA is gone", READY_LIMIT, || {
        ensure!(!bundle()?.contains(old.trim()), "it is in the bundle");
        Ok(())
    })?;
    await_step(None)?;
    ensure!(cluster.pods()? == pods, "the rotation restarted pods");
    let after = ids()?;
    ensure!(
        !before.is_empty() && before.iter().all(|id| after.contains(id)),
        "routes {before:?} became {after:?}"
    );
    check_handshakes("nats-2")?;
    cluster.send_across(0, 2)
}
