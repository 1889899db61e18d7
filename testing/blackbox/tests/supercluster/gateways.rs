//! Streams in clusters that are joined by gateways.

use std::cell::Cell;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::jetstream::{JetStream, delivery, header};
use testkit::jetstream_cluster::recovers;
use testkit::{Client, Network};
use tokio::sync::Notify;

use super::{
    assert_usable, await_info, await_one_meta_group, await_settled, create, publish, publish_body, request,
    site, try_request,
};

async fn super_cluster(east: usize, west: usize) -> Network {
    let sites = [("east", east), ("west", west)].map(|(name, servers)| {
        site(name, servers, "").top(&format!("server_tags: [\"region:{name}\"]")).gateway("")
    });
    let network = Network::start(sites.into()).await;
    await_one_meta_group(&network).await;
    network
}

#[tokio::test]
async fn streams_are_placed_by_cluster_and_used_from_every_server() {
    let network = super_cluster(2, 2).await;
    for (own, other) in [("east", "west"), ("west", "east")] {
        for (at, server) in network[own].iter().enumerate() {
            assert_usable(server, &format!("{own}{at}"), other).await;
        }
        create(&network[own][0], json!({"name": own, "num_replicas": 2})).await;
        await_settled(&network[other][1], own, own).await;
    }
    let tagged = json!({"name": "TAGGED", "placement": {"tags": ["region:west"]}});
    assert_eq!(create(&network["east"][0], tagged).await["cluster"]["name"], "west");
    for config in
        [json!({"name": "S", "num_replicas": 3}), json!({"name": "S", "placement": {"cluster": "north"}})]
    {
        recovers("the refusal", async || {
            let answer = try_request(&network["east"][0], "app", "$JS.API.STREAM.CREATE.S", &config).await;
            let error = answer.unwrap_err();
            error.contains("no suitable peers for placement").then_some(()).ok_or(error)
        })
        .await;
    }
}

#[tokio::test]
async fn the_meta_leader_moves_to_the_named_cluster_and_lists_all_servers() {
    let network = super_cluster(2, 1).await;
    for cluster in ["east", "west"] {
        let meta = recovers("the meta leader has moved", async || {
            for server in &network[cluster] {
                let meta = server.get_json("/jsz").await["meta_cluster"].take();
                if meta["leader"] == server.get_json("/varz").await["server_name"] {
                    return Ok(meta);
                }
            }
            let body = json!({"placement": {"cluster": cluster}});
            Err(format!(
                "{:?}",
                try_request(&network["east"][0], "sys", "$JS.API.META.LEADER.STEPDOWN", &body).await
            ))
        })
        .await;
        assert_eq!((&meta["name"], meta["replicas"].as_array().unwrap().len()), (&json!(cluster), 2));
        for replica in meta["replicas"].as_array().unwrap() {
            assert_eq!(
                replica["name"],
                format!(
                    "{}{}",
                    replica["cluster"].as_str().unwrap(),
                    &replica["name"].as_str().unwrap()[4..]
                )
            );
        }
    }
}

#[tokio::test]
async fn a_mirror_answers_direct_gets_in_its_cluster_and_is_the_first_alternate() {
    let network = super_cluster(1, 1).await;
    let (east, west) = (&network["east"][0], &network["west"][0]);
    create(east, json!({"name": "S", "allow_direct": true})).await;
    publish(west, "S", "one").await;
    create(west, json!({"name": "M", "mirror": {"name": "S"}, "allow_direct": true, "mirror_direct": true}))
        .await;
    await_info(west, "M", "the mirror has the message", |info| info["state"]["messages"] == 1).await;
    let (origin, mirror) = (json!({"name": "S", "cluster": "east"}), json!({"name": "M", "cluster": "west"}));
    for (server, order) in [(east, [&origin, &mirror]), (west, [&mirror, &origin])] {
        let mut js = JetStream::user(server, "app", "app").await;
        // The origin's server answers from its own catalogue, which may not have the mirror yet.
        let info =
            js.until("STREAM.INFO.S", "the mirror is listed", |info| info["alternates"].is_array()).await;
        assert_eq!(info["alternates"], json!(order));
        recovers("the nearest copy answers", async || {
            let got = js.request("$JS.API.DIRECT.GET.S.S", "", "").await;
            assert_eq!(got.subject, js.inbox(), "a request was answered twice");
            (header(&got.headers, "Nats-Stream") == order[0]["name"].as_str())
                .then_some(())
                .ok_or(got.headers)
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_stream_moves_to_another_cluster_under_load_and_over_a_cut_link() {
    const PUBLISH_INTERVAL: Duration = Duration::from_millis(20);
    const FILLED: u64 = 2;
    let network = super_cluster(3, 3).await;
    let (east, west) = (&network["east"][0], &network["west"][0]);
    let config = |cluster| json!({"name": "S", "num_replicas": 3, "placement": {"cluster": cluster}});
    create(east, config("east")).await;
    let consumer = json!({"stream_name": "S", "config": {"durable_name": "c", "ack_policy": "explicit"}});
    request(west, "app", "$JS.API.CONSUMER.CREATE.S.c", consumer).await;
    // Each is more than the tunnel's first window, and its frame is above `max_payload`.
    for number in 0..FILLED {
        publish_body(east, "S", &format!("large{number}"), &"x".repeat((1 << 20) - 100)).await;
    }
    let mut js = JetStream::user(east, "app", "app").await;
    let first = js.fetch_wait("S", "c", 1).await;
    js.ack(&first[0]).await;
    let (is_moved, moved) = (Cell::new(false), Notify::new());
    let load = async |server, name: &str| {
        let mut acknowledged = Vec::new();
        while !is_moved.get() || acknowledged.len() < 10 {
            let id = format!("{name}{}", acknowledged.len());
            acknowledged.push((publish(server, "S", &id).await["seq"].as_u64().unwrap(), id));
            let _ = tokio::time::timeout(PUBLISH_INTERVAL, moved.notified()).await;
        }
        acknowledged
    };
    let moves = async {
        request(west, "app", "$JS.API.STREAM.UPDATE.S", config("west")).await;
        network.cut("west", false);
        await_settled(east, "S", "west").await;
        is_moved.set(true);
        moved.notify_waiters();
    };
    let (from_east, from_west, ()) = tokio::join!(load(east, "east"), load(west, "west"), moves);
    let info = await_settled(east, "S", "west").await;
    assert_eq!(info["state"]["messages"], FILLED + (from_east.len() + from_west.len()) as u64);
    let mut js = JetStream::user(west, "app", "app").await;
    let mut acknowledged = [from_east, from_west].concat();
    acknowledged.sort();
    let reader = json!({"durable_name": "all", "ack_policy": "none", "deliver_policy": "by_start_sequence",
        "opt_start_seq": FILLED + 1});
    js.consumer("S", reader).await;
    let stored = js.fetch_wait("S", "all", acknowledged.len()).await;
    let stored = Vec::from_iter(stored.into_iter().map(|own| (delivery(&own).stream_sequence, own.payload)));
    assert_eq!(stored, acknowledged);
    assert_eq!(js.ok("CONSUMER.INFO.S.c", Value::Null).await["ack_floor"]["stream_seq"], 1);
    for server in &network["east"] {
        server.await_json("/jsz", "the old copy is deleted", |jsz| jsz["streams"] == 0).await;
    }
}

#[tokio::test]
async fn system_clients_can_neither_see_nor_send_replication() {
    let network = super_cluster(1, 1).await;
    let mut client = Client::user(&network["west"][0], "sys", "sys").await;
    client.subscribe("$NRG.>", "1").await;
    client.flush().await;
    assert_usable(&network["east"][0], "S", "west").await;
    client.expect_silence().await;
    client.publish("$NRG.MY.x.all", "x").await;
    client.expect_error("Permissions Violation for Publish to \"$NRG.MY.x.all\"").await;
}
