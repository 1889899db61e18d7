//! User permissions and deny lists on a link.

use serde_json::json;
use testkit::{Client, Frame};

use super::{await_leaves, crossing, expect_end, hub, pairs, raw_leaf, remote, spoke};
use crate::target;

const USERS: &str = "accounts { A { users: [
    {user: a, password: a}
    {user: leaf, password: p, permissions: {
        publish: {allow: [up.*, settle.*], deny: up.secret}
        subscribe: {allow: [down.*, settle.*], deny: down.secret}}}] } }";
const SUBJECTS: [&str; 5] = ["up.a", "up.secret", "down.a", "down.secret", "other"];

#[tokio::test]
async fn the_users_permissions_filter_both_directions_without_closing_the_link() {
    for (hub_target, spoke_target) in pairs() {
        let hub = hub(&hub_target, USERS, "", "").await;
        let spoke = spoke(&spoke_target, "", remote(&hub, "leaf:p@", "")).await;
        let id = await_leaves(&hub, 1).await[0]["id"].take();
        let (mut up, mut down) = (Client::user(&hub, "a", "a").await, Client::ready(&spoke).await);
        down.send("SUB down.secret 1\r\nUNSUB 1\r\n").await;
        assert_eq!(crossing(&mut down, &mut up, &SUBJECTS).await, ["up.a"]);
        assert_eq!(crossing(&mut up, &mut down, &SUBJECTS).await, ["down.a"]);
        assert_eq!(await_leaves(&hub, 1).await[0]["id"], id);
    }
}

#[tokio::test]
async fn deny_lists_filter_both_directions() {
    for (hub_target, spoke_target) in pairs() {
        let hub = hub(&hub_target, "", "", "").await;
        let lines = "deny_exports: [\"*.secret\"]\ndeny_imports: [\"down.>\"]";
        let spoke = spoke(&spoke_target, "", remote(&hub, "", lines)).await;
        let (mut up, mut down) = (Client::ready(&hub).await, Client::ready(&spoke).await);
        assert_eq!(crossing(&mut down, &mut up, &SUBJECTS).await, ["up.a", "down.a", "other"]);
        assert_eq!(crossing(&mut up, &mut down, &SUBJECTS).await, ["up.a", "up.secret", "other"]);
    }
}

/// The spoke's account `$G` has the hash `szMpdrwD`, and the hub's account `A` has `NUmM6cRx`.
#[tokio::test]
async fn deny_lists_can_name_the_hash_of_either_account() {
    for (hub_target, spoke_target) in pairs() {
        let hub = hub(&hub_target, super::ACCOUNTS, "", "").await;
        let lines = "deny_exports: ['up.{{account-hash-leaf-remote()}}']
            deny_imports: ['own.{{account-hash()}}', 'hub.{{account-hash-leaf-remote()}}']";
        let spoke = spoke(&spoke_target, "", remote(&hub, "a:a@", lines)).await;
        let (mut up, mut down) = (Client::user(&hub, "a", "a").await, Client::ready(&spoke).await);
        assert_eq!(crossing(&mut down, &mut up, &["up.NUmM6cRx", "up.szMpdrwD"]).await, ["up.szMpdrwD"]);
        let subjects = ["own.szMpdrwD", "own.NUmM6cRx", "hub.szMpdrwD", "hub.NUmM6cRx"];
        assert_eq!(crossing(&mut up, &mut down, &subjects).await, subjects[1..3]);
    }
}

#[tokio::test]
async fn a_leafnode_that_ignores_its_permissions_is_closed() {
    let hub = hub(&target(), USERS, "", "").await;
    let mut observer = Client::user(&hub, "a", "a").await;
    observer.subscribe(">", "1").await;
    observer.flush().await;
    for (input, error) in [
        ("LMSG up.secret 1\r\nx\r\n", "Publish to \"up.secret\""),
        ("HMSG other 12 12\r\nNATS/1.0\r\n\r\n\r\n", "Publish to \"other\""),
        ("LS+ down.secret\r\n", "Subscription to \"down.secret\""),
        ("CONNECT {\"user\":\"a\",\"pass\":\"a\"}\r\nLMSG other 0\r\n\r\n", "Publish to \"other\""),
        ("INFO {\"export\":{\"allow\":[\">\"]}}\r\nLMSG other 0\r\n\r\n", "Publish to \"other\""),
    ] {
        // nats-server would log the leafnode in again.
        if input.starts_with("CONNECT") && !target().is_myelin() {
            continue;
        }
        let mut leaf = raw_leaf(&hub, json!({"user": "leaf", "pass": "p"})).await;
        leaf.send(input).await;
        expect_end(&mut leaf, &format!("Permissions Violation for {error}")).await;
    }
    hub.await_log("Publish Violation on \"up.secret\"").await;
    observer.expect_silence().await;
}

/// A spoke does not filter these subjects, so the link stays open.
#[tokio::test]
async fn permissions_cover_acks_responses_and_the_subjects_of_mqtt() {
    let hub = hub(&testkit::Target::myelin(), USERS, "", "").await;
    let mut client = Client::user(&hub, "a", "a").await;
    client.subscribe(">", "1").await;
    let mut leaf = raw_leaf(&hub, json!({"user": "leaf", "pass": "p"})).await;
    let subjects = |way: &str| {
        let copies = ["msgs.other", "sess.a", "msgs.%.secret", "msgs.%.a", "rmsgs.%.a"];
        let copies = copies.map(|rest| format!("$MQTT.{}", rest.replace('%', way)));
        [&["$JS.ACK.S.c.1.1.1.1.0".to_owned(), "_R_.a.b".to_owned()][..], &copies].concat()
    };
    leaf.send("LS+ $MQTT.sess.a\r\nLS+ >\r\n").await;
    for subject in subjects("up") {
        leaf.send(format!("LMSG {subject} 0\r\n\r\n")).await;
    }
    leaf.drain().await;
    let arrived = Vec::from_iter(client.drain().await.iter().map(|frame| frame.message().subject));
    assert_eq!(arrived, subjects("up")[5..]);
    for subject in subjects("down") {
        client.publish(&subject, "").await;
    }
    client.flush().await;
    let lines =
        Vec::from_iter(leaf.drain().await.iter().map(Frame::line).filter(|line| line.starts_with("LMSG")));
    assert_eq!(lines, ["LMSG $MQTT.msgs.down.a 0", "LMSG $MQTT.rmsgs.down.a 0"]);
}

#[tokio::test]
async fn a_forbidden_trace_destination_drops_the_message_and_keeps_the_link() {
    let hub = hub(&target(), USERS, "", "").await;
    let mut observer = Client::user(&hub, "a", "a").await;
    observer.subscribe("up.*", "1").await;
    let mut leaf = raw_leaf(&hub, json!({"user": "leaf", "pass": "p"})).await;
    for destination in ["up.secret", "up.traces"] {
        let headers = format!("NATS/1.0\r\nNats-Trace-Dest: {destination}\r\n\r\n");
        leaf.send(format!("HMSG up.a {0} {0}\r\n{headers}\r\n", headers.len())).await;
    }
    let lines: Vec<_> = leaf.drain().await.iter().map(Frame::line).collect();
    assert!(
        lines.contains(&"-ERR 'Permissions Violation for Publish to \"up.secret\"'".to_owned()),
        "{lines:?}"
    );
    assert!(observer.message().await.headers.contains("up.traces"));
    assert_eq!(observer.message().await.subject, "up.traces");
    observer.expect_silence().await;
}

#[tokio::test]
async fn the_length_of_a_deny_list_adds_no_work_per_message() {
    let hub = hub(&target(), "max_control_line: 65536", "", "").await;
    let mut publisher = Client::ready(&hub).await;
    let mut costs = Vec::new();
    for entries in [1, 7000] {
        let deny = Vec::from_iter((0..entries).map(|number| number.to_string()));
        let mut leaf = raw_leaf(&hub, json!({"deny_pub": deny, "name": format!("n{entries}")})).await;
        leaf.send(format!("LS+ data{entries}\r\nLS+ *\r\n")).await;
        leaf.drain().await;
        let before = hub.cpu_time();
        publisher.send(format!("PUB data{entries} 0\r\n\r\n").repeat(20_000)).await;
        publisher.publish("0", "").await;
        publisher.flush().await;
        costs.push(hub.cpu_time() - before);
        let received = leaf.drain().await;
        assert_eq!(received.iter().filter(|frame| frame.line().starts_with("LMSG")).count(), 20_000);
    }
    assert!(costs[1] < 5 * costs[0] + std::time::Duration::from_millis(300), "{costs:?}");
}

#[tokio::test]
async fn a_leafnode_has_the_subscription_limit_of_a_client() {
    let hub = hub(&target(), "max_subscriptions: 2", "", "").await;
    let mut leaf = raw_leaf(&hub, json!({})).await;
    leaf.send("LS+ a\r\nLS+ b\r\nLS+ c\r\n").await;
    let lines: Vec<_> = leaf.drain().await.iter().map(Frame::line).collect();
    assert!(lines.contains(&"-ERR 'maximum subscriptions exceeded'".to_owned()), "{lines:?}");
    assert_eq!(await_leaves(&hub, 1).await[0]["subscriptions"], 2);
}

#[tokio::test]
async fn a_leafnode_gains_no_rights_by_claiming_to_be_the_hub() {
    let hub = hub(&target(), USERS, "", "").await;
    let mut observer = Client::user(&hub, "a", "a").await;
    observer.subscribe(">", "1").await;
    observer.flush().await;
    let mut leaf = raw_leaf(&hub, json!({"user": "leaf", "pass": "p", "is_hub": true})).await;
    leaf.send("LMSG up.secret 0\r\n\r\n").await;
    leaf.send("LMSG up.a 0\r\n\r\n").await;
    observer.expect("MSG up.a 1 0\r\n\r\n").await;
}

#[tokio::test]
async fn a_rate_limit_slows_a_leafnode_down_without_loss() {
    let config = |limit: &str| {
        let users = format!(
            "accounts {{ A {{ users: [{{user: a, password: a}}, {{user: leaf, password: p{limit}}}] }} }}"
        );
        super::hub_config(&users, "", "")
    };
    let mut hub = super::start(&testkit::Target::myelin(), config("")).await;
    let mut leaf = raw_leaf(&hub, json!({"user": "leaf", "pass": "p"})).await;
    let mut observer = Client::user(&hub, "a", "a").await;
    observer.subscribe("data", "1").await;
    observer.flush().await;
    let started = std::time::Instant::now();
    hub.reload(&config(", rate_limit: {messages: 100}")).await.unwrap();
    leaf.send((0..150).map(|number| format!("LMSG data 3\r\n{number:03}\r\n")).collect::<String>()).await;
    for number in 0..150 {
        assert_eq!(observer.message().await.payload, format!("{number:03}"));
    }
    // The first 100 messages pass at once.
    assert!(started.elapsed().as_millis() >= 490);
}

#[tokio::test]
async fn an_empty_allow_list_stops_one_direction_and_keeps_the_link() {
    let myelin = testkit::Target::myelin();
    for (_, spoke_target) in pairs() {
        for side in ["subscribe", "publish"] {
            let users = format!(
                "authorization {{ users: [{{user: a, password: a}}, {{user: l, password: l, permissions: {{{side}: {{allow: []}}}}}}] }}"
            );
            let hub = hub(&myelin, &users, "", "").await;
            let spoke = spoke(&spoke_target, "", remote(&hub, "l:l@", "")).await;
            let (mut from, mut to) = (Client::ready(&spoke).await, Client::user(&hub, "a", "a").await);
            if side == "publish" {
                std::mem::swap(&mut from, &mut to);
            }
            from.subscribe("back", "1").await;
            for _ in 0..2 {
                crate::cluster::settle(&mut from, &mut to).await;
                to.publish("back", "").await;
            }
            from.expect_silence().await;
            assert!(!hub.log().contains("Violation"), "{}", hub.log());
        }
    }
}
