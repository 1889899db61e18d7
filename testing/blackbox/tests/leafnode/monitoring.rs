//! Leafnodes in monitoring endpoints and system events.

use serde_json::{Value, json};
use testkit::Client;

use super::{ACCOUNTS, VIOLATION, await_leaves, expect_end, hub, raw_attempt, raw_leaf, remote, spoke};
use crate::target;

async fn next_json(client: &mut Client) -> Value {
    serde_json::from_str(&client.message().await.payload).unwrap()
}

fn assert_has(found: &Value, expected: &Value) {
    for (key, value) in expected.as_object().unwrap() {
        assert_eq!(&found[key], value, "{key} in {found}");
    }
}

#[tokio::test]
async fn endpoints_count_a_leafnode_and_its_traffic() {
    let hub = hub(&target(), ACCOUNTS, "", "").await;
    let mut leaf = raw_leaf(&hub, json!({"user": "a", "pass": "a"})).await;
    let _other = raw_leaf(&hub, json!({"user": "b", "pass": "b"})).await;
    leaf.send("LS+ down\r\nLS+ work q 3\r\nLMSG up 2\r\nhi\r\n").await;
    leaf.flush().await;
    let mut client = Client::user(&hub, "a", "a").await;
    client.publish("down", "hello").await;
    while leaf.next().await.verb() != "LMSG" {}
    drop(client);

    let leafz =
        hub.await_json("/leafz?acc=A&subs=1", "traffic", |page| page["leafs"][0]["in_msgs"] == 1).await;
    assert_eq!(leafz["leafnodes"], 1);
    let expected = json!({"name": "raw", "is_spoke": false, "account": "A", "ip": "127.0.0.1", "subscriptions": 2,
        "in_bytes": 2, "out_msgs": 1, "out_bytes": 5, "compression": "not supported"});
    assert_has(&leafz["leafs"][0], &expected);
    let subjects = leafz["leafs"][0]["subscriptions_list"].as_array().unwrap();
    assert!(subjects.contains(&json!("down")) && subjects.contains(&json!("work")));
    assert_eq!(hub.get("/leafz?subs=maybe").await.status, 400);

    let of_a =
        |page: &Value| page["account_statz"].as_array()?.iter().find(|stat| stat["acc"] == "A").cloned();
    // A link adds to the account's counters after it has written its PONG.
    let is_left = |page: &Value| {
        of_a(page).is_some_and(|stat| stat["conns"] == 0 && stat["received"]["leafs"]["bytes"] == 2)
    };
    let stat = of_a(&hub.await_json("/accstatz", "an account with only a leafnode", is_left).await).unwrap();
    assert_has(&stat, &json!({"leafnodes": 1, "total_conns": 1}));
    assert_eq!(stat["received"]["leafs"], json!({"msgs": 1, "bytes": 2}));
    assert_eq!(stat["sent"]["leafs"], json!({"msgs": 1, "bytes": 5}));
    assert_eq!(hub.get_json("/accountz?acc=A").await["account_detail"]["leafnode_connections"], 1);
    let connz =
        hub.await_json("/connz?acc=A", "only the leafnode", |page| page["num_connections"] == 1).await;
    assert_has(&connz["connections"][0], &json!({"kind": "Leafnode", "name": "raw", "subscriptions": 2}));
    let varz = hub.get_json("/varz").await;
    assert_eq!(json!([varz["leafnodes"], varz["leaf"]["port"]]), json!([2, hub.leafnode_addr().port()]));
}

#[tokio::test]
async fn a_spoke_shows_its_remote() {
    let hub = hub(&target(), ACCOUNTS, "", "").await;
    let spoke = spoke(&target(), "", remote(&hub, "a:a@", "deny_exports: secret")).await;
    let (leaf, address) = (&await_leaves(&spoke, 1).await[0], hub.leafnode_addr().to_string());
    assert_has(leaf, &json!({"name": "hub", "is_spoke": true, "account": "$G"}));
    assert_eq!(leaf["remote"].as_str(), target().is_myelin().then_some(address.as_str()));
    let expected = json!({"local_account": "$G", "urls": [address], "deny": {"exports": ["secret"]}});
    assert_has(&spoke.get_json("/varz").await["leaf"]["remotes"][0], &expected);
}

#[tokio::test]
async fn the_system_account_sees_lists_and_kicks_leafnodes() {
    let hub = hub(&target(), ACCOUNTS, "", "").await;
    let mut system = Client::user(&hub, "s", "s").await;
    system.send("SUB $SYS.ACCOUNT.A.* 1\r\nSUB $SYS.SERVER.*.CLIENT.AUTH.ERR 2\r\nSUB reply 3\r\n").await;
    system.flush().await;
    let mut leaf = raw_leaf(&hub, json!({"user": "a", "pass": "a"})).await;
    let client = next_json(&mut system).await["client"].take();
    assert_has(&client, &json!({"kind": "Leafnode", "acc": "A", "user": "a", "name": "raw"}));

    for (subject, count) in [("SERVER.PING", 1), ("ACCOUNT.A", 1), ("ACCOUNT.B", 0)] {
        system.request(&format!("$SYS.REQ.{subject}.LEAFZ"), "reply", "").await;
        assert_eq!(next_json(&mut system).await["data"]["leafnodes"], count, "{subject}");
    }
    let kick = format!("$SYS.REQ.SERVER.{}.KICK", system.info()["server_id"].as_str().unwrap());
    system.request(&kick, "ignored", &json!({"cid": client["id"]}).to_string()).await;
    leaf.read_to_end().await;
    let event = next_json(&mut system).await;
    assert_eq!(json!([event["reason"], event["client"]["kind"]]), json!(["Kicked", "Leafnode"]));
    let is_listed = |connz: &Value| connz["connections"][0]["kind"] == "Leafnode";
    hub.await_json("/connz?state=closed", "the closed leafnode", is_listed).await;

    expect_end(&mut raw_attempt(&hub, json!({"user": "a", "pass": "wrong"})).await, VIOLATION).await;
    let event = next_json(&mut system).await;
    assert_eq!(
        json!([event["reason"], event["client"]["kind"]]),
        json!(["Authentication Failure", "Leafnode"])
    );
}

#[tokio::test]
async fn the_health_check_fails_without_a_hub_only_on_request() {
    let myelin = testkit::Target::myelin();
    let mut hub = hub(&myelin, "", "", "").await;
    let spoke = spoke(&myelin, "", remote(&hub, "", "")).await;
    let path = "/healthz?leaf-remotes-connected=true&js-server-only=true";
    let await_health = async |status: u16, text: &str| {
        testkit::jetstream_cluster::recovers(text, async || {
            let health = spoke.get(path).await;
            if health.status == status && health.body.contains(text) { Ok(()) } else { Err(health.body) }
        })
        .await;
    };
    await_health(200, "ok").await;
    assert_eq!(hub.get(path).await.status, 200);
    hub.stop().await;
    await_health(503, "is not connected").await;
    assert_eq!(spoke.get("/healthz").await.status, 200);
}
