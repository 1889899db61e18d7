//! Lines of a leafnode that must neither pass its permissions nor harm the links behind the hub. nats-server lets
//! most of them through, so the servers are always Myelin.

use serde_json::json;
use sha2::{Digest, Sha256};
use testkit::jetstream::JetStream;
use testkit::{Client, Network, Server, Site, Target};

use super::{HUB, accounts, await_interest, login};

fn myelin() -> Target {
    Target::myelin()
}

/// The accounts, with a user `c` in `A` that may not publish to `secret` and `d.other`.
fn restricted(lines: &str) -> String {
    let users =
        "{user: a, password: a}, {user: c, password: c, permissions: {publish: {deny: [secret, d.other]}}}";
    accounts(lines, "").replace("{user: a, password: a}", users)
}

async fn leafnode(server: &Server, is_hub: bool) -> Client {
    let mut leaf = Client::open(server.leafnode_addr()).await;
    let connect = json!({"user": "c", "pass": "c", "name": "raw", "server_id": "RAW", "headers": true, "is_hub": is_hub});
    leaf.op(&format!("CONNECT {connect}")).await;
    leaf.flush().await;
    leaf
}

/// The prefix of a response for an unknown server of a cluster.
fn prefix(cluster: &str) -> String {
    const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let hash: String =
        Sha256::digest(cluster)[..6].iter().map(|byte| char::from(DIGITS[*byte as usize % 62])).collect();
    format!("_GR_.{hash}.xxxxxx.")
}

#[tokio::test]
async fn reply_prefixes_do_not_hide_a_denied_subject() {
    let (top, myelin) = (restricted("mappings: { 'strip.>': '>' }"), myelin());
    let sites = ["east", "west"].map(|name| Site::new(name, [&myelin]).top(&top).hub(HUB).gateway(""));
    let network = Network::start(sites.into()).await;
    let mut observer = login(&network["west"][0], "a").await;
    observer.send("SUB secret 1\r\nSUB _GR_.> 2\r\nSUB $GR.> 4\r\nSUB end 3\r\n").await;
    await_interest(&network["east"][0], "a", &mut observer).await;
    let (east, west) = (prefix("east"), prefix("west"));
    let mut leaf = leafnode(&network["east"][0], true).await;
    for start in [east.clone(), west.clone(), format!("{east}{west}"), format!("strip.{west}")] {
        leaf.send(format!("LMSG {start}secret 0\r\n\r\n")).await;
    }
    leaf.send("LMSG $GR.abcd.secret 0\r\n\r\n").await;
    leaf.send(format!("LMSG {west}end 0\r\n\r\n")).await;
    assert_eq!(observer.message().await.subject, "end");
}

#[tokio::test]
async fn lines_that_would_be_too_long_leave_the_other_links_open() {
    let (top, myelin) =
        (restricted("mappings: { 'm.*': 'n.{{wildcard(1)}}.{{wildcard(1)}}.{{wildcard(1)}}' }"), myelin());
    let network = Network::start(vec![Site::new("hub", [&myelin, &myelin]).top(&top).hub(HUB)]).await;
    let mut far = login(&network["hub"][1], "a").await;
    far.send("SUB n.> 1\r\nSUB end 2\r\n").await;
    await_interest(&network["hub"][0], "a", &mut far).await;
    let mut leaf = leafnode(&network["hub"][0], false).await;
    leaf.send(format!("LMSG m.{} 0\r\n\r\nLMSG end 0\r\n\r\n", "x".repeat(25_000))).await;
    assert_eq!(far.message().await.subject, "end");
    for letter in ["x", "y", "z"] {
        leaf.op(&format!("LS+ work {} 1", letter.repeat(30_000))).await;
    }
    leaf.flush().await;
    let mut near = login(&network["hub"][0], "a").await;
    near.queue_subscribe("work", "short", "1").await;
    await_interest(&network["hub"][1], "a", &mut near).await;
    far.publish("work", "").await;
    assert_eq!(near.message().await.subject, "work");
    for server in network.servers() {
        server.await_log("are not forwarded in full").await;
        assert!(!server.log().contains("control line"), "{}", server.log());
    }
}

#[tokio::test]
async fn a_stream_does_not_store_a_denied_or_invalid_subject() {
    let top = format!("{}\njetstream {{ store_dir: '%DIR%/js' }}", restricted("jetstream: on"));
    let network = Network::start(vec![Site::new("hub", [&myelin()]).top(&top).hub(HUB)]).await;
    let mut owner = JetStream::user(&network["hub"][0], "a", "a").await;
    owner.stream(json!({"name": "S", "subjects": ["d.mine"]})).await;
    let mut leaf = leafnode(&network["hub"][0], false).await;
    for stored in ["x..>", "d.other", "d.allowed"] {
        leaf.send(format!("LMSG d.mine $JS.ACK.a.b.1.1.1.1.0@{stored} 0\r\n\r\n")).await;
    }
    owner
        .until("STREAM.INFO.S", "both are stored", |info| info["state"]["messages"].as_u64() >= Some(2))
        .await;
    for (sequence, subject) in [(1, "d.mine"), (2, "d.allowed")] {
        assert_eq!(
            owner.ok("STREAM.MSG.GET.S", json!({"seq": sequence})).await["message"]["subject"],
            subject
        );
    }
}
