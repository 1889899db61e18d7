//! A consumer's deliveries do not get around the permissions of publishers or subscribers.

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream};
use testkit::{Client, Server};

use crate::server;

#[tokio::test]
async fn a_wildcard_subscriber_is_not_shown_a_denied_subject() {
    let users = "authorization { users: [{user: root, password: p}
        {user: u, password: p, permissions: {subscribe: {deny: 'secret.>'}}}] }";
    let server = server(&format!("{CONFIG}{users}")).await;
    let mut root = JetStream::user(&server, "root", "p").await;
    root.stream(json!({"name": "S", "subjects": ["secret.>", "open.>"]})).await;
    root.publish("secret.a", "x").await;
    root.publish("open.a", "x").await;
    root.consumer("S", json!({"durable_name": "pull", "ack_policy": "none"})).await;
    root.consumer("S", json!({"durable_name": "push", "ack_policy": "none", "deliver_subject": "to"})).await;
    let mut user = Client::user(&server, "u", "p").await;
    user.subscribe(">", "1").await;
    user.flush().await;
    assert_eq!(root.fetch("S", "pull", 2).await.len(), 2);
    root.client.subscribe("to", "push").await;
    let mut seen = Vec::new();
    while seen.iter().filter(|subject| *subject == "open.a").count() < 2 {
        seen.push(user.message().await.subject);
    }
    assert!(!seen.contains(&"secret.a".to_owned()), "{seen:?}");
}

#[tokio::test]
async fn a_delivery_to_an_api_subject_is_no_request() {
    let config = "jetstream { store_dir: '%DIR%/js', domain: hub }
        authorization { users: [{user: root, password: p}
        {user: u, password: p, permissions: {publish: ['mine', '$JS.API.CONSUMER.*.*.MINE.c',
            '$KV.b.key', '$JS.API.STREAM.DELETE.KV_b']}}] }";
    let server = Server::start(&super::myelin(), config).await;
    let mut root = JetStream::user(&server, "root", "p").await;
    root.stream(json!({"name": "MINE", "subjects": ["mine"]})).await;
    root.stream(json!({"name": "KV_b", "subjects": ["$KV.b.>"]})).await;
    let mut user = JetStream::user(&server, "u", "p").await;
    user.consumer("MINE", json!({"durable_name": "c", "ack_policy": "none"})).await;
    for to in ["$JS.hub.API.$KV.b.key", "$JS.API.STREAM.DELETE.KV_b"] {
        user.publish("mine", "").await;
        user.client.subscribe(to, to).await;
        user.send("$JS.API.CONSUMER.MSG.NEXT.MINE.c", to, "", "1").await;
        assert_eq!(user.client.message().await.subject, "mine");
    }
    // A change of the catalogue, so that a deletion before it has finished.
    root.ok("STREAM.DELETE.MINE", Value::Null).await;
    assert_eq!(root.publish("$KV.b.key", "first").await, 1);
}
