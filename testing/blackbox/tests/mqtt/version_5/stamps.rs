//! The verified publisher on every path of an MQTT message.

use base64::Engine;
use serde_json::Value;
use testkit::Client;

use super::client::{Connect, WILL_DELAY, long, user};
use crate::mqtt::client::{self, QOS_1, QOS_2, RETAIN};
use crate::mqtt::myelin;
use crate::stamps::{NAME, stamp_in};

const ACCOUNTS: &str = "max_payload: 4096\naccounts {
    A { jetstream: true, stamp: 'jobs.>', exports: [{service: 'jobs.>'}]
        users: [{user: a, password: p}, {user: w, password: p}] }
    S { jetstream: true, users: [{user: s, password: p}], imports: [{service: {account: A, subject: 'jobs.>'}, share: true}] }
    N { jetstream: true, users: [{user: n, password: p}], imports: [{service: {account: A, subject: 'jobs.>'}}] } }";
const OWN: &str = r#"{"account":"A","user":"a","login":"password"}"#;

fn forged() -> Vec<u8> {
    [user(NAME, "x"), user("k", "v"), user(" myelin_publisher", "y")].concat()
}

fn stamped(stamp: &str) -> Vec<u8> {
    [user(NAME, stamp), user("k", "v")].concat()
}

#[tokio::test]
async fn every_qos_and_retained_messages_have_only_the_servers_stamp() {
    let server = myelin("", ACCOUNTS).await;
    let mut nats = Client::user(&server, "w", "p").await;
    nats.subscribe("*.x", "1").await;
    let (mut live, mut stored) =
        (Connect::new("").user("w").to(&server).await, Connect::new("").user("w").to(&server).await);
    live.subscribe("+/x", 0).await;
    stored.subscribe("+/x", 2).await;
    for connect in [Connect::new(""), Connect::lasting("lasting", 3600)] {
        let mut publisher = connect.user("a").to(&server).await;
        for qos in [0, QOS_1, QOS_2] {
            for (topic, expected, stamp) in
                [("jobs/x", stamped(OWN), OWN), ("other/x", user("k", "v"), "null")]
            {
                publisher.publish(qos | RETAIN, topic, &forged(), "m").await;
                live.consume(0, topic, &expected, "m").await;
                stored.consume(qos, topic, &expected, "m").await;
                assert_eq!(
                    stamp_in(&nats.message().await.headers),
                    serde_json::from_str::<Value>(stamp).unwrap()
                );
                let mut late = Connect::new("").user("w").to(&server).await;
                late.subscribe(topic, 0).await;
                late.expect(RETAIN, topic, &expected, "m").await;
            }
        }
    }
}

#[tokio::test]
async fn a_will_and_a_client_of_version_3_are_stamped() {
    let server = myelin("", ACCOUNTS).await;
    let mut watcher = Connect::new("").user("w").to(&server).await;
    watcher.subscribe("jobs/x", 1).await;
    for (id, delay) in [("immediate", 0), ("delayed", 1)] {
        let properties = [long(WILL_DELAY, delay), forged()].concat();
        drop(Connect::lasting(id, 3600).will(QOS_1, "jobs/x", &properties).user("a").to(&server).await);
        watcher.consume(QOS_1, "jobs/x", &stamped(OWN), id).await;
    }
    let mut old = client::Connect::user("a", "p").to(&server).await;
    old.publish(QOS_1, "jobs/x", "m").await;
    watcher.consume(QOS_1, "jobs/x", &user(NAME, OWN), "m").await;
}

#[tokio::test]
async fn a_nats_client_cannot_forge_the_user_property() {
    let server = myelin("", ACCOUNTS).await;
    let mut watcher = Connect::new("").user("w").to(&server).await;
    watcher.subscribe("+/x", 0).await;
    let mut nats = Client::user(&server, "a", "p").await;
    let encoded = base64::prelude::BASE64_STANDARD.encode(forged());
    for lines in [format!("Nmqtt-Props: {encoded}"), format!("{NAME}: x\r\nk: v")] {
        for (subject, topic, expected) in
            [("jobs.x", "jobs/x", stamped(OWN)), ("other.x", "other/x", user("k", "v"))]
        {
            nats.publish_with_headers(subject, &format!("NATS/1.0\r\n{lines}\r\n\r\n"), "m").await;
            watcher.expect(0, topic, &expected, "m").await;
        }
    }
}

#[tokio::test]
async fn the_stored_copy_behind_a_service_import_names_the_user_only_with_share() {
    let server = myelin("", ACCOUNTS).await;
    let mut watcher = Connect::new("").user("w").to(&server).await;
    watcher.subscribe("jobs/x", 1).await;
    for (name, stamp) in [
        ("s", r#"{"account":"S","user":"s","login":"password"}"#),
        ("n", r#"{"account":"N","login":"import"}"#),
    ] {
        let mut publisher = Connect::new("").user(name).to(&server).await;
        for qos in [0, QOS_1] {
            publisher.publish(qos, "jobs/x", &forged(), "m").await;
            watcher.consume(qos, "jobs/x", &stamped(stamp), "m").await;
        }
    }
}

#[tokio::test]
async fn a_message_that_exceeds_max_payload_with_its_stamp_is_refused() {
    let server = myelin("", ACCOUNTS).await;
    let (mut publisher, body) = (Connect::new("").user("a").to(&server).await, "x".repeat(4050));
    assert_eq!(publisher.refusal(QOS_1, "jobs/x", &[], &body).await, 0x83);
    publisher.publish(QOS_1, "other/x", &[], &body).await;
}
