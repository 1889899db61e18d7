//! Requests between clients of MQTT 5 and NATS.

use testkit::{Client, eventually};

use super::client::{CORRELATION, Connect, Mqtt5, RESPONSE_TOPIC, text, user};
use super::three_servers;
use crate::mqtt::client::{QOS_1, QOS_2};
use crate::mqtt::myelin;

fn request(response_topic: &str, correlation: impl AsRef<[u8]>) -> Vec<u8> {
    [text(RESPONSE_TOPIC, response_topic), text(CORRELATION, correlation)].concat()
}

/// The Response Topic of the next message, which must be its last property but for user properties.
async fn response_topic(device: &mut Mqtt5) -> String {
    let properties = device.receive().await.properties;
    let start = properties.iter().position(|byte| *byte == RESPONSE_TOPIC).unwrap();
    String::from_utf8(properties[start + 3..][..properties[start + 2].into()].to_vec()).unwrap()
}

#[tokio::test]
async fn a_nats_service_on_another_server_answers_with_the_correlation_data() {
    let cluster = three_servers("").await;
    let mut service = Client::ready(&cluster[1]).await;
    service.subscribe("time", "1").await;
    // This message follows the service's interest on the route of the account.
    let mut probe = Client::ready(&cluster[0]).await;
    probe.subscribe("ready", "1").await;
    eventually("the service's interest has arrived", async || {
        service.publish("ready", "").await;
        probe.drain().await.pop()
    })
    .await;
    let mut client = Connect::lasting("c", 60).eventually_to(&cluster[0]).await;
    client.subscribe_all(&[0x0b, 7], &[("back/+", 1)]).await;
    let mut replies = Vec::new();
    for qos in [0, QOS_1, QOS_2] {
        client.publish(qos, "time", &request(&format!("back/{qos}"), [0xff, qos]), "?").await;
        replies.push((qos, service.message().await.reply.unwrap()));
    }
    // In any order, and more than once.
    for (qos, reply) in replies.iter().rev().chain(&replies) {
        service.publish_with_headers(reply, "NATS/1.0\r\nZone: UTC\r\n\r\n", "noon").await;
        let properties = [text(CORRELATION, [0xff, *qos]), user("Zone", "UTC"), vec![0x0b, 7]].concat();
        client.expect(0, &format!("back/{qos}"), &properties, "noon").await;
    }
}

#[tokio::test]
async fn a_response_reaches_only_the_requester_and_only_on_a_permitted_topic() {
    let users = "authorization { users: [
        {user: service, password: p, permissions: {subscribe: time, allow_responses: true}}
        {user: root, password: p}
        {user: u, password: p, permissions: {publish: time, subscribe: {allow: 'back.*', deny: back.secret}}}] }";
    let server = myelin("", users).await;
    let mut service = Client::user(&server, "service", "p").await;
    service.subscribe("time", "1").await;
    service.flush().await;
    let mut bystander = Connect::new("b").user("root").to(&server).await;
    assert_eq!(bystander.subscribe_all(&[], &[("back/+", 0), ("commands", 0)]).await, [0, 0]);
    let mut client = Connect::new("c").user("u").to(&server).await;
    client.subscribe("back/+", 0).await;
    for topic in ["commands", "back/secret", "back/open"] {
        client.publish(0, "time", &request(topic, "1"), "?").await;
        let reply = service.message().await.reply.unwrap();
        service.publish(&reply, "noon").await;
    }
    client.expect(0, "back/open", &text(CORRELATION, "1"), "noon").await;
    bystander.expect_silence().await;
}

#[tokio::test]
async fn a_device_answers_a_nats_request_as_often_as_it_is_allowed() {
    let users = "authorization { users: [{user: root, password: p}
        {user: device, password: p, permissions: {subscribe: lamp, allow_responses: true}}
        {user: mute, password: p, permissions: {subscribe: lamp, publish: other}}] }";
    let server = myelin("", users).await;
    let mut device = Connect::lasting("d", 60).user("device").to(&server).await;
    let mut mute = Connect::new("m").user("mute").to(&server).await;
    device.subscribe("lamp", 1).await;
    mute.subscribe("lamp", 0).await;
    let mut nats = Client::user(&server, "root", "p").await;
    nats.subscribe("_INBOX.r.*", "1").await;
    for qos in [0, QOS_1, QOS_2] {
        nats.request("lamp", &format!("_INBOX.r.{qos}"), "on?").await;
        let topic = response_topic(&mut device).await;
        assert_eq!(response_topic(&mut mute).await, topic);
        assert_eq!(mute.refusal(QOS_1, &topic, &[], "no").await, 0x87);
        device.publish(qos, &topic, &[], "yes").await;
        let answer = nats.message().await;
        assert_eq!((answer.subject, &*answer.payload), (format!("_INBOX.r.{qos}"), "yes"));
        assert_eq!(device.refusal(QOS_1, &topic, &[], "again").await, 0x87);
    }
}

#[tokio::test]
async fn a_request_crosses_a_service_import_to_a_device() {
    let accounts = "accounts {
        HOME { jetstream: true, users: [{user: home, password: p}], exports: [{service: lamp}] }
        APP { jetstream: true, users: [{user: app, password: p}]
              imports: [{service: {account: HOME, subject: lamp}}] } }";
    let server = myelin("", accounts).await;
    let mut device = Connect::new("d").user("home").to(&server).await;
    let mut client = Connect::new("c").user("app").to(&server).await;
    device.subscribe("lamp", 1).await;
    client.subscribe("back", 0).await;
    client.publish(QOS_1, "lamp", &request("back", "1"), "on?").await;
    let topic = response_topic(&mut device).await;
    device.publish(0, &topic, &text(CORRELATION, "1"), "yes").await;
    client.expect(0, "back", &text(CORRELATION, "1"), "yes").await;
    // Without a Response Topic the message is stored in the exporting account, with its properties.
    client.publish(QOS_1, "lamp", &user("k", "v"), "off").await;
    device.consume(QOS_1, "lamp", &user("k", "v"), "off").await;
}
