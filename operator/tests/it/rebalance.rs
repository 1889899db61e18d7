//! Rebalancing on real servers: its defaults, pausing, and how it gets on with rollouts and scale-downs.

use std::sync::Arc;

use ::crd::annotation::RESTART_AT;
use ::crd::nats_cluster::status::RebalanceStatus;
use operator::cluster::reconcile::reconcile;
use serde_json::{Value, json};

use crate::lifecycle::event_reasons;
use crate::storage::{ask, connect};
use crate::support::objects::{spec, with};
use crate::support::until;
use crate::support::world::{World, context};

const STREAMS: usize = 6;

fn servers(replicas: i32, jetstream: Value) -> Value {
    with(spec(replicas), json!({ "jetstream": jetstream, "lameDuck": { "gracePeriod": "100ms" } }))
}

async fn until_status(world: &World, what: &str, is_met: impl Fn(&RebalanceStatus) -> bool) {
    until(what, async || world.cluster("demo").await.status?.rebalance.filter(&is_met)).await;
}

/// The number of unreplicated streams with messages on each server.
async fn until_spread(world: &World, expected: &[i64]) {
    until(&format!("streams spread as {expected:?}"), async || {
        let volumes = world.cluster("demo").await.status?.volumes;
        let counts = volumes.iter().map(|volume| volume.unreplicated.as_ref().map_or(0, |it| it.count));
        counts.take(expected.len()).eq(expected.iter().copied()).then_some(())
    })
    .await;
}

/// One server with all the streams, grown to three while rebalancing is paused.
async fn uneven() -> World {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", servers(1, json!({}))).await.unwrap();
    world.until_ready("demo").await;
    let mut connection = connect(&world).await;
    for name in (0..STREAMS).map(|number| format!("s{number}")) {
        ask(&mut connection, &format!("$JS.API.STREAM.CREATE.{name}"), json!({ "name": name })).await;
        assert_eq!(ask(&mut connection, &name, Value::Null).await["seq"], 1);
    }
    world.apply("demo", servers(3, json!({ "rebalance": { "paused": true } }))).await.unwrap();
    world.until_ready("demo").await;
    until_status(&world, "the pending moves", |it| it.state == "Paused" && it.pending_moves > Some(0)).await;
    until_spread(&world, &[6, 0, 0]).await;
    world
}

#[tokio::test]
async fn a_grown_cluster_evens_out_once_it_is_not_paused() {
    let world = uneven().await;
    world.apply("demo", servers(3, json!({}))).await.unwrap();
    until_spread(&world, &[2, 2, 2]).await;
    until_status(&world, "the end", |it| it.state == "Balanced" && it.pending_moves == Some(0)).await;
    world.until_ready("demo").await;
}

#[tokio::test]
async fn a_server_gets_streams_again_after_its_scale_down_is_cancelled() {
    let mut world = uneven().await;
    world.apply("demo", servers(3, json!({}))).await.unwrap();
    until_spread(&world, &[2, 2, 2]).await;
    until_status(&world, "the end", |it| it.state == "Balanced").await;

    // Reconciling by hand cancels after the evacuation has begun and before the server is removed.
    world.stop_operator().await;
    let (context, cluster) = (context(&world.namespace, None).await, world.cluster("demo").await);
    world.apply("demo", servers(2, json!({}))).await.unwrap();
    until("the evacuation", async || {
        reconcile(Arc::new(cluster.clone()), Arc::clone(&context)).await.ok()?;
        event_reasons(&world, "demo").await.into_iter().find(|it| it == "EvacuatingPeer")
    })
    .await;
    let mut connection = connect(&world).await;
    until("the empty server", async || {
        let list = connection.request("$JS.API.STREAM.LIST", b"").await.ok()?;
        let list: Value = serde_json::from_slice(&list).unwrap();
        (list["streams"].as_array()?.len() == STREAMS && !list.to_string().contains("demo-2")).then_some(())
    })
    .await;
    world.apply("demo", servers(3, json!({}))).await.unwrap();
    world.start_operator().await;
    world.until_ready("demo").await;
    until("streams on the server", async || {
        let list = connection.request("$JS.API.STREAM.LIST", b"").await.ok()?;
        String::from_utf8_lossy(&list).contains("demo-2").then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_unfinished_rebalancing_holds_up_neither_a_rollout_nor_a_scale_down() {
    let world = uneven().await;
    let slow = || json!({ "rebalance": { "interval": "20s", "maxRate": "1Mi" } });
    world.apply("demo", servers(3, slow())).await.unwrap();
    until_status(&world, "the first move", |it| it.state == "Moving").await;
    until_status(&world, "the pause after it", |it| it.state == "Moving" && it.message.contains("pausing"))
        .await;
    world.apply_with("demo", servers(3, slow()), json!({ RESTART_AT: "now" })).await.unwrap();
    until_status(&world, "the rollout", |it| it.message.contains("rollout")).await;
    until("the end of the rollout", async || {
        event_reasons(&world, "demo").await.into_iter().find(|it| it == "RolloutFinished")
    })
    .await;

    world.apply_with("demo", servers(2, json!({})), json!({ RESTART_AT: "now" })).await.unwrap();
    world.until_ready("demo").await;
    until_spread(&world, &[3, 3]).await;
}
