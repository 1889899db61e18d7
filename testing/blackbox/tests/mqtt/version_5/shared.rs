//! Shared subscriptions.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use testkit::jetstream_cluster::RECOVERY;
use testkit::{Client, Server, Target, eventually, within};
use tokio::sync::mpsc;

use super::client::{Connect, Mqtt5, RECEIVE_MAX, publish, short};
use super::{consumers, three_servers};
use crate::mqtt::client::{self as old, PUBACK, QOS_1, QOS_2, RETAIN};
use crate::mqtt::cluster::lead_all;
use crate::mqtt::{api, await_state, block, config, myelin};

/// Acknowledges every message and reports its payload, until the connection ends.
fn work(mut member: Mqtt5, done: mpsc::UnboundedSender<String>) {
    tokio::spawn(async move {
        while let Some((first, body)) = member.next().await {
            let rest = &body[2 + usize::from(body[1])..];
            let (id, rest) = rest.split_at(if first & QOS_1 == 0 { 0 } else { 2 });
            if done.send(String::from_utf8(rest[1..].to_vec()).unwrap()).is_err() {
                return;
            } else if let Ok(id) = id.try_into() {
                member.ack(PUBACK, u16::from_be_bytes(id)).await;
            }
        }
    });
}

#[tokio::test]
async fn each_group_gets_each_message_once_whatever_the_qos_of_its_members() {
    let server = myelin("", "").await;
    let mut publisher = Connect::new("p").to(&server).await;
    publisher.publish(RETAIN, "a", &[], "retained").await;
    let (done, mut results) = mpsc::unbounded_channel();
    for (filter, qos, granted) in
        [("g/a/#", 0, 0), ("g/a/#", 2, 1), ("g/a/#", 1, 1), ("g/#", 1, 1), ("h/a/#", 0, 0)]
    {
        let mut member = Connect::new("").to(&server).await;
        assert_eq!(member.subscribe_all(&[], &[(&format!("$share/{filter}"), qos)]).await, [granted]);
        work(member, done.clone());
    }
    let (mut nats, mut expected) = (Client::ready(&server).await, Vec::new());
    for number in 0..40 {
        let (topic, payload) = (if number % 8 < 4 { "a" } else { "a/b" }, number.to_string());
        match [Some(0), Some(QOS_1), Some(QOS_2), None][number % 4] {
            Some(qos) => publisher.publish(qos, topic, &[], &payload).await,
            None => nats.publish(&topic.replace('/', "."), &payload).await,
        }
        expected.extend(vec![payload; 3]);
    }
    nats.flush().await;
    let mut received = Vec::new();
    while received.len() < expected.len() {
        received.push(within(RECOVERY, "a delivery", results.recv()).await.unwrap());
    }
    received.sort_by_key(|payload| payload.parse::<u32>().unwrap());
    assert_eq!(received, expected);
    // This comes last, because the filter `#` also matches the inbox of the API's responses.
    await_state(&server, "$MQTT_msgs", "messages", 0).await;
}

#[tokio::test]
async fn a_member_takes_what_its_window_allows_and_returns_it_when_it_leaves() {
    let server = myelin("ack_wait: 1h", "").await;
    let member = |id| Connect::new(id).with(short(RECEIVE_MAX, 1));
    let (mut first, mut second) = (member("1").to(&server).await, member("2").to(&server).await);
    let mut publisher = Connect::new("p").to(&server).await;
    first.subscribe("$share/g/a", 1).await;
    for payload in ["1", "2", "3"] {
        publisher.publish(QOS_1, "a", &[], payload).await;
    }
    first.expect(QOS_1, "a", &[], "1").await;
    second.subscribe_all(&[0x0b, 7], &[("$share/g/a", 1)]).await;
    second.consume(QOS_1, "a", &[0x0b, 7], "2").await;
    second.consume(QOS_1, "a", &[0x0b, 7], "3").await;
    drop(first);
    second.consume(QOS_1, "a", &[0x0b, 7], "1").await;
    assert_eq!([second.unsubscribe("a").await, second.unsubscribe("$share/g/a").await], [0x11, 0]);
    publisher.publish(0, "a", &[], "4").await;
    second.expect_silence().await;
}

#[tokio::test]
async fn a_group_keeps_its_backlog_for_the_longest_expiry_of_its_members() {
    let server = myelin("", "").await;
    for (id, expiry, threshold) in [("a", 0, 60), ("b", 600, 600), ("c", 100, 600)] {
        let mut member = Connect::lasting(id, expiry).to(&server).await;
        member.subscribe("$share/workers/jobs/#", 1).await;
        member.disconnect(0, &[]).await;
        assert_eq!(
            consumers(&server).await[0]["config"]["inactive_threshold"],
            threshold * 1_000_000_000_u64
        );
    }
    Connect::new("p").to(&server).await.publish(QOS_1, "jobs/1", &[], "x").await;
    // An autoscaler reads this.
    eventually("the consumer has a backlog", async || {
        let info = consumers(&server).await.pop()?;
        assert!(info["name"].as_str().unwrap().starts_with("share_workers_"));
        (info["num_pending"] == 1).then_some(())
    })
    .await;
    Connect::lasting("b", 600).to(&server).await.consume(QOS_1, "jobs/1", &[], "x").await;
}

#[tokio::test]
async fn a_client_with_a_full_window_keeps_its_consumer() {
    const THRESHOLD: Duration = Duration::from_secs(12);
    let server = myelin("ack_wait: 1s, consumer_inactive_threshold: 12s", "").await;
    let mut clients = Vec::new();
    for filter in ["$share/g/a", "a"] {
        let mut client = Connect::new("").with(short(RECEIVE_MAX, 1)).to(&server).await;
        client.subscribe(filter, 1).await;
        clients.push(client);
    }
    let is_group = |info: &serde_json::Value| info["name"].as_str().unwrap().starts_with("share_");
    let mut group = consumers(&server).await.into_iter().find(is_group).unwrap();
    group["config"]["inactive_threshold"] = json!(THRESHOLD.as_secs() * 1_000_000_000);
    let path = format!("CONSUMER.DURABLE.CREATE.$MQTT_msgs.{}", group["name"].as_str().unwrap());
    let request = json!({"stream_name": "$MQTT_msgs", "config": group["config"]});
    let updated = api(&server, &path, &request.to_string()).await;
    assert_eq!(updated["config"]["inactive_threshold"], group["config"]["inactive_threshold"]);
    let mut publisher = Connect::new("p").to(&server).await;
    for payload in ["1", "2"] {
        publisher.publish(QOS_1, "a", &[], payload).await;
    }
    // The deletion would follow the threshold by `ack_wait` and up to a second.
    let deletion = async {
        let mut polls = tokio::time::interval(Duration::from_secs(1));
        while consumers(&server).await.len() == 2 {
            polls.tick().await;
        }
    };
    let deleted = tokio::time::timeout(THRESHOLD + Duration::from_secs(4), deletion).await;
    assert!(deleted.is_err(), "a consumer was deleted");
    assert_eq!(consumers(&server).await.len(), 2);
    for mut client in clients {
        let mut missing = BTreeSet::from(["1", "2"]);
        while !missing.is_empty() {
            let message = client.receive().await;
            missing.remove(&*message.payload);
            client.ack(PUBACK, message.id).await;
        }
    }
}

#[tokio::test]
async fn a_group_works_within_the_limits_of_jetstream() {
    let limits = "limits { max_ack_pending: 5000, max_request_batch: 2 }";
    let accounts = "accounts { A { jetstream { max_ack_pending: 300 }, users: [{user: u, password: p}] } }";
    let config = format!(
        "server_name: m\njetstream {{ store_dir: \"%DIR%/js\", {limits} }}\n{accounts}\nno_auth_user: u\n{}",
        block("")
    );
    let server = Server::start(&Target::myelin(), &config).await;
    let mut publisher = Connect::new("p").to(&server).await;
    // The members create, find and update the consumer.
    for (id, expiry) in [("a", 0), ("b", 0), ("c", 600)] {
        let mut member = Connect::lasting(id, expiry).to(&server).await;
        member.subscribe("$share/g/a", 1).await;
        for payload in ["1", "2", "3"] {
            publisher.publish(QOS_1, "a", &[], payload).await;
            member.consume(QOS_1, "a", &[], payload).await;
        }
        await_state(&server, "$MQTT_msgs", "messages", 0).await;
        member.disconnect(0, &[]).await;
    }
    assert_eq!(consumers(&server).await[0]["config"]["max_ack_pending"], 300);
}

#[tokio::test]
async fn a_member_needs_permission_for_the_whole_filter() {
    let users = |rules: &str| {
        format!(
            "authorization {{ users: [{{user: root, password: p}}, {{user: u, password: p, permissions: {{subscribe: {rules}}}}}] }}"
        )
    };
    let mut server = myelin("", &users("{allow: ['a.* share.g.*', 'b.*'], deny: b.secret}")).await;
    let mut member = Connect::new("m").user("u").to(&server).await;
    let filters = [("$share/g/a/+", 1), ("$share/h/a/+", 1), ("$share/g/b/+", 1), ("$share/g/$MQTT/#", 1)];
    assert_eq!(member.subscribe_all(&[], &filters).await, [1, 0x87, 0x87, 0x87]);
    server.reload(&config("", &users("{deny: a.secret}"))).await.unwrap();
    member.expect_silence().await;
    let mut root = Connect::new("r").user("root").to(&server).await;
    root.publish(QOS_1, "a/secret", &[], "x").await;
    root.subscribe("$share/g/a/+", 1).await;
    root.consume(QOS_1, "a/secret", &[], "x").await;
    member.expect_silence().await;
    // It takes part again once a reload permits that.
    assert_eq!(root.unsubscribe("$share/g/a/+").await, 0);
    root.publish(QOS_1, "a/open", &[], "y").await;
    server.reload(&config("", &users("{deny: b.secret}"))).await.unwrap();
    member.consume(QOS_1, "a/open", &[], "y").await;
}

#[tokio::test]
async fn version_3_shares_with_version_5_under_any_group_name() {
    let server = myelin("", "").await;
    let filter = "$share/my app.*/a";
    let mut first = old::Connect::persistent("old").to(&server).await;
    first.subscribe(filter, 1).await;
    let mut publisher = old::Connect::clean("p").to(&server).await;
    publisher.publish(0, "a", "live").await;
    first.expect(0, "a", "live").await;
    first.disconnect().await;
    publisher.publish(QOS_1, "a", "queued").await;
    let mut first = old::Connect::persistent("old").to(&server).await;
    first.expect(QOS_1, "a", "queued").await;
    let mut second = Connect::new("new").to(&server).await;
    second.subscribe(filter, 1).await;
    drop(first);
    assert_eq!(second.receive().await.payload, "queued");
    assert_eq!(consumers(&server).await.len(), 1);
}

#[tokio::test]
async fn a_message_that_a_member_has_given_back_is_due_at_once_after_a_restart() {
    let mut server = myelin("ack_wait: 1h", "").await;
    // A larger window leaves a pull open that takes the message again and again, perhaps just as the server stops.
    let connect = Connect::lasting("m", 3600).with(short(RECEIVE_MAX, 1));
    let mut member = connect.to(&server).await;
    member.subscribe("$share/g/a", 1).await;
    Connect::new("p").to(&server).await.publish(QOS_1, "a", &[], "x").await;
    member.expect(QOS_1, "a", &[], "x").await;
    member.disconnect(0, &[]).await;
    server.stop().await;
    server.restart().await;
    assert_eq!(connect.to(&server).await.receive().await.payload, "x");
}

/// `MYELIN_MQTT_MESSAGES` sets the number of messages for a longer run.
#[tokio::test]
async fn no_acknowledged_message_is_lost_with_a_server() {
    const WINDOW: usize = 200;
    let count = std::env::var("MYELIN_MQTT_MESSAGES").map_or(2000, |count| count.parse().unwrap());
    let mut cluster = three_servers("ack_wait: 3s").await;
    lead_all(&cluster, 0).await;
    let (done, mut results) = mpsc::unbounded_channel();
    for number in 0..10 {
        let mut member = Connect::new("").eventually_to(&cluster[number % 3]).await;
        member.subscribe("$share/g/jobs", 1).await;
        work(member, done.clone());
    }
    let mut publisher = Connect::new("p").eventually_to(&cluster[1]).await;
    let numbers: Vec<usize> = (0..count).collect();
    for (round, window) in numbers.chunks(WINDOW).enumerate() {
        let packets =
            (1..).zip(window).flat_map(|(id, number)| publish(QOS_1, id, "jobs", &[], &number.to_string()));
        publisher.send(packets.collect::<Vec<_>>()).await;
        if round == count / WINDOW / 2 {
            cluster[0].kill().await;
        }
        for (id, _) in (1..).zip(window) {
            publisher.expect_ack(PUBACK, id).await;
        }
    }
    let mut missing = BTreeSet::from_iter(numbers);
    while !missing.is_empty() {
        let payload = within(RECOVERY, "the missing messages", results.recv()).await.unwrap();
        missing.remove(&payload.parse().unwrap());
    }
}
