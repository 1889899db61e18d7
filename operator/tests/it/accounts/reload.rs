//! Accounts and users while kubelets are slow to refresh the configuration.

use ::crd::NatsUser;
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use super::resources::{account, connect, user};
use super::{merge, until_reason};
use crate::support::kubelet::STALE_FILES;
use crate::support::objects::spec;
use crate::support::until;
use crate::support::world::World;

async fn set_stale(world: &World, pod: &str, is_stale: bool) {
    merge::<Pod>(
        world,
        pod,
        json!({ "metadata": { "annotations": { STALE_FILES: is_stale.then_some("") } } }),
    )
    .await;
}

/// Waits until the configuration has the user's credentials, and the server with this ordinal runs it.
async fn until_loaded(world: &World, user: &str, ordinal: usize) {
    let id = until("a credential id", async || {
        world.api::<NatsUser>().get(user).await.unwrap().status?.credentials.pending
    })
    .await;
    until(&format!("server {ordinal} to load {user}"), async || {
        let secret = world.api().get("demo-config").await.unwrap();
        let text = operator::objects::secrets::text(&secret, "nats.conf")?;
        let hash = world.cluster("demo").await.status?.servers.remove(ordinal).config_hash?;
        (text.contains(&format!("{user}.{id}")) && text.contains(&hash)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_user_becomes_ready_although_the_servers_never_agree_on_the_newest_configuration() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", spec(2)).await.unwrap();
    account(&world, "shop", &world, json!({})).await;
    world.until_ready("demo").await;

    set_stale(&world, "demo-0", true).await;
    user(&world, "first", "shop", json!({})).await;
    until_loaded(&world, "first", 1).await;
    until_reason::<NatsUser>(&world, "first", "Progressing").await;

    set_stale(&world, "demo-1", true).await;
    user(&world, "second", "shop", json!({})).await;
    until_reason::<NatsUser>(&world, "second", "Progressing").await;
    set_stale(&world, "demo-0", false).await;
    until_loaded(&world, "second", 0).await;
    connect(&world, &world, "first").await;
    until_reason::<NatsUser>(&world, "second", "Progressing").await;
}
