//! Takeovers of a session, and the clean sessions of a single server, which need no record for that.

use testkit::jetstream_cluster::JetStreamCluster;
use testkit::{Client, Network, Server, Site, Target, Wire};

use super::client::{Connect, Mqtt, QOS_1, QOS_2, RETAIN, field, packet};
use super::cluster::{lead_all, start, start_with};
use super::round_trips::hub_and_edge;
use super::{api, await_state, block, myelin};

/// The number of records that were ever written.
pub(super) async fn session_writes(server: &Server) -> u64 {
    api(server, "STREAM.INFO.$MQTT_sess", "").await["state"]["last_seq"].as_u64().unwrap()
}

fn subscribe_with_qos_1() -> Vec<u8> {
    packet(0x82, &[vec![0, 9], field("early"), vec![1]].concat())
}

/// Requires that the connection has its session: it can change the record, and gets a stored message.
async fn assert_owns_session(client: &mut Mqtt, publisher: &mut Mqtt, topic: &str) {
    client.subscribe(topic, 2).await;
    publisher.publish(QOS_2, topic, "x").await;
    client.consume(QOS_2, topic, "x").await;
    client.expect_silence().await;
}

/// Lets each kind of connection to `to` take over from each kind on `from`. `name` makes the client IDs unique.
async fn assert_takeovers(name: &str, from: &Server, to: &Server) {
    const KINDS: [&str; 4] = ["plain", "subscribed", "will", "persistent"];
    let connect = async |kind, id: &str, server| {
        let will = (kind == "will").then_some((0, "will", ""));
        let connect = Connect { id, will, is_persistent: kind == "persistent", ..Connect::default() };
        let mut client = connect.eventually_to(server).await;
        if kind == "subscribed" {
            client.subscribe("early", 1).await;
        }
        client
    };
    let mut publisher = Connect::clean("").eventually_to(to).await;
    for (old, new) in KINDS.into_iter().flat_map(|old| KINDS.map(|new| (old, new))) {
        let id = format!("{name}-{old}-{new}");
        let (mut first, mut second) = (connect(old, &id, from).await, connect(new, &id, to).await);
        first.expect_closed().await;
        assert_eq!(second.session_present, old == "persistent" && new == "persistent", "{id}");
        assert_owns_session(&mut second, &mut publisher, &id).await;
    }
}

#[tokio::test]
async fn a_connection_costs_one_request_and_no_write() {
    const COUNT: usize = 50;
    let server = myelin("", "").await;
    let _first = Connect::clean("first").to(&server).await;
    let mut watcher = Client::ready(&server).await;
    watcher.subscribe("$MQTT.sess.>", "1").await;
    watcher.subscribe("$JS.API.STREAM.MSG.*.$MQTT_sess", "2").await;
    watcher.flush().await;
    for number in 0..COUNT {
        let mut client = Connect::clean(&(number % 10).to_string()).to(&server).await;
        client.subscribe("live", 0).await;
        client.publish(QOS_2, "a", "x").await;
        client.disconnect().await;
    }
    assert_eq!(watcher.drain().await.len(), COUNT);
    assert_eq!(session_writes(&server).await, 0);
    // The refusals raise no alert.
    let mut wire = Wire::login(server.client_addr(), None).await.unwrap();
    let with_health = "NATS/1.0\r\nMyelin-Health: 1\r\n\r\n";
    let info = wire.ask("$JS.API.STREAM.INFO.$MQTT_sess", "api", with_health, "").await.unwrap();
    assert!(info["health"].is_object() && info["health"]["rejected"]["count"].as_u64() <= Some(0), "{info}");
}

#[tokio::test]
async fn a_will_a_consumer_or_an_earlier_record_needs_a_write() {
    let mut server = myelin("", "").await;
    let _will = Connect { will: Some((0, "a", "")), ..Connect::clean("will") }.to(&server).await;
    assert_eq!(session_writes(&server).await, 1);
    let mut client = Connect::clean("c").to(&server).await;
    client.subscribe("a", 1).await;
    assert_eq!(session_writes(&server).await, 2);
    server.kill().await;
    server.restart().await;
    let _returned = Connect::clean("c").to(&server).await;
    assert_eq!(session_writes(&server).await, 3);
    await_state(&server, "$MQTT_msgs", "consumer_count", 0).await;
}

#[tokio::test]
async fn clean_sessions_alone_bring_a_deleted_stream_of_sessions_back() {
    let server = myelin("", "").await;
    Connect::clean("c").to(&server).await.disconnect().await;
    assert_eq!(api(&server, "STREAM.DELETE.$MQTT_sess", "").await["success"], true);
    Connect::clean("c").eventually_to(&server).await.subscribe("a", 1).await;
    assert_eq!(session_writes(&server).await, 1);
}

#[tokio::test]
async fn every_kind_of_connection_takes_over_from_every_other() {
    let cluster = start(&Target::myelin()).await;
    assert!(session_writes(&cluster[0]).await > 0);
    lead_all(&cluster, 0).await;
    for (from, to) in [(0, 1), (1, 0), (1, 2), (2, 2)] {
        assert_takeovers(&format!("{from}{to}"), &cluster[from], &cluster[to]).await;
    }
    let alone = myelin("", "").await;
    assert_takeovers("alone", &alone, &alone).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_connections_take_over_between_releases_during_an_upgrade() {
    let Some(previous) = Target::last_release() else { return };
    let mut cluster = start(&previous).await;
    cluster.upgrade(0..1, &Target::myelin()).await;
    assert_takeovers("up", &cluster[1], &cluster[0]).await;
    assert_takeovers("down", &cluster[0], &cluster[1]).await;
    assert_takeovers_with_leaf(&previous, &block("js_domain: hub")).await;
}

async fn assert_takeovers_with_leaf(edge: &Target, config: &str) {
    let hub = format!("jetstream {{ store_dir: \"%DIR%/js\", domain: hub }}\n{}", block(""));
    let network = Network::start(vec![
        Site::new("hub", [&Target::myelin()]).top(&hub).hub(""),
        Site::new("edge", [edge]).top(config).leaf_of("hub", "", ""),
    ])
    .await;
    let (hub, edge) = (&network["hub"][0], &network["edge"][0]);
    assert_takeovers("in", edge, hub).await;
    assert_takeovers("out", hub, edge).await;
}

#[tokio::test]
async fn connections_take_over_across_a_leafnode() {
    let mappings = r#"mappings { "$JS.API.>": "$JS.hub.API.>", "$MQTT.sess.>": "$MQTT.sess.hub.>" }"#;
    for config in [block("js_domain: hub"), format!("{mappings}\n{}", block(""))] {
        assert_takeovers_with_leaf(&Target::myelin(), &config).await;
    }
}

#[tokio::test]
async fn another_domain_has_its_own_client_ids() {
    let myelin = Target::myelin();
    let site = |name: &str| {
        let top = format!("jetstream {{ store_dir: \"%DIR%/js\", domain: {name} }}\n{}", block(""));
        Site::new(name, [&myelin]).top(&top)
    };
    let network = Network::start(vec![site("hub").hub(""), site("edge").leaf_of("hub", "", "")]).await;
    let mut first = Connect::clean("c").eventually_to(&network["edge"][0]).await;
    first.subscribe("a", 0).await;
    // The hub knows of the edge's interest in claims once it knows of this later subscription.
    let mut watcher = Client::ready(&network["hub"][0]).await;
    testkit::eventually("the hub knows of the subscription", async || {
        watcher.publish("a", "ready").await;
        first.send([0xc0, 0]).await;
        first.next().await.filter(|(kind, _)| *kind != 0xd0)
    })
    .await;
    Connect::clean("c").eventually_to(&network["hub"][0]).await.publish(0, "a", "last").await;
    while !first.next().await.expect("it stays connected").1.ends_with(b"last") {}
    first.send(subscribe_with_qos_1()).await;
    while first.next().await.expect("it stays connected").0 != 0x90 {}
    first.expect_silence().await;
}

/// Sends `packets` to all servers at once, and returns the connection that is not closed.
async fn survivor(cluster: &JetStreamCluster, packets: [Vec<u8>; 3]) -> Mqtt {
    let mut open = Vec::new();
    for server in cluster.servers() {
        open.push(Mqtt::dial(server.mqtt_addr()).await);
    }
    for (client, packets) in open.iter_mut().zip(packets) {
        client.send(packets).await;
    }
    // A connection that answers PINGREQ has also answered everything before it.
    let is_open = async |client: &mut Mqtt| {
        client.send([0xc0, 0]).await;
        loop {
            match client.next().await {
                Some((0xd0, _)) => return true,
                Some(_) => {}
                None => return false,
            }
        }
    };
    testkit::eventually("at most one connection is left", async || {
        for mut client in std::mem::take(&mut open) {
            if is_open(&mut client).await {
                open.push(client);
            }
        }
        (open.len() <= 1).then_some(())
    })
    .await;
    open.pop().expect("one connection is left")
}

#[tokio::test]
async fn simultaneous_connections_leave_exactly_one() {
    let cluster = start(&Target::myelin()).await;
    let mut publisher = Connect::clean("p").eventually_to(&cluster[0]).await;
    for round in 0..54 {
        let id = format!("c{round}");
        let packets = [1, 3, 9].map(|place| match round / place % 3 {
            0 => Connect::clean(&id).encode(),
            1 => [Connect::clean(&id).encode(), subscribe_with_qos_1()].concat(),
            _ => Connect { will: Some((0, "will", "")), ..Connect::clean(&id) }.encode(),
        });
        let mut client = survivor(&cluster, packets).await;
        assert_owns_session(&mut client, &mut publisher, &id).await;
    }
}

#[tokio::test]
async fn a_subscription_that_crosses_a_takeover_neither_closes_the_newer_connection_nor_stays() {
    let (hub, edge) = hub_and_edge().await;
    let mut publisher = Connect::clean("p").to(&hub).await;
    let mut old = Connect::clean("c").eventually_to(&edge).await;
    let written = session_writes(&hub).await;
    old.send(subscribe_with_qos_1()).await;
    // The record now names a consumer, which the edge creates a round trip later.
    await_state(&hub, "$MQTT_sess", "last_seq", written + 1).await;
    let mut new = Connect::clean("c").to(&hub).await;
    while old.next().await.is_some() {}
    assert_owns_session(&mut new, &mut publisher, "a").await;
    new.disconnect().await;
    publisher.disconnect().await;
    await_state(&hub, "$MQTT_msgs", "consumer_count", 0).await;
    await_state(&hub, "$MQTT_sess", "messages", 0).await;
}

#[tokio::test]
async fn a_connection_whose_server_missed_the_takeover_cannot_keep_the_session() {
    let cluster = start_with(&Target::myelin(), "js_api_timeout: 5s").await;
    lead_all(&cluster, 1).await;
    let mut old = Connect::clean("c").eventually_to(&cluster[0]).await;
    cluster.isolate(0);
    let mut new = Connect::clean("c").eventually_to(&cluster[1]).await;
    cluster.heal();
    cluster.await_healthy().await;
    old.send(subscribe_with_qos_1()).await;
    old.expect_closed().await;
    assert_owns_session(&mut new, &mut Connect::clean("p").to(&cluster[1]).await, "a").await;
}

#[tokio::test]
async fn a_server_that_missed_a_takeover_changes_nothing_that_the_newer_connection_has_stored() {
    let cluster = start_with(&Target::myelin(), "js_api_timeout: 5s").await;
    lead_all(&cluster, 1).await;
    let connect_old = async |connect: Connect<'_>| connect.eventually_to(&cluster[0]).await;
    let will = connect_old(Connect { will: Some((RETAIN, "state", "offline")), ..Connect::clean("w") }).await;
    let old = [connect_old(Connect::clean("clean")).await, connect_old(Connect::clean("persistent")).await];
    cluster.isolate(0);
    let mut publisher = Connect::clean("w").eventually_to(&cluster[1]).await;
    publisher.publish(QOS_1 | RETAIN, "state", "online").await;
    let mut new = Vec::new();
    for connect in [Connect::clean("clean"), Connect::persistent("persistent")] {
        let mut client = connect.eventually_to(&cluster[1]).await;
        client.subscribe("a", 1).await;
        new.push(client);
    }
    cluster.heal();
    cluster.await_healthy().await;
    drop(will);
    for mut client in old {
        client.send(subscribe_with_qos_1()).await;
        client.expect_closed().await;
    }
    cluster[0].await_json("/connz", "they have ended", |connz| connz["num_connections"] == 0).await;
    publisher.publish(QOS_1, "a", "x").await;
    for client in &mut new {
        client.consume(QOS_1, "a", "x").await;
    }
    publisher.subscribe("state", 0).await;
    publisher.expect(RETAIN, "state", "online").await;
}
