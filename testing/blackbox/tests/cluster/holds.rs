//! Messages that arrive on a link, cross an import or are traced while their stream changes its leader.
//!
//! The scripted route stands for the server of the old and the new leader.

use serde_json::json;
use testkit::{Client, Server};

use super::peer::Peer;
use crate::gateway::peer::{Far, dial};
use crate::leafnode::raw_leaf;

const HOLD: &str = "$G $NRG.MY.hold.orders.*";

async fn start(far: &Far) -> Server {
    let config = format!(
        "{}\ncluster {{ name: near, listen: \"127.0.0.1:-1\" }}\nleafnodes {{ listen: \"127.0.0.1:-1\" }}
        accounts {{ SYS {{}} }}\nsystem_account: SYS\nmappings {{ old: orders.mapped }}",
        far.block()
    );
    testkit::Builder::new(&testkit::Target::myelin()).config(config).start().await
}

async fn holding_leader(server: &Server) -> Peer {
    let mut peer = Peer::connected_with(server, json!({"cluster": "near"}), json!({"cluster": "near"})).await;
    peer.send(&format!("RS+ {HOLD}\r\nRS+ $G other\r\nRS+ SYS other\r\n")).await;
    peer
}

async fn send(link: &mut Client, lines: &[&str]) {
    link.send(String::from_iter(lines.iter().map(|line| format!("{line} 0\r\n\r\n")))).await;
    link.flush().await;
}

async fn expect(peer: &mut Peer, account_and_subject: &str) {
    let line = peer.data().await.line();
    assert!(line.contains(account_and_subject), "{line}");
}

#[tokio::test]
async fn a_gateway_holds_one_account_in_order() {
    let server = start(&Far::listen().await).await;
    let (mut peer, mut gateway) = (holding_leader(&server).await, dial(&server).await);
    send(&mut gateway, &["RMSG $G orders.new", "RMSG $G other", "RMSG SYS other"]).await;
    expect(&mut peer, "SYS other").await;
    peer.send(&format!("RS+ $G orders.*\r\nRS- {HOLD}\r\n")).await;
    expect(&mut peer, "$G orders.new").await;
    expect(&mut peer, "$G other").await;
}

#[tokio::test]
async fn a_hub_holds_the_mapped_message_of_a_leafnode() {
    let server = start(&Far::listen().await).await;
    let (mut peer, mut leaf) = (holding_leader(&server).await, raw_leaf(&server, json!({})).await);
    send(&mut leaf, &["LMSG old", "LMSG other"]).await;
    peer.send(&format!("RS+ $G orders.*\r\nRS- {HOLD}\r\n")).await;
    expect(&mut peer, "$G orders.mapped").await;
    expect(&mut peer, "$G other").await;
}

#[tokio::test]
async fn messages_are_delivered_if_the_hold_never_ends() {
    let server = start(&Far::listen().await).await;
    let (mut peer, mut gateway) = (holding_leader(&server).await, dial(&server).await);
    send(&mut gateway, &["RMSG $G orders.new", "RMSG $G other"]).await;
    expect(&mut peer, "$G other").await;
}

#[tokio::test]
async fn a_message_outlasts_its_link_and_keeps_its_reply_subject_and_queue_groups() {
    let server = start(&Far::listen().await).await;
    let (mut peer, mut gateway) = (holding_leader(&server).await, dial(&server).await);
    send(&mut gateway, &["RMSG $G orders.new + answer one two"]).await;
    gateway.send("BOGUS\r\n").await;
    gateway.read_to_end().await;
    let groups = ["two", "three"].map(|name| format!("RS+ $G orders.* {name} 1\r\n")).concat();
    peer.send(&format!("{groups}RS- {HOLD}\r\n")).await;
    expect(&mut peer, "$G orders.new + answer two 0").await;
}

/// Its sender has given the stream in that cluster a copy of its own.
#[tokio::test]
async fn a_gateways_message_does_not_wait_for_a_stream_in_another_cluster() {
    let far = Far::listen().await;
    let server = start(&far).await;
    let ((mut interest, _), mut gateway) = (far.accept(json!({})).await, dial(&server).await);
    let mut peer = holding_leader(&server).await;
    peer.send(&format!("RS+ $G orders.*\r\nRS- {HOLD}\r\n")).await;
    interest.send(format!("RS+ {HOLD}\r\n")).await;
    interest.flush().await;
    send(&mut gateway, &["RMSG $G orders.new", "RMSG SYS other"]).await;
    expect(&mut peer, "$G orders.new").await;
}

/// `C` imports the service of `B`, which imports that of `A`. `D` imports the stream of `C`.
const IMPORTS: &str = r#"
cluster { name: near, listen: "127.0.0.1:-1" }
accounts {
  A { exports: [{service: "orders.*"}] }
  B { imports: [{service: {account: A, subject: "orders.*"}, to: "b.*"}], exports: [{service: "b.*"}] }
  C { imports: [{service: {account: B, subject: "b.*"}, to: "c.*"}], exports: [{stream: "events"}],
      users: [{user: c, password: c}] }
  D { imports: [{stream: {account: C, subject: "events"}}] }
}
no_auth_user: c
"#;

#[tokio::test]
async fn a_message_waits_for_a_stream_behind_service_imports_but_not_for_an_importer() {
    let server = testkit::Builder::new(&testkit::Target::myelin()).config(IMPORTS).start().await;
    let mut peer =
        Peer::connected_with(&server, json!({"cluster": "near"}), json!({"cluster": "near"})).await;
    peer.send("RS+ A $NRG.MY.hold.orders.*\r\nRS+ D $NRG.MY.hold.events\r\nRS+ C events\r\n").await;
    peer.lines_of("A").await;
    let mut client = Client::ready(&server).await;
    client.send("PUB events 0\r\n\r\nPUB c.new 0\r\n\r\nPUB events 0\r\n\r\n").await;
    expect(&mut peer, "C events").await;
    peer.send("RS+ A orders.*\r\nRS- A $NRG.MY.hold.orders.*\r\n").await;
    expect(&mut peer, "A orders.new").await;
    expect(&mut peer, "C events").await;
}

#[tokio::test]
async fn a_traced_message_waits_and_is_reported_once() {
    let server = start(&Far::listen().await).await;
    let (mut peer, mut client) = (holding_leader(&server).await, Client::ready(&server).await);
    peer.lines_of("$G").await;
    client.subscribe("trace", "1").await;
    let headers = "NATS/1.0\r\nNats-Trace-Dest: trace\r\n\r\n";
    let size = headers.len();
    client.send(format!("PUB other 0\r\n\r\nHPUB orders.new {size} {size}\r\n{headers}\r\n")).await;
    expect(&mut peer, "$G other").await;
    peer.send(&format!("RS+ $G orders.*\r\nRS- {HOLD}\r\n")).await;
    expect(&mut peer, "$G orders.new").await;
    let trace: serde_json::Value = serde_json::from_str(&client.message().await.payload).unwrap();
    let kinds = trace["events"].as_array().unwrap().iter().map(|event| &event["type"]);
    assert_eq!(Vec::from_iter(kinds), ["in", "eg"], "{trace}");
}
