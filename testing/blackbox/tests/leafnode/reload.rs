//! Reloads of remotes, users and limits.

use serde_json::json;
use testkit::Client;

use super::{
    ACCOUNTS, assert_joined, assert_servers_joined, await_leaves, crossing, expect_end, hub, hub_config,
    raw_leaf, remote, spoke, spoke_config, start,
};
use crate::target;

#[tokio::test]
async fn remotes_are_added_disabled_and_removed() {
    let hub = hub(&target(), ACCOUNTS, "", "").await;
    let (a, b) = (remote(&hub, "a:a@", "account: A"), |lines: &str| {
        remote(&hub, "b:b@", &format!("account: B\n{lines}"))
    });
    let mut spoke = spoke(&target(), ACCOUNTS, a.clone()).await;
    // The hub lists the link before the spoke has finished its handshake.
    await_leaves(&spoke, 1).await;
    let id = await_leaves(&hub, 1).await[0]["id"].take();
    for (second, count) in [(Some(b("")), 2), (Some(b("disabled: true")), 1), (Some(b("")), 2), (None, 1)] {
        let remotes: Vec<_> = second.into_iter().chain([a.clone()]).collect();
        spoke.reload(&spoke_config(ACCOUNTS, &remotes)).await.unwrap();
        await_leaves(&spoke, count).await;
        let leaves = await_leaves(&hub, count).await;
        assert!(leaves.as_array().unwrap().iter().any(|leaf| leaf["id"] == id), "{leaves}");
        if count == 2 {
            assert_joined(&mut Client::user(&hub, "b", "b").await, &mut Client::user(&spoke, "b", "b").await)
                .await;
        }
    }
}

#[tokio::test]
async fn the_first_remote_and_its_deny_lists_can_be_reloaded() {
    let hub = hub(&target(), "", "", "").await;
    let mut spoke = start(&target(), spoke_config("", &[])).await;
    spoke.reload(&spoke_config("", &[remote(&hub, "", "")])).await.unwrap();
    assert_servers_joined(&hub, &spoke).await;
    let id = await_leaves(&spoke, 1).await[0]["id"].take();
    let outcome = spoke.reload(&spoke_config("", &[remote(&hub, "", "deny_exports: secret")])).await;
    assert_eq!(outcome.is_ok(), target().is_myelin());
    if outcome.is_ok() {
        spoke
            .await_json("/leafz", "a new link", |leafz| leafz["leafs"][0]["id"].as_u64() > id.as_u64())
            .await;
        let (mut from, mut to) = (Client::ready(&spoke).await, Client::ready(&hub).await);
        assert_eq!(crossing(&mut from, &mut to, &["secret", "open"]).await, ["open"]);
    }
}

#[tokio::test]
async fn compression_follows_a_reload() {
    let mut hub = hub(&target(), "", "", "compression: off").await;
    let spoke = spoke(&target(), "", remote(&hub, "", "compression: s2_fast")).await;
    await_leaves(&hub, 1).await;
    for mode in ["s2_fast", "s2_best", "off"] {
        hub.reload(&hub_config("", "", &format!("compression: {mode}"))).await.unwrap();
        hub.await_json("/leafz", mode, |leafz| leafz["leafs"][0]["compression"] == mode).await;
        assert_servers_joined(&hub, &spoke).await;
    }
}

#[tokio::test]
async fn only_leafnodes_whose_user_changed_are_closed() {
    let users =
        |changed: &str| format!("accounts {{ A {{ users: [{{user: kept, password: p}}\n{changed}] }} }}");
    let original = users("{user: u, password: p}");
    let mut hub = hub(&target(), &original, "", "").await;
    let mut kept = raw_leaf(&hub, json!({"user": "kept", "pass": "p"})).await;
    let mut changes = vec!["", "{user: u, password: other}"];
    if hub.target().is_myelin() {
        changes.push("{user: u, password: p, permissions: {publish: {deny: x}}}");
        changes.push("{user: u, password: p, allowed_connection_types: [STANDARD]}");
    }
    for changed in changes {
        hub.reload(&hub_config(&original, "", "")).await.unwrap();
        let mut leaf = raw_leaf(&hub, json!({"user": "u", "pass": "p"})).await;
        hub.reload(&hub_config(&users(changed), "", "")).await.unwrap();
        if hub.target().is_myelin() {
            leaf.read_to_end().await;
        }
        kept.flush().await;
    }
}

#[tokio::test]
async fn the_listeners_users_and_the_limits_are_reloaded() {
    let login =
        |second: &str| format!("users: [{{user: kept, password: p, account: A}}, {{user: u, {second}}}]");
    let original = login("password: p, account: A");
    let mut hub = hub(&target(), ACCOUNTS, &original, "").await;
    let mut kept = raw_leaf(&hub, json!({"user": "kept", "pass": "p"})).await;
    let limited = ACCOUNTS.replace("A {", "A { limits: {max_leafnodes: 1}\n");
    // nats-server refuses to reload the listener's users.
    let changes = [
        (ACCOUNTS, login("password: other, account: A")),
        (ACCOUNTS, login("password: p, account: B")),
        (&limited, original.clone()),
    ];
    for (accounts, changed) in changes.iter().filter(|_| target().is_myelin()) {
        hub.reload(&hub_config(ACCOUNTS, &original, "")).await.unwrap();
        let mut leaf = raw_leaf(&hub, json!({"user": "u", "pass": "p"})).await;
        hub.reload(&hub_config(accounts, changed, "")).await.unwrap();
        leaf.read_to_end().await;
        kept.flush().await;
    }
    hub.reload(&hub_config(&format!("{ACCOUNTS}max_payload: 10"), &original, "")).await.unwrap();
    if !hub.target().is_myelin() {
        kept = raw_leaf(&hub, json!({"user": "kept", "pass": "p"})).await;
    }
    kept.send("LMSG big 11\r\n").await;
    expect_end(&mut kept, "Maximum Payload Violation").await;
}
