//! A new server that closes a loop. On nats-server, the healthy link survives only most of the time.

use serde_json::json;
use testkit::Target;

use super::{
    assert_servers_joined, await_leaves, expect_end, hub, hub_config, raw_leaf, remote, spoke_config, start,
};

const LOOP: &str = "Loop detected for leafnode account=\"$G\". Delaying attempt to reconnect for 30s";

fn myelin() -> Target {
    Target::myelin()
}

#[tokio::test]
async fn only_the_links_of_the_new_server_close() {
    let top = hub(&myelin(), "", "", "").await;
    let lines = format!("listen: \"127.0.0.1:-1\"\nremotes: [{{ {} }}]", remote(&top, "", ""));
    let middle = start(&myelin(), format!("server_name: middle\nleafnodes {{ {lines} }}")).await;
    let healthy = await_leaves(&top, 1).await[0]["port"].take();
    assert_servers_joined(&top, &middle).await;
    let new = start(&myelin(), spoke_config("", &[remote(&top, "", ""), remote(&middle, "", "")])).await;
    new.await_log("Loop detected").await;
    assert_servers_joined(&top, &middle).await;
    let leafz = top.get_json("/leafz").await;
    assert!(leafz["leafs"].as_array().unwrap().iter().any(|leaf| leaf["port"] == healthy), "{leafz}");
}

#[tokio::test]
async fn two_servers_that_dial_each_other_are_a_loop() {
    let config = |name: &str, remotes: &str| {
        hub_config("", "", &format!("remotes: [{remotes}]"))
            .replace("server_name: hub", &format!("server_name: {name}"))
    };
    let mut first = start(&myelin(), config("first", "")).await;
    let second = start(&myelin(), config("second", &format!("{{ {} }}", remote(&first, "", "")))).await;
    assert_servers_joined(&first, &second).await;
    first.stop().await;
    first.write_config(&config("first", &format!("{{ {} }}", remote(&second, "", ""))));
    first.restart().await;
    first.await_log(LOOP).await;
    second.await_log(LOOP).await;
}

#[tokio::test]
async fn servers_of_one_cluster_may_announce_the_same_loop_subject() {
    let hub = hub(&myelin(), "", "", "").await;
    let mut leaves = Vec::new();
    for name in ["one", "two"] {
        let mut leaf = raw_leaf(&hub, json!({"name": name, "cluster": "edge"})).await;
        leaf.send("LS+ $LDS.behind\r\nPING\r\n").await;
        assert!(leaf.read_until_pong().await);
        leaves.push(leaf);
    }
    let mut other = raw_leaf(&hub, json!({"name": "three", "cluster": "other"})).await;
    other.send("LS+ $LDS.behind\r\n").await;
    expect_end(&mut other, LOOP).await;
    await_leaves(&hub, 2).await;
}
