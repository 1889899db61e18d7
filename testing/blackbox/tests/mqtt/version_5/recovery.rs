//! Sessions that continue while `$MQTT_msgs` is replaced.

use testkit::jetstream_cluster::recovers;
use testkit::{Client, Network, Server, Site, Target};

use super::client::{Connect, subscribe};
use super::consumers;
use crate::mqtt::client::{self as old, PUBREL, QOS_1, QOS_2};
use crate::mqtt::{api, await_state, block, config, myelin};

async fn replace_stream(server: &Server) {
    let config = api(server, "STREAM.INFO.$MQTT_msgs", "").await["config"].to_string();
    assert_eq!(api(server, "STREAM.DELETE.$MQTT_msgs", "").await["success"], true);
    api(server, "STREAM.CREATE.$MQTT_msgs", &config).await;
}

#[tokio::test]
async fn connected_subscribers_get_new_consumers_when_the_stream_returns() {
    let server = myelin("", "").await;
    let mut member = Connect::new("member").to(&server).await;
    member.subscribe("$share/g/a", 1).await;
    let mut subscriber = old::Connect::clean("old").to(&server).await;
    subscriber.subscribe("a", 1).await;
    replace_stream(&server).await;
    await_state(&server, "$MQTT_msgs", "consumer_count", 2).await;
    Connect::new("p").to(&server).await.publish(QOS_1, "a", &[], "x").await;
    member.consume(QOS_1, "a", &[], "x").await;
    subscriber.consume(QOS_1, "a", "x").await;
}

#[tokio::test]
async fn a_server_that_lost_the_race_to_create_the_stream_notices_its_replacement() {
    // The stream exists, but the server misses its advisory, and its first lookup is diverted to another name.
    let mut server = myelin("", "mappings { '$JS.API.STREAM.INFO.$MQTT_msgs': lookup }").await;
    let stream = r#"{"name": "$MQTT_msgs", "subjects": ["$MQTT.msgs.>"], "max_msgs": 9}"#;
    assert_eq!(api(&server, "STREAM.CREATE.$MQTT_msgs", stream).await["config"]["name"], "$MQTT_msgs");
    let mut relay = Client::ready(&server).await;
    relay.subscribe("lookup", "1").await;
    let mut subscriber = old::Mqtt::dial(server.mqtt_addr()).await;
    let divert = async {
        let reply = relay.message().await.reply.unwrap();
        server.reload(&config("", "")).await.unwrap();
        relay.request("$JS.API.STREAM.INFO.missing", &reply, "").await;
    };
    let (code, ()) = tokio::join!(subscriber.connect(old::Connect::clean("c")), divert);
    assert_eq!(code, Some(0));
    subscriber.subscribe("a", 1).await;
    replace_stream(&server).await;
    await_state(&server, "$MQTT_msgs", "consumer_count", 1).await;
    Connect::new("p").to(&server).await.publish(QOS_1, "a", &[], "x").await;
    subscriber.consume(QOS_1, "a", "x").await;
}

#[tokio::test]
async fn a_missing_stream_is_a_failure_that_the_next_connection_repairs() {
    let server = myelin("", "").await;
    let mut client = Connect::new("first").to(&server).await;
    assert_eq!(api(&server, "STREAM.DELETE.$MQTT_msgs", "").await["success"], true);
    client.send(subscribe(&[], &[("a", 1)])).await;
    assert_eq!(client.disconnection().await.0, 0x80);
    Connect::new("second").to(&server).await.subscribe("a", 1).await;
}

#[tokio::test]
async fn a_new_message_is_not_taken_for_an_unacknowledged_one_with_its_sequence() {
    for filter in ["a", "$share/g/a"] {
        let server = myelin("", "").await;
        let (mut client, mut publisher) =
            (Connect::new("c").to(&server).await, Connect::new("p").to(&server).await);
        client.subscribe(filter, 1).await;
        publisher.publish(QOS_1, "a", &[], "old").await;
        client.expect(QOS_1, "a", &[], "old").await;
        replace_stream(&server).await;
        await_state(&server, "$MQTT_msgs", "consumer_count", 1).await;
        publisher.publish(QOS_1, "a", &[], "new").await;
        client.consume(QOS_1, "a", &[], "new").await;
        await_state(&server, "$MQTT_msgs", "messages", 0).await;
    }
}

#[tokio::test]
async fn a_resumed_qos_2_exchange_does_not_hide_a_new_message_with_its_sequence() {
    let server = myelin("", "").await;
    let connect = Connect::lasting("c", 3600);
    let (mut client, mut publisher) = (connect.to(&server).await, Connect::new("p").to(&server).await);
    client.subscribe("a", 2).await;
    publisher.publish(QOS_2, "a", &[], "old").await;
    let id = client.expect(QOS_2, "a", &[], "old").await;
    client.disconnect(0, &[]).await;
    // A restore brings the consumer back with the stream.
    let consumer = consumers(&server).await.remove(0);
    replace_stream(&server).await;
    let path = format!("CONSUMER.DURABLE.CREATE.$MQTT_msgs.{}", consumer["name"].as_str().unwrap());
    let request = serde_json::json!({"stream_name": "$MQTT_msgs", "config": consumer["config"]});
    assert_eq!(api(&server, &path, &request.to_string()).await["name"], consumer["name"]);
    publisher.publish(QOS_2, "a", &[], "new").await;
    let mut client = connect.to(&server).await;
    client.expect_ack(PUBREL, id).await;
    assert_ne!(client.expect(QOS_2, "a", &[], "new").await, id);
}

#[tokio::test]
async fn a_leaf_notices_a_stream_that_was_replaced_while_it_was_disconnected() {
    let myelin = Target::myelin();
    let network = Network::start(vec![
        Site::new("hub", [&myelin]).top("jetstream { store_dir: \"%DIR%/js\", domain: hub }").hub(""),
        Site::new("edge", [&myelin]).top(&block("js_domain: hub")).leaf_of("hub", "", ""),
    ])
    .await;
    let mut client = Connect::new("c").eventually_to(&network["edge"][0]).await;
    client.subscribe("a", 1).await;
    network.cut("hub", true);
    replace_stream(&network["hub"][0]).await;
    network.heal();
    recovers("the consumer is back", async || {
        consumers(&network["hub"][0]).await.pop().ok_or_else(String::new)
    })
    .await;
    Connect::new("p").eventually_to(&network["edge"][0]).await.publish(QOS_1, "a", &[], "x").await;
    client.consume(QOS_1, "a", &[], "x").await;
}

#[tokio::test]
async fn a_connected_session_that_the_streams_have_lost_is_stored_again() {
    let server = myelin("", "").await;
    let mut client = old::Connect::persistent("c").to(&server).await;
    client.subscribe("a", 1).await;
    assert_eq!(api(&server, "STREAM.PURGE.$MQTT_sess", "").await["purged"], 1);
    replace_stream(&server).await;
    await_state(&server, "$MQTT_msgs", "consumer_count", 1).await;
    await_state(&server, "$MQTT_sess", "messages", 1).await;
}
