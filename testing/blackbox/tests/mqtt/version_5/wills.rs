//! Wills, with and without a delay.

use std::time::{Duration, Instant};

use testkit::{Builder, Client, Target};

use super::client::{Connect, WILL_DELAY, long, user};
use super::three_servers;
use crate::mqtt::client::{QOS_1, RETAIN};
use crate::mqtt::{config, myelin};

fn delayed(id: &str, expiry: u32, delay: u32) -> Connect {
    Connect::lasting(id, expiry).will(QOS_1, "will", &long(WILL_DELAY, delay))
}

#[tokio::test]
async fn only_a_normal_disconnect_drops_the_will() {
    let server = myelin("", "").await;
    let mut watcher = Connect::new("watcher").to(&server).await;
    watcher.subscribe("will", 0).await;
    let with_will = |id| Connect::new(id).will(0, "will", &user("k", "v"));
    with_will("normal").to(&server).await.disconnect(0, &[]).await;
    with_will("asked").to(&server).await.disconnect(4, &[]).await;
    watcher.expect(0, "will", &user("k", "v"), "asked").await;
    let _replaced = with_will("replaced").to(&server).await;
    Connect::new("replaced").to(&server).await;
    watcher.expect(0, "will", &user("k", "v"), "replaced").await;
}

#[tokio::test]
async fn a_will_waits_for_its_delay_or_the_end_of_its_session() {
    let server = myelin("", "").await;
    let mut watcher = Connect::new("watcher").to(&server).await;
    watcher.subscribe("will", 1).await;
    let retained = Connect::lasting("delay", 3600).will(QOS_1 | RETAIN, "will", &long(WILL_DELAY, 1));
    for (id, connect) in [("delay", retained), ("expiry", delayed("expiry", 1, 3600))] {
        let client = connect.to(&server).await;
        let lost_at = Instant::now();
        drop(client);
        watcher.consume(QOS_1, "will", &[], id).await;
        assert!(lost_at.elapsed() >= Duration::from_secs(1));
    }
    watcher.subscribe("will", 0).await;
    watcher.expect(RETAIN, "will", &[], "delay").await;
}

#[tokio::test]
async fn a_delayed_will_needs_the_permission_to_publish() {
    let users = "authorization { users: [{user: u, password: p, permissions: {publish: {deny: will}}}] }";
    let server = myelin("", users).await;
    drop(delayed("c", 3600, 3600).user("u").to(&server).await);
    server.await_log("Publish Violation - User \"u\", Subject \"will\"").await;
}

#[tokio::test]
async fn one_account_cannot_use_up_the_memory_for_delayed_wills() {
    let accounts = "accounts { A { jetstream: true, users: [{user: a, password: p}] }
        B { jetstream: true, users: [{user: b, password: p}] } }";
    // Wills get 2 MiB of this, and each of the large ones counts as 62 kB.
    let builder = Builder::new(&Target::myelin()).env("GOMEMLIMIT", "32MiB");
    let server = builder.config(config("", accounts)).monitoring().start().await;
    let (mut own, mut other) = (Client::user(&server, "a", "p").await, Client::user(&server, "b", "p").await);
    own.subscribe("will", "1").await;
    other.subscribe("will", "1").await;
    let large = [long(WILL_DELAY, 3600), user("a b", &"x".repeat(30_000))].concat();
    let with_large_will = |id: &str| Connect::lasting(id, 3600).will(0, "will", &large);
    for number in 0..40 {
        drop(with_large_will(&number.to_string()).user("a").to(&server).await);
    }
    own.message().await;
    drop(with_large_will("waits").user("b").to(&server).await);
    server.await_json("/connz", "the devices have left", |connz| connz["num_connections"] == 2).await;
    drop(Connect::new("at once").will(0, "will", &[]).user("b").to(&server).await);
    assert_eq!(&*other.message().await.payload, "at once");
}

#[tokio::test]
async fn a_return_to_any_server_cancels_the_will_and_a_clean_start_on_its_own_publishes_it() {
    let mut cluster = three_servers("").await;
    let mut watcher = Connect::new("watcher").eventually_to(&cluster[2]).await;
    watcher.subscribe("will", 1).await;
    let mut lost = Vec::new();
    for id in ["returns", "moves", "restarts", "restarts elsewhere", "stays away"] {
        lost.push(delayed(id, 3600, 3600).eventually_to(&cluster[0]).await);
    }
    let mut moves = lost.remove(1);
    for client in lost {
        client.disconnect(4, &[]).await;
    }
    let mut returned = Vec::new();
    for id in ["returns", "moves"] {
        returned.push(Connect::lasting(id, 3600).eventually_to(&cluster[1]).await);
    }
    assert_eq!(moves.disconnection().await.0, 0x8e);
    returned.push(Connect::new("restarts elsewhere").eventually_to(&cluster[1]).await);
    let mut restarted = Connect::new("restarts").eventually_to(&cluster[0]).await;
    restarted.publish(QOS_1, "will", &[], "online").await;
    for payload in ["restarts", "online"] {
        watcher.consume(QOS_1, "will", &[], payload).await;
    }
    // A server that stops publishes the wills that still wait.
    for stream in ["$MQTT_sess", "$MQTT_msgs"] {
        cluster.move_leader(stream, 2).await;
    }
    cluster[0].stop().await;
    returned[0].publish(QOS_1, "will", &[], "end").await;
    let mut payloads = vec![watcher.receive().await.payload];
    while payloads.last().unwrap() != "end" {
        payloads.push(watcher.receive().await.payload);
    }
    // The watcher's consumer may have lost an acknowledgement with its leader.
    payloads.retain(|payload| payload != "restarts" && payload != "online");
    payloads.dedup();
    assert_eq!(payloads, ["stays away", "end"]);
}
