//! MQTT on a server whose JetStream is behind a leafnode or a gateway.

use testkit::jetstream_cluster::CONFIG;
use testkit::{Client, Network, Server, Site, Target};

use super::block;
use super::client::{Connect, QOS_1, QOS_2, RETAIN, field, packet};
use crate::{reference, target};

/// Sends messages from `far` to a session on `near`, which `far` then takes over.
async fn share_sessions(near: &Server, far: &Server) {
    let mut first = Connect::persistent("c").eventually_to(near).await;
    first.subscribe("a", 2).await;
    let mut publisher = Connect::persistent("p").eventually_to(far).await;
    publisher.publish(QOS_2, "a", "x").await;
    first.consume(QOS_2, "a", "x").await;
    publisher.publish(QOS_1 | RETAIN, "b", "kept").await;
    first.subscribe("b", 0).await;
    first.expect(RETAIN, "b", "kept").await;
    first.unsubscribe("a").await;
    assert!(Connect::persistent("c").eventually_to(far).await.session_present);
    first.expect_closed().await;
}

/// `edge` has the top-level lines of the leafnode's configuration.
async fn leaf_uses_the_domain_of(hub: &Target, edge: &str) -> Network {
    let accounts = "accounts { A { jetstream: true, users: [{user: a, password: a}] } }, no_auth_user: a\n";
    let jetstream = "jetstream { store_dir: \"%DIR%/js\", domain: hub }\n";
    let network = Network::start(vec![
        Site::new("hub", [hub]).top(&format!("{jetstream}{accounts}{}", block(""))).hub(""),
        Site::new("edge", [&target()]).top(edge).leaf_of("hub", "a:a@", ""),
    ])
    .await;
    share_sessions(&network["edge"][0], &network["hub"][0]).await;
    network
}

#[tokio::test]
async fn a_leaf_without_jetstream_uses_the_domain_of_its_hub() {
    leaf_uses_the_domain_of(&target(), &block("js_domain: hub")).await;
}

/// nats-server looks for a session under the subject before the mapping, and so does not resume it.
#[tokio::test]
async fn mappings_lead_a_leaf_to_the_domain_of_its_hub() {
    if target().is_myelin() {
        let mappings = r#"mappings { "$JS.API.>": "$JS.hub.API.>", "$MQTT.sess.>": "$MQTT.sess.hub.>" }"#;
        leaf_uses_the_domain_of(&target(), &format!("{mappings}\n{}", block(""))).await;
    }
}

#[tokio::test]
async fn a_mapping_that_starts_with_a_wildcard_does_not_divert_storage() {
    let server = super::myelin("", r#"mappings { "*.*.*": elsewhere }"#).await;
    share_sessions(&server, &server).await;
}

#[tokio::test]
async fn a_leaf_shares_sessions_with_nats_server_as_its_hub() {
    if let Some(reference) = reference() {
        let network = leaf_uses_the_domain_of(&reference, &block("js_domain: hub")).await;
        if target().is_myelin() {
            let edge = &network["edge"][0];
            let mut client = Connect::clean("escapes").eventually_to(edge).await;
            assert_eq!(client.subscribe_all(&[("a b", 1), ("a/b", 1)]).await, [0x80, 1]);
            edge.await_log("needs MQTT streams that Myelin holds").await;
        }
    }
}

#[tokio::test]
async fn sessions_span_a_super_cluster() {
    let top = format!("{CONFIG}accounts {{ $SYS {{}} }}\n{}", block("stream_replicas: 1"));
    let site = |name| Site::new(name, [&target(), &target()]).top(&top).gateway("");
    let network = Network::start(vec![site("east"), site("west")]).await;
    share_sessions(&network["east"][0], &network["west"][0]).await;
}

#[tokio::test]
async fn a_retained_message_of_max_payload_is_read_through_a_leafnode() {
    let myelin = Target::myelin();
    let network = Network::start(vec![
        Site::new("hub", [&myelin]).top("jetstream { store_dir: \"%DIR%/js\", domain: hub }").hub(""),
        Site::new("edge", [&myelin]).top(&block("js_domain: hub")).leaf_of("hub", "", ""),
    ])
    .await;
    let (edge, devices) = (&network["edge"][0], "x".repeat(1_040_000));
    let mut client = Connect::clean("c").eventually_to(edge).await;
    client.publish(QOS_1 | RETAIN, "devices", &devices).await;
    client.subscribe("devices", 0).await;
    client.expect(RETAIN, "devices", &devices).await;
    assert!(!edge.log().contains("Leafnode connection closed"));
}

#[tokio::test]
async fn messages_that_wait_for_suback_count_in_the_total_of_all_connections() {
    let myelin = Target::myelin();
    let edge = format!("max_pending_total: 4MB\n{}", block("js_domain: hub"));
    let network = Network::start(vec![
        Site::new("hub", [&myelin]).top("jetstream { store_dir: \"%DIR%/js\", domain: hub }").hub(""),
        Site::new("edge", [&myelin]).top(&edge).leaf_of("hub", "", ""),
    ])
    .await;
    let edge = &network["edge"][0];
    let mut client = Connect::clean("c").eventually_to(edge).await;
    network.cut("hub", true);
    client.send(packet(0x82, &[vec![0, 1], field("a"), vec![0]].concat())).await;
    edge.await_json("/connz?mqtt_client=c", "it subscribes", |connz| {
        connz["connections"][0]["subscriptions"] == 1
    })
    .await;
    let mut publisher = Client::ready(edge).await;
    for _ in 0..6 {
        publisher.publish("a", &"x".repeat(500_000)).await;
    }
    publisher.flush().await;
    network.heal();
    client.expect_closed().await;
    edge.await_log("Slow Consumer").await;
}
