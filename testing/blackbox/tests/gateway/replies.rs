//! A reply finds its way before the interest in it has spread. The scripted cluster never announces its inboxes.

use serde_json::json;
use testkit::{Client, Server, Target, eventually};

use super::pairs;
use super::peer::{self, Far, GLOBAL};
use crate::target;

const IMPORTS: &str = "accounts {
    APP { users: [{user: app, password: app}], imports: [{service: {account: SVC, subject: help}}] }
    SVC { users: [{user: svc, password: svc}], exports: [{service: help}] } }";

/// Sends a request from the scripted cluster, answers it, and expects the answer on `outbound`.
async fn assert_reply_returns(entry: &Server, responder: &mut Client, outbound: &mut Client) {
    responder.subscribe("help", "1").await;
    let mut inbound = peer::dial(entry).await;
    peer::await_line(&mut inbound, "RS+ $G help").await;
    let reply = format!("{}_INBOX.unknown", peer::reply_prefix("far", "any"));
    inbound.send(format!("RMSG $G help {reply} 1\r\n?\r\n")).await;
    responder.expect("MSG help 1 _INBOX.unknown 1\r\n?\r\n").await;
    responder.publish("_INBOX.unknown", "!").await;
    assert_eq!(peer::await_line(outbound, "RMSG $G").await, format!("RMSG $G {reply} 1\r\n!\r\n"));
}

/// Two routed servers of `near`, with their outbound connections.
async fn cluster(far: &Far, targets: &[Target; 2]) -> Vec<(Server, Client)> {
    let mut servers: Vec<(Server, Client)> = Vec::new();
    for target in targets {
        let route = servers
            .first()
            .map(|(first, _)| format!("\"nats://{}\"", first.cluster_addr()))
            .unwrap_or_default();
        let block = format!("cluster {{ name: near, listen: \"127.0.0.1:-1\", routes: [{route}] }}");
        let server = Server::start(target, &format!("{block}\n{}", far.block())).await;
        servers.push((server, far.accept(json!({})).await.0));
    }
    servers
}

#[tokio::test]
async fn a_local_responder_reaches_an_unknown_inbox() {
    let far = Far::listen().await;
    let server = far.near("").await;
    let (mut outbound, _) = far.accept(json!({})).await;
    assert_reply_returns(&server, &mut Client::ready(&server).await, &mut outbound).await;
}

#[tokio::test]
async fn a_responder_behind_a_route_reaches_an_unknown_inbox() {
    for targets in pairs() {
        let far = Far::listen().await;
        let mut servers = cluster(&far, &targets).await;
        let [(one, one_outbound), (other, other_outbound)] = &mut servers[..] else { unreachable!() };
        assert_reply_returns(one, &mut Client::ready(other).await, other_outbound).await;
        await_no_subscription(other).await;
        assert_reply_returns(other, &mut Client::ready(one).await, one_outbound).await;
    }
}

/// Waits until the previous responder is gone, so that an announcement of `help` stands for the next one.
async fn await_no_subscription(server: &Server) {
    let mut client = Client::ready(server).await;
    client.subscribe("nobody", "1").await;
    eventually("no responders", async || {
        client.request("help", "nobody", "").await;
        client.drain().await.pop()
    })
    .await;
}

#[tokio::test]
async fn a_responder_on_a_leafnode_reaches_an_unknown_inbox() {
    let [ours, theirs] = super::mixed();
    for (hub, spoke) in [(&ours, &ours), (&ours, &theirs), (&theirs, &ours)] {
        let far = Far::listen().await;
        let system = "accounts { SYS {} }, system_account: SYS";
        let config = format!("{system}\nleafnodes {{ listen: \"127.0.0.1:-1\" }}\n{}", far.block());
        let hub = Server::start(hub, &config).await;
        let (mut outbound, _) = far.accept(json!({})).await;
        let remote = format!("leafnodes {{ remotes: [{{url: \"nats://{}\"}}] }}", hub.leafnode_addr());
        let spoke = Server::start(spoke, &remote).await;
        super::assert_delivers(&spoke, &hub).await;
        assert_reply_returns(&hub, &mut Client::ready(&spoke).await, &mut outbound).await;
    }
}

#[tokio::test]
async fn a_reply_is_relayed_to_the_server_of_the_requester() {
    for targets in pairs() {
        let far = Far::listen().await;
        let mut servers = cluster(&far, &targets).await;
        for (requesting, entry) in [(0, 1), (1, 0)] {
            super::assert_delivers(&servers[entry].0, &servers[requesting].0).await;
            let mut inbound = peer::dial(&servers[entry].0).await;
            let (server, outbound) = &mut servers[requesting];
            outbound.send(peer::switch(GLOBAL, "RS+ $G help\r\n")).await;
            outbound.flush().await;
            let mut requester = Client::ready(server).await;
            let reply =
                peer::reply_prefix("near", requester.info()["server_id"].as_str().unwrap()) + "_INBOX.1";
            requester.send("SUB _INBOX.1 1\r\nPUB help _INBOX.1 1\r\n?\r\n").await;
            assert_eq!(
                peer::await_line(outbound, "RMSG $G help").await,
                format!("RMSG $G help {reply} 1\r\n?\r\n")
            );
            inbound.send(format!("RMSG $G {reply} 1\r\n!\r\n")).await;
            requester.expect("MSG _INBOX.1 1 1\r\n!\r\n").await;
            requester.expect_silence().await;
        }
    }
}

#[tokio::test]
async fn a_reply_for_another_cluster_is_dropped() {
    let far = Far::listen().await;
    let server = far.near("").await;
    let mut client = Client::ready(&server).await;
    client.subscribe("_INBOX.1", "1").await;
    let prefix = peer::reply_prefix("elsewhere", "any");
    peer::dial(&server)
        .await
        .send(format!("RMSG $G {prefix}_INBOX.1 1\r\na\r\nRMSG $G _INBOX.1 1\r\nb\r\n"))
        .await;
    client.expect("MSG _INBOX.1 1 1\r\nb\r\n").await;
}

#[tokio::test]
async fn the_first_response_of_an_imported_service_returns() {
    let far = Far::listen().await;
    let server = far.near(IMPORTS).await;
    let (mut outbound, _) = far.accept(json!({})).await;
    outbound.send(peer::switch("U1ZD", "RS+ SVC help\r\n")).await;
    outbound.flush().await;
    let mut inbound = peer::dial(&server).await;
    let mut requester = Client::user(&server, "app", "app").await;
    requester.send("SUB _INBOX.1 1\r\nPUB help _INBOX.1 0\r\n\r\n").await;
    let request = peer::await_line(&mut outbound, "HMSG SVC help").await;
    let reply = request.split(' ').nth(3).unwrap();
    assert!(reply.starts_with("_GR_.") && reply.contains("._R_."), "{request}");
    inbound.send(format!("RMSG SVC {reply} 1\r\n!\r\n")).await;
    requester.expect("MSG _INBOX.1 1 1\r\n!\r\n").await;
}

#[tokio::test]
async fn a_system_request_is_answered_to_an_unknown_inbox() {
    let far = Far::listen().await;
    let server = Server::start(&target(), &far.block()).await;
    let (mut outbound, id) = far.accept(json!({})).await;
    let reply = peer::reply_prefix("far", "any") + "_INBOX.unknown";
    let mut inbound = peer::dial(&server).await;
    inbound.send(format!("RMSG $SYS $SYS.REQ.SERVER.PING.IDZ {reply} 0\r\n\r\n")).await;
    assert!(peer::await_line(&mut outbound, &format!("RMSG $SYS {reply}")).await.contains(&id));
}
