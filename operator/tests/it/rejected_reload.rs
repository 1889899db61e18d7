//! A configuration that passes the operator's checks and fails on the servers.

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::DeleteParams;
use operator::objects::secrets::text;
use serde_json::json;

use crate::support::objects::{spec, with};
use crate::support::until;
use crate::support::world::{World, message};

#[tokio::test]
async fn pods_restart_with_the_last_accepted_configuration() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", spec(2)).await.unwrap();
    let hash = world.until_ready("demo").await.status.unwrap().config.unwrap().hash;
    let secrets = world.api::<Secret>();
    let mounted = async || text(&secrets.get("demo-config").await.unwrap(), "nats.conf").unwrap();
    let accepted = mounted().await;

    let folder = tempfile::tempdir().unwrap();
    let log = json!({ "additionalConfig": { "log_file": folder.path().join("missing/nats.log") } });
    world.apply("demo", with(spec(2), log)).await.unwrap();
    until("the rollback", async || {
        let cluster = world.until_condition("demo", "ConfigApplied", "False", "ReloadRejected").await;
        message(&cluster, "ConfigApplied").contains("last accepted").then_some(())
    })
    .await;
    assert_eq!(mounted().await, accepted);

    let before = world.cluster("demo").await.status.unwrap().servers;
    for pod in ["demo-0", "demo-1"] {
        world.api::<Pod>().delete(pod, &DeleteParams::default()).await.unwrap();
    }
    until("new servers with the accepted configuration", async || {
        let servers = world.cluster("demo").await.status?.servers;
        let is_new = |id: &Option<String>| before.iter().all(|old| old.server_id != *id);
        let restarted =
            servers.iter().filter(|it| is_new(&it.server_id) && it.config_hash.as_ref() == Some(&hash));
        (restarted.count() == 2).then_some(())
    })
    .await;
    world.until_condition("demo", "ConfigApplied", "False", "ReloadRejected").await;

    world.apply("demo", with(spec(2), json!({ "additionalConfig": { "debug": true } }))).await.unwrap();
    world.until_ready("demo").await;
    assert!(mounted().await.contains("debug"));
    assert!(secrets.get_opt("demo-config-accepted").await.unwrap().is_none());
}
