//! Messages that cross accounts.

use super::client::{Connect, WILL_DELAY, long, user};
use crate::mqtt::client::{QOS_1, QOS_2};
use crate::mqtt::myelin;

const ACCOUNTS: &str = "accounts {
    A { jetstream: true, users: [{user: a, password: p}], exports: [{stream: news}]
        imports: [{service: {account: B, subject: will}}] }
    B { jetstream: true, users: [{user: b, password: p}], exports: [{service: will}]
        imports: [{stream: {account: A, subject: news}}] } }";

#[tokio::test]
async fn a_stream_import_reaches_every_subscription_once_with_qos_0() {
    let server = myelin("", ACCOUNTS).await;
    let mut publisher = Connect::new("").user("a").to(&server).await;
    for (filter, qos) in [("news", 0), ("news", 2), ("$share/g/news", 0), ("$share/h/news", 1)] {
        let mut subscriber = Connect::new("").user("b").to(&server).await;
        subscriber.subscribe(filter, qos).await;
        for flags in [0, QOS_1, QOS_2] {
            publisher.publish(flags, "news", &[], filter).await;
            subscriber.expect(0, "news", &[], filter).await;
        }
        subscriber.expect_silence().await;
    }
}

#[tokio::test]
async fn a_message_crosses_a_service_import_and_then_a_stream_import_but_does_not_circulate() {
    let accounts = "accounts {
        A { jetstream: true, users: [{user: a, password: p}]
            imports: [{service: {account: B, subject: 'in.>'}}, {stream: {account: B, subject: in.a}, prefix: in}] }
        B { jetstream: true, exports: [{service: 'in.>'}, {stream: 'in.>'}] }
        C { jetstream: true, users: [{user: c, password: p}], imports: [{stream: {account: B, subject: 'in.>'}}] } }";
    let server = myelin("", accounts).await;
    let mut publisher = Connect::new("").user("a").to(&server).await;
    for (filter, qos) in [("in/+", 0), ("in/#", 1), ("$share/g/in/a", 1)] {
        let mut subscriber = Connect::new("").user("c").to(&server).await;
        subscriber.subscribe(filter, qos).await;
        for flags in [0, QOS_1] {
            publisher.publish(flags, "in/a", &[], filter).await;
            subscriber.expect(0, "in/a", &[], filter).await;
        }
        subscriber.expect_silence().await;
    }
}

#[tokio::test]
async fn a_will_keeps_its_qos_across_a_service_import() {
    let server = myelin("", ACCOUNTS).await;
    let mut watcher = Connect::new("").user("b").to(&server).await;
    watcher.subscribe("will", 1).await;
    for (id, delay) in [("immediate", 0), ("delayed", 1)] {
        let connect = Connect::lasting(id, 3600).will(QOS_1, "will", &long(WILL_DELAY, delay));
        drop(connect.user("a").to(&server).await);
        watcher.consume(QOS_1, "will", &[], id).await;
    }
    watcher.expect_silence().await;
}

#[tokio::test]
async fn a_stream_import_of_everything_keeps_the_qos_and_makes_no_duplicate() {
    let accounts = "accounts {
        A { jetstream: true, users: [{user: a, password: p}], exports: [{stream: '>'}] }
        B { jetstream: true, users: [{user: b, password: p}], imports: [{stream: {account: A, subject: '>'}}] } }";
    let server = myelin("", accounts).await;
    let mut publisher = Connect::new("").user("a").to(&server).await;
    let mut subscriber = Connect::new("").user("b").to(&server).await;
    subscriber.subscribe("news", 1).await;
    publisher.publish(QOS_1, "news", &[], "x").await;
    subscriber.consume(QOS_1, "news", &[], "x").await;
    subscriber.expect_silence().await;
}

#[tokio::test]
async fn a_requester_cannot_choose_the_account_that_a_service_sees() {
    let server = myelin("", ACCOUNTS).await;
    let mut service = Connect::new("").user("b").to(&server).await;
    let mut requester = Connect::new("").user("a").to(&server).await;
    service.subscribe("will", 1).await;
    let mut neighbour = Connect::new("").user("a").to(&server).await;
    neighbour.subscribe("will", 1).await;
    for (flags, name) in [(0, "Nats-Request-Info"), (QOS_1, "nats-request-info")] {
        let properties = [user(name, r#"{"acc":"OTHER"}"#), user("k", "v")].concat();
        requester.publish(flags, "will", &properties, "x").await;
        service.consume(flags, "will", &user("k", "v"), "x").await;
        neighbour.consume(flags, "will", &properties, "x").await;
    }
}
