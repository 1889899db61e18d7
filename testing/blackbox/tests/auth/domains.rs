//! Permissions for the JetStream API and for buckets also govern the subjects with a domain's prefix.

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::JetStreamCluster;
use testkit::websocket::WebSocket;
use testkit::{Client, Server};

use crate::{server, target};

const JETSTREAM: &str = "jetstream { store_dir: '%DIR%/js', domain: hub }\n";
const LISTENERS: &str = "websocket { listen: '127.0.0.1:-1', no_tls: true }
    leafnodes { listen: \"127.0.0.1:%LEAFNODE_PORT%\" }\n";
const DELETE: &str = "$JS.hub.API.STREAM.DELETE.KV_b";
const PUT: &str = "$JS.hub.API.$KV.b.key";

/// The unrestricted user `root`, and `u` with these publish permissions.
fn accounts(publish: &str) -> String {
    format!(
        "accounts {{ A {{ jetstream: on, users: [{{user: root, password: p}}
            {{user: u, password: p, permissions: {{publish: {{ {publish} }}}}}}] }} }}\n"
    )
}

async fn create_bucket(server: &Server) -> JetStream {
    let mut root = JetStream::user(server, "root", "p").await;
    root.stream(json!({"name": "KV_b", "subjects": ["$KV.b.>"]})).await;
    root
}

async fn expect_denied(client: &mut Client, subject: &str) {
    client.request(subject, "reply", "").await;
    let line = client.next().await.line();
    assert!(line.starts_with("-ERR 'Permissions Violation for Publish"), "{subject}: {line}");
}

async fn expect_served(user: &mut JetStream, subject: &str) {
    let answer: Value = serde_json::from_str(&user.request(subject, "", "").await.payload).unwrap();
    assert!(answer.get("error").is_none(), "{subject}: {answer}");
}

#[tokio::test]
async fn deny_rules_for_the_plain_subjects_hold_for_clients() {
    let users = accounts("deny: ['$JS.API.>', '$KV.>', '$OBJ.>']");
    let server = server(&format!("{JETSTREAM}{LISTENERS}{users}")).await;
    let mut root = create_bucket(&server).await;
    let mut web = WebSocket::open(server.websocket_addr(), "").await.client().await;
    web.connect(json!({"user": "u", "pass": "p"})).await;
    for mut client in [Client::user(&server, "u", "p").await, web] {
        for subject in [DELETE, PUT, "$JS.hub.API.$OBJ.b.M.x", "$JS.hub.API.INFO"] {
            expect_denied(&mut client, subject).await;
        }
        client.publish("$JS.other.API.INFO", "").await;
        client.expect_silence().await;
    }
    assert_eq!(root.publish("$KV.b.key", "first").await, 1);
}

#[tokio::test]
async fn an_allow_rule_for_the_plain_api_admits_the_prefix_but_no_bucket() {
    for allow in ["$JS.API.>", "$JS.>"] {
        let server = server(&format!("{JETSTREAM}{}", accounts(&format!("allow: '{allow}'")))).await;
        create_bucket(&server).await;
        let mut user = JetStream::user(&server, "u", "p").await;
        expect_served(&mut user, "$JS.hub.API.STREAM.INFO.KV_b").await;
        expect_denied(&mut user.client, PUT).await;
    }
}

#[tokio::test]
async fn an_allow_rule_may_name_the_domain() {
    let users = accounts("allow: '$JS.hub.API.>', deny: '$JS.API.STREAM.DELETE.*'");
    let server = server(&format!("{JETSTREAM}{users}")).await;
    create_bucket(&server).await;
    let mut user = JetStream::user(&server, "u", "p").await;
    for subject in ["$JS.hub.API.STREAM.INFO.KV_b", PUT] {
        if target().is_myelin() {
            expect_served(&mut user, subject).await;
        } else {
            expect_denied(&mut user.client, subject).await;
        }
    }
    expect_denied(&mut user.client, DELETE).await;
}

#[tokio::test]
async fn deny_rules_hold_for_a_leafnode_and_leave_it_connected() {
    let users = accounts("deny: ['$JS.API.STREAM.DELETE.*', '$KV.b.key']");
    let server = Server::start(&super::myelin(), &format!("{JETSTREAM}{LISTENERS}{users}")).await;
    let mut root = create_bucket(&server).await;
    let mut leaf = super::leafnode(&server, "u", "p").await;
    for subject in [DELETE, PUT, "$JS.hub.API.$KV.b.other", "$JS.hub.API.STREAM.PURGE.missing"] {
        leaf.send(format!("LMSG {subject} reply 0\r\n\r\n")).await;
    }
    leaf.drain().await;
    root.until("STREAM.INFO.KV_b", "a key is stored", |info| info["state"]["last_seq"] != 0).await;
    assert_eq!(root.ok("STREAM.MSG.GET.KV_b", json!({"seq": 1})).await["message"]["subject"], "$KV.b.other");
}

#[tokio::test]
async fn deny_rules_hold_on_a_server_that_does_not_know_its_clusters_domain() {
    let users = accounts("deny: ['$JS.API.>', '$KV.>']");
    let mut cluster = JetStreamCluster::plan(2).await;
    cluster.add(&super::myelin(), &format!("{JETSTREAM}{users}")).await;
    cluster.add(&super::myelin(), &users).await;
    let mut user = Client::user(&cluster[1], "u", "p").await;
    for subject in [DELETE, PUT] {
        expect_denied(&mut user, subject).await;
    }
}

#[tokio::test]
async fn default_js_domain_does_not_map_a_request_past_a_deny_rule() {
    let users = accounts("deny: '$JS.API.>'").replace("jetstream: on, ", "");
    let server = Server::start(&super::myelin(), &format!("{users}default_js_domain {{ A: hub }}")).await;
    expect_denied(&mut Client::user(&server, "u", "p").await, "$JS.API.STREAM.DELETE.KV_b").await;
}
