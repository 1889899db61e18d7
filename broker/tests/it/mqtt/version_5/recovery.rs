//! Clients that stay connected while `$MQTT_msgs` is replaced.

use super::client::{Connect, subscribe};
use crate::mqtt::client::{self as old, QOS_1};
use crate::mqtt::{api, await_state, myelin};

#[tokio::test]
async fn connected_subscribers_get_new_consumers_when_the_stream_returns() {
    let server = myelin("", "").await;
    let mut member = Connect::new("member").to(&server).await;
    member.subscribe("$share/g/a", 1).await;
    let mut subscriber = old::Connect::clean("old").to(&server).await;
    subscriber.subscribe("a", 1).await;
    let config = api(&server, "STREAM.INFO.$MQTT_msgs", "").await["config"].to_string();
    assert_eq!(api(&server, "STREAM.DELETE.$MQTT_msgs", "").await["success"], true);
    api(&server, "STREAM.CREATE.$MQTT_msgs", &config).await;
    await_state(&server, "$MQTT_msgs", "consumer_count", 2).await;
    Connect::new("p").to(&server).await.publish(QOS_1, "a", &[], "x").await;
    member.consume(QOS_1, "a", &[], "x").await;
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
