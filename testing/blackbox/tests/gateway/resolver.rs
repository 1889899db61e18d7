//! Accounts in operator mode across clusters.

use serde_json::{Value, json};
use testkit::jwt::{Key, Operator};
use testkit::{Client, Member, Network, Server, Site, eventually};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::peer::{self, Far};
use super::{pairs, two_sites};
use crate::cluster::settle;
use crate::target;

const FULL: &str = r#"{type: full, dir: "%DIR%/jwt", interval: "250ms"}"#;
const CACHE: &str = r#"{type: cache, dir: "%DIR%/jwt"}"#;

async fn connect(server: &Server, account: &Key) -> Client {
    account.issue_user(json!({})).connect(server).await
}

async fn await_admitted(server: &Server, account: &Key) {
    let is_admitted = async || account.issue_user(json!({})).attempt(server).await.read_until_pong().await;
    eventually("a user is admitted", async || is_admitted().await.then_some(())).await;
}

/// An account server that leaves the requests for all other accounts unanswered.
async fn serve_one_account(listener: TcpListener, key: String, token: String) -> std::io::Result<()> {
    let mut unanswered = Vec::new();
    loop {
        let (mut stream, mut head) = (BufReader::new(listener.accept().await?.0), String::new());
        while stream.read_line(&mut head).await? > 2 {}
        if head.contains(&key) || head.starts_with("GET / ") {
            let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{token}", token.len());
            stream.write_all(response.as_bytes()).await?;
        } else {
            unanswered.push(stream);
        }
    }
}

/// nats-server waits for the resolver.
#[tokio::test]
async fn a_resolver_that_never_answers_does_not_block_a_gateway() {
    if !target().is_myelin() {
        return;
    }
    let (operator, far) = (Operator::default(), Far::listen().await);
    let resolver = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = format!(
        "operator: \"{}\"\nresolver: \"URL(http://{}/)\"",
        operator.jwt,
        resolver.local_addr().unwrap()
    );
    tokio::spawn(serve_one_account(resolver, operator.system.public(), operator.system_jwt.clone()));
    let server = far.near(&format!("{config}\nsystem_account: {}", operator.system.public())).await;
    let (mut outbound, _) = far.accept(json!({})).await;
    let mut inbound = peer::dial(&server).await;
    // Waiting for these lookups one after the other would outlast the test's patience.
    for _ in 0..50 {
        outbound.op(&format!("RS+ {} news", Key::account().public())).await;
        inbound.send(format!("RMSG {} news 0\r\n\r\n", Key::account().public())).await;
    }
    outbound.flush().await;
    inbound.flush().await;
}

#[tokio::test]
async fn an_account_is_fetched_from_another_cluster_and_then_crosses() {
    for [ours, other] in pairs() {
        let (operator, account) = (Operator::default(), Key::account());
        let token = operator.account(&account, json!({}));
        let member =
            |target, resolver, preload: &[&str]| Member::new(target).top(&operator.config(resolver, preload));
        let sites = vec![
            Site::of("east", vec![member(&ours, CACHE, &[])]).gateway(""),
            Site::of("west", vec![member(&ours, CACHE, &[]), member(&other, FULL, &[&token])]).gateway(""),
        ];
        let network = Network::start(sites).await;
        await_admitted(&network["east"][0], &account).await;
        let (mut east, mut west) =
            (connect(&network["east"][0], &account).await, connect(&network["west"][1], &account).await);
        settle(&mut east, &mut west).await;
        settle(&mut west, &mut east).await;
    }
}

#[tokio::test]
async fn full_resolvers_of_two_clusters_synchronize() {
    for [ours, other] in pairs() {
        let (operator, account) = (Operator::default(), Key::account());
        let network = Network::start(two_sites(&[ours, other], &operator.config(FULL, &[]), "")).await;
        network.cut("east", true);
        network.cut("west", true);
        super::await_outbound(&network["west"][0], &[]).await;
        let mut admin = operator.system_client(&network["west"][0]).await;
        admin.subscribe("inbox", "1").await;
        admin.request("$SYS.REQ.CLAIMS.UPDATE", "inbox", &operator.account(&account, json!({}))).await;
        admin.message().await;
        network.heal();
        let file = network["east"][0].dir().join(format!("jwt/{}.jwt", account.public()));
        eventually("the account is copied", async || file.exists().then_some(())).await;
    }
}

/// Reads connection events until one of `server` has this count.
async fn await_count(observer: &mut Client, server: &str, count: u64) {
    loop {
        let event: Value = serde_json::from_str(&observer.message().await.payload).unwrap();
        if event["server"]["name"] == server && event["conns"] == count {
            return;
        }
    }
}

#[tokio::test]
async fn the_connection_limit_of_an_account_spans_the_clusters() {
    for targets in pairs() {
        let (operator, account) = (Operator::default(), Key::account());
        let token = operator.account(&account, json!({"nats": {"limits": {"conn": 1}}}));
        let mut network = Network::start(two_sites(&targets, &operator.memory_config(&[&token]), "")).await;
        let (mut east, mut west) = (
            operator.system_client(&network["east"][0]).await,
            operator.system_client(&network["west"][0]).await,
        );
        // Each side closes its client if it hears of the other's, so every count must arrive before the next login.
        let counts = format!("$SYS.SERVER.ACCOUNT.{}.CONNS", account.public());
        west.subscribe(&counts, "1").await;
        let mut probe = operator.system_client(&network["west"][0]).await;
        settle(&mut east, &mut probe).await;
        await_admitted(&network["east"][0], &account).await;
        await_count(&mut west, "east-0", 0).await;
        east.subscribe(&counts, "1").await;
        settle(&mut probe, &mut operator.system_client(&network["east"][0]).await).await;
        let _far = eventually("a client in the other cluster", async || {
            let mut client = account.issue_user(json!({})).attempt(&network["west"][0]).await;
            client.read_until_pong().await.then_some(client)
        })
        .await;
        await_count(&mut east, "west-0", 1).await;
        // The client is refused or, if the count has not been applied yet, closed.
        let mut near = account.issue_user(json!({})).attempt(&network["east"][0]).await;
        assert!(near.read_until_lost().await.contains("maximum account active connections exceeded"));
        if targets[0].is_myelin() {
            network["west"][0].kill().await;
            await_admitted(&network["east"][0], &account).await;
        }
    }
}
