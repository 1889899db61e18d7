//! The handshake on the wire: INFO, wrong ports, odd input, duplicates and loops.

use serde_json::json;
use testkit::{Client, Frame};

use super::{
    ACCOUNTS, VIOLATION, assert_servers_joined, await_leaves, expect_end, hub, hub_config, pairs,
    raw_attempt, raw_leaf, remote, spoke, start,
};
use crate::target;

#[tokio::test]
async fn info_describes_the_listener_and_then_the_login() {
    let users = "accounts { A { users: [{user: a, password: a, permissions: {publish: p.>, subscribe: {deny: s}}}] } }";
    let hub = hub(&target(), users, "", "advertise: \"hub.example.net:1234\"").await;
    let leaf = raw_leaf(&hub, json!({"user": "a", "pass": "a"})).await;
    let [first, second] = &leaf.infos[..] else { panic!("{:?}", leaf.infos) };
    let expected = json!({"server_name": "hub", "host": "hub.example.net", "port": 1234, "proto": 3, "headers": true,
        "auth_required": true, "info_on_connect": true, "compression": "s2_auto",
        "leafnode_urls": ["hub.example.net:1234"]});
    for (key, value) in expected.as_object().unwrap() {
        assert_eq!(&first[key], value, "{key}");
    }
    assert!(first["nonce"].is_string() && first["client_id"].as_u64() > Some(0));
    let found = json!([second["remote_account"], second["export"], second["import"]]);
    assert_eq!(found, json!(["A", {"allow": ["p.>"]}, {"deny": ["s"]}]));
}

#[tokio::test]
async fn connect_is_checked() {
    let cluster = "cluster { name: east, listen: \"127.0.0.1:%CLUSTER_PORT%\" }";
    let hub = hub(&target(), cluster, "", "min_version: \"2.10.0\"").await;
    for (fields, error) in [
        (json!({"lang": "go"}), "attempted to connect to leaf node port"),
        (json!({"gateway": "west"}), "Rejecting connection from gateway \"west\" on the leafnode port"),
        (json!({"cluster": "east"}), "remote leafnode has same cluster name"),
        (json!({"cluster": "a b"}), "cluster name cannot contain spaces"),
        (json!({"cluster": "_"}), "cluster name is reserved"),
        (json!({"version": "2.9.25"}), "connection rejected since minimum version required is \"2.10.0\""),
    ] {
        expect_end(&mut raw_attempt(&hub, fields).await, error).await;
    }
    await_leaves(&hub, 0).await;
}

#[tokio::test]
async fn an_invalid_cluster_name_in_a_later_info_is_refused() {
    let hub = hub(&target(), "", "", "").await;
    let mut leaf = raw_leaf(&hub, json!({})).await;
    // nats-server skips the first one.
    leaf.send("INFO {}\r\nINFO {\"cluster\":\"a b\"}\r\n").await;
    expect_end(&mut leaf, "cluster name cannot contain spaces").await;
}

#[tokio::test]
async fn nothing_but_connect_admits_a_leafnode() {
    let hub = hub(&target(), &format!("{ACCOUNTS}no_auth_user: a"), "", "compression: off").await;
    let mut observer = Client::ready(&hub).await;
    observer.subscribe("data", "1").await;
    observer.flush().await;
    let long = format!("CONNECT {}", "x".repeat(70_000));
    for input in ["LS+ data\r\n", "LMSG data 1\r\nx\r\n", "INFO {}\r\n", "CONNECT {\r\n", &long] {
        let mut leaf = Client::open(hub.leafnode_addr()).await;
        // The server may close before it has read everything.
        let _ = leaf.try_send(input.as_bytes()).await;
        let lines: Vec<_> = leaf.read_to_end().await.iter().map(Frame::line).collect();
        assert!(lines.iter().all(|line| line.starts_with("-ERR")), "{lines:?}");
    }
    observer.expect_silence().await;
    raw_leaf(&hub, json!({})).await;
}

#[tokio::test]
async fn repeated_info_and_oversized_blocks_are_refused_before_connect() {
    let hub = hub(&target(), "", "", "").await;
    if hub.target().is_myelin() {
        let mut leaf = Client::open(hub.leafnode_addr()).await;
        leaf.send("INFO {}\r\nINFO {}\r\n").await;
        expect_end(&mut leaf, VIOLATION).await;
        let mut leaf = Client::open(hub.leafnode_addr()).await;
        // The stream identifier, and a compressed frame of 8 bytes that announces 2 MiB.
        let frames = b"\xff\x06\x00\x00S2sTwO\x00\x08\x00\x00\x00\x00\x00\x00\x80\x80\x80\x01";
        leaf.send([&b"INFO {\"compression\":\"s2_fast\"}\r\n"[..], frames].concat()).await;
        hub.await_log("a frame holds 2097152 bytes; the limit is 131072").await;
    }
    raw_leaf(&hub, json!({})).await;
}

#[tokio::test]
async fn a_leafnode_must_send_connect_in_time() {
    let hub = start(&target(), hub_config("", "", "").replace("timeout: 30", "timeout: 0.1")).await;
    expect_end(&mut Client::open(hub.leafnode_addr()).await, "Authentication Timeout").await;
}

#[tokio::test]
async fn a_remote_that_names_the_client_port_is_reported() {
    let hub = hub(&target(), "", "", "").await;
    let spoke = spoke(&target(), "", format!("url: \"nats://{}\"", hub.client_addr())).await;
    spoke.await_log("attempted to connect to wrong port").await;
    await_leaves(&spoke, 0).await;
}

#[tokio::test]
async fn a_second_connection_of_a_server_replaces_its_first() {
    let hub = hub(&target(), "", "", "").await;
    let mut first = raw_leaf(&hub, json!({"remote_account": "A"})).await;
    first.send("LS+ $LDS.raw\r\nLS+ old\r\n").await;
    first.flush().await;
    let mut other_account = raw_leaf(&hub, json!({"remote_account": "B"})).await;
    let mut second = raw_leaf(&hub, json!({"remote_account": "A"})).await;
    expect_end(&mut first, "Duplicate Remote LeafNode Connection").await;
    let lines: Vec<_> = second.drain().await.iter().map(Frame::line).collect();
    assert!(!lines.iter().any(|line| line == "LS+ $LDS.raw" || line == "LS+ old"), "{lines:?}");
    other_account.flush().await;
    await_leaves(&hub, 2).await;
}

#[tokio::test]
async fn a_loop_over_three_servers_is_broken() {
    for (one, other) in pairs() {
        let dialling = |name: &str, hub: &testkit::Server| {
            hub_config("", "", &format!("remotes: [{{{}}}]", remote(hub, "", "first_info_timeout: 30s")))
                .replace("server_name: hub", &format!("server_name: {name}"))
        };
        let mut a = start(&one, hub_config("", "", "").replace("server_name: hub", "server_name: a")).await;
        let b = start(&other, dialling("b", &a)).await;
        let c = start(&one, dialling("c", &b)).await;
        assert_servers_joined(&a, &c).await;
        a.stop().await;
        a.write_config(&dialling("a", &c));
        a.restart().await;
        let error = "Loop detected for leafnode account=\"$G\". Delaying attempt to reconnect for 30s";
        testkit::eventually("the loop is found", async || {
            ([&a, &b, &c].iter().filter(|server| server.log().contains(error)).count() >= 2).then_some(())
        })
        .await;
    }
}
