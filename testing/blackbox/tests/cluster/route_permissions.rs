//! Permissions of a cluster: which interest is told to peers, and which of theirs is heard.

use std::time::Duration;

use testkit::{Client, Cluster, Member, eventually};

use super::peer::{Peer, alone};
use super::{pairs, settle};

const PERMISSIONS: &str =
    "permissions { import: {allow: [\"in.>\", \"both\"]}, export: {allow: [\"out.>\", \"both\"]} }";

#[tokio::test]
async fn only_interest_in_imported_subjects_is_told() {
    let server = alone("", PERMISSIONS).await;
    let mut client = Client::ready(&server).await;
    let mut peer = Peer::connected(&server).await;
    peer.lines_of("$G").await;
    client.send("SUB in.a 1\r\nSUB other 2\r\nSUB both 3\r\nSUB out.a 4\r\n").await;
    client.flush().await;
    let mut lines = peer.lines_of("$G").await;
    lines.sort();
    assert_eq!(lines, ["RS+ $G both", "RS+ $G in.a"]);
}

#[tokio::test]
async fn only_interest_in_exported_subjects_is_heard() {
    let server = alone("", PERMISSIONS).await;
    let mut client = Client::ready(&server).await;
    let mut peer = Peer::connected(&server).await;
    peer.send("RS+ $G out.a\r\nRS+ $G secret\r\nRS+ $G both\r\n").await;
    peer.lines_of("$G").await;
    client.publish("secret", "x").await;
    client.publish("out.a", "y").await;
    assert_eq!(peer.data().await.text(), "RMSG $G out.a 1\r\ny\r\n");
    client.publish("both", "z").await;
    assert_eq!(peer.data().await.text(), "RMSG $G both 1\r\nz\r\n");
}

#[tokio::test]
async fn a_denied_export_is_withheld_from_wildcard_interest() {
    for (interest, expected) in [("*.a", "RMSG $G open.a 1"), ("> q 1", "RMSG $G open.a | q 1")] {
        let mut server = alone("", "permissions { export { deny: 'secret.>' } }").await;
        let mut client = Client::ready(&server).await;
        let mut peer = Peer::connected(&server).await;
        peer.send(&format!("RS+ $G {interest}\r\n")).await;
        peer.lines_of("$G").await;
        client.publish("secret.a", "x").await;
        client.publish("open.a", "y").await;
        assert_eq!(peer.data().await.text(), format!("{expected}\r\ny\r\n"));
        server.reload(&config("permissions { export { deny: 'open.>' } }")).await.unwrap();
        client.publish("open.a", "y").await;
        client.publish("secret.a", "x").await;
        assert_eq!(peer.data().await.text(), format!("{}\r\nx\r\n", expected.replace("open", "secret")));
    }
}

#[tokio::test]
async fn permissions_are_announced_to_the_peer() {
    let server = alone("", PERMISSIONS).await;
    let peer = Peer::dial(server.cluster_addr()).await;
    let info = peer.wire.info();
    assert_eq!(info["import"]["allow"], serde_json::json!(["in.>", "both"]), "{info}");
    assert_eq!(info["export"]["allow"], serde_json::json!(["out.>", "both"]), "{info}");
}

/// The configuration of [`alone`], to reload.
fn config(permissions: &str) -> String {
    format!("server_name: one\ncluster {{ name: c1, listen: '127.0.0.1:-1'\n{permissions} }}")
}

#[tokio::test]
async fn reloaded_imports_apply_to_an_open_route() {
    let mut server = alone("", PERMISSIONS).await;
    let mut client = Client::ready(&server).await;
    let mut peer = Peer::connected(&server).await;
    client.op("SUB in.a 1\r\nSUB other q 2\r\nSUB both 3").await;
    client.flush().await;
    peer.lines_of("$G").await;
    server.reload(&config("permissions { import: [other, both] }")).await.unwrap();
    let mut lines = peer.lines_of("$G").await;
    lines.sort();
    let verbs: Vec<_> = lines.iter().map(|line| &line[..3]).collect();
    assert_eq!(verbs, ["RS+", "RS-"], "{lines:?}");
    assert!(lines[0].ends_with("$G other q 1") && lines[1].ends_with("$G in.a"), "{lines:?}");
}

#[tokio::test]
async fn reloaded_exports_drop_the_interest_that_they_forbid() {
    let mut server = alone("", PERMISSIONS).await;
    let mut client = Client::ready(&server).await;
    let mut peer = Peer::connected(&server).await;
    peer.send("RS+ $G out.a\r\nRS+ $G both\r\n").await;
    server.reload(&config("permissions { export: both }")).await.unwrap();
    client.publish("out.a", "y").await;
    client.publish("both", "z").await;
    assert_eq!(peer.data().await.text(), "RMSG $G both 1\r\nz\r\n");
}

#[tokio::test]
async fn a_peer_repeats_its_interest_when_the_exports_widen() {
    for [exporter, importer] in pairs() {
        let restricted = Member::new(&exporter)
            .cluster("include 'rules.conf'")
            .file("rules.conf", "permissions { export { deny: secret } }");
        let cluster = Cluster::start(vec![restricted, Member::new(&importer)]).await;
        let mut publisher = Client::ready(&cluster[0]).await;
        let mut subscriber = Client::ready(&cluster[1]).await;
        subscriber.subscribe("secret", "1").await;
        settle(&mut publisher, &mut subscriber).await;
        cluster[0].write_file("rules.conf", "permissions { export { deny: other } }");
        cluster[0].reload_as_is().await.unwrap();
        eventually("the subscription is known", async || {
            publisher.publish("secret", "").await;
            subscriber.next_within(Duration::from_millis(20)).await
        })
        .await;
    }
}
