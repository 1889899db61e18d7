//! The URL resolver, against an account server on loopback.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use serde_json::json;
use testkit::certs::{Authority, Identity};
use testkit::jwt::{Key, now};
use testkit::{Builder, Cluster, Io, Member, before_expiry, eventually};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::{EXPIRED, Issuer, await_admitted, connect, is_admitted};
use crate::{server, target};

/// The body by account key; `None` never answers. Other keys get status 404.
type Bodies = HashMap<String, Option<String>>;

/// Serves `/accounts/<key>` until it is dropped.
pub(super) struct AccountServer {
    address: SocketAddr,
    is_tls: bool,
    bodies: Arc<Mutex<Bodies>>,
    requests: Arc<Mutex<Vec<String>>>,
    task: tokio::task::JoinHandle<()>,
}

impl AccountServer {
    pub(super) async fn start(issuer: &Issuer, identity: Option<&Identity>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let system = (issuer.operator.system.public(), Some(issuer.operator.system_jwt.clone()));
        // nats-server requests the base URL when it starts.
        let bodies = Arc::new(Mutex::new(Bodies::from([system, (String::new(), Some(String::new()))])));
        let (address, requests) = (listener.local_addr().unwrap(), Arc::<Mutex<Vec<String>>>::default());
        let (tls, shared) = (identity.map(Identity::acceptor), (Arc::clone(&bodies), Arc::clone(&requests)));
        let task = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                let (tls, (bodies, requests)) = (tls.clone(), shared.clone());
                connections.spawn(async move {
                    let stream: Box<dyn Io> = match tls {
                        Some(tls) => Box::new(tls.accept(socket).await?),
                        None => Box::new(socket),
                    };
                    respond(stream, &bodies, &requests).await
                });
            }
        });
        Self { address, is_tls: identity.is_some(), bodies, requests, task }
    }

    pub(super) fn set(&self, key: &Key, body: Option<String>) {
        self.bodies.lock().unwrap().insert(key.public(), body);
    }

    pub(super) fn requested(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    fn requests(&self, key: &Key) -> usize {
        self.requests.lock().unwrap().iter().filter(|name| **name == key.public()).count()
    }

    pub(super) fn config(&self, issuer: &Issuer) -> String {
        let (scheme, operator) = (if self.is_tls { "https" } else { "http" }, &issuer.operator);
        format!(
            "operator: \"{}\"\nsystem_account: {}\nresolver: \"URL({scheme}://{}/accounts/)\"\n",
            operator.jwt,
            operator.system.public(),
            self.address
        )
    }
}

impl Drop for AccountServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn respond(
    stream: Box<dyn Io>,
    bodies: &Mutex<Bodies>,
    requests: &Mutex<Vec<String>>,
) -> std::io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await? > 2 {}
    let path = head.split(' ').nth(1).unwrap_or_default();
    let key = path.strip_prefix("/accounts/").unwrap_or(path).to_owned();
    let body = bodies.lock().unwrap().get(&key).cloned();
    requests.lock().unwrap().push(key);
    let (status, body) = match body {
        Some(Some(body)) => (200, body),
        Some(None) => std::future::pending().await,
        None => (404, String::new()),
    };
    let response =
        format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await
}

#[tokio::test]
async fn an_account_is_fetched_once_and_again_after_it_expires() {
    let issuer = Issuer::new();
    let accounts = AccountServer::start(&issuer, None).await;
    let server = server(&accounts.config(&issuer)).await;
    let (key, mut client) = before_expiry(async |exp| {
        let key = Key::account();
        assert!(!is_admitted(&server, &key).await);
        accounts.set(&key, Some(issuer.account_with(&key, json!({"exp": exp}))));
        let client = connect(&server, &key).await;
        let fetched = accounts.requests(&key);
        assert!(is_admitted(&server, &key).await);
        assert_eq!(accounts.requests(&key), fetched);
        (key, client)
    })
    .await;
    client.expect_fatal(EXPIRED).await;
    accounts.set(&key, Some(issuer.account(&key, json!({}))));
    await_admitted(&server, &key).await;

    let mut client = connect(&server, &key).await;
    issuer.push(&server, &issuer.account(&key, json!({"revocations": {"*": now() + 600}}))).await;
    client.expect_fatal("User Authentication Revoked").await;
}

#[tokio::test]
async fn bad_answers_admit_no_client_and_loaded_accounts_outlive_the_account_server() {
    let (issuer, loaded) = (Issuer::new(), Key::account());
    let accounts = AccountServer::start(&issuer, None).await;
    let server = server(&accounts.config(&issuer)).await;
    accounts.set(&loaded, Some(issuer.account(&loaded, json!({}))));
    assert!(is_admitted(&server, &loaded).await);
    let key = Key::account();
    let foreign = Issuer::new().account(&key, json!({}));
    let of_another_account = issuer.account(&loaded, json!({}));
    for body in
        [Some(foreign), Some(of_another_account), Some("x".repeat(4 << 20)), Some(String::new()), None]
    {
        accounts.set(&key, body);
        assert!(!is_admitted(&server, &key).await);
    }
    drop(accounts);
    assert!(!is_admitted(&server, &Key::account()).await);
    assert!(is_admitted(&server, &loaded).await);
}

#[tokio::test]
async fn resolver_tls_names_the_certificate_authority() {
    let (issuer, key, authority) = (Issuer::new(), Key::account(), Authority::new("accounts"));
    let accounts = AccountServer::start(&issuer, Some(&authority.server("accounts"))).await;
    accounts.set(&key, Some(issuer.account(&key, json!({}))));
    let config = format!("{}resolver_tls {{ ca_file: \"%DIR%/ca.pem\" }}", accounts.config(&issuer));
    let server = Builder::new(&target()).config(config).file("ca.pem", authority.pem()).start().await;
    assert!(is_admitted(&server, &key).await);
    if target().is_myelin() {
        server.write_file("ca.pem", Authority::new("other").pem());
        server.reload_as_is().await.unwrap();
        let late = Key::account();
        accounts.set(&late, Some(issuer.account(&late, json!({}))));
        assert!(!is_admitted(&server, &late).await);
    }
}

#[tokio::test]
async fn a_fetch_that_hangs_does_not_stop_a_route() {
    let (issuer, slow, busy) = (Issuer::new(), Key::account(), Key::account());
    let (working, hanging) =
        (AccountServer::start(&issuer, None).await, AccountServer::start(&issuer, None).await);
    working.set(&slow, Some(issuer.account(&slow, json!({}))));
    hanging.set(&slow, None);
    for accounts in [&working, &hanging] {
        accounts.set(&busy, Some(issuer.account(&busy, json!({}))));
    }
    // Myelin alone: nats-server fetches in the route's read loop. With one link, all accounts share it.
    let myelin = testkit::Target::myelin();
    let member = |accounts: &AccountServer| {
        Member::new(&myelin).cluster("pool_size: 1").top(&accounts.config(&issuer))
    };
    let cluster = Cluster::start(vec![member(&working), member(&hanging)]).await;
    let mut early = connect(&cluster[0], &slow).await;
    early.subscribe("a", "1").await;
    eventually("the peer requests the account", async || (hanging.requests(&slow) > 0).then_some(())).await;
    let (mut from, mut to) = (connect(&cluster[0], &busy).await, connect(&cluster[1], &busy).await);
    to.subscribe("b", "1").await;
    eventually("a message crosses the route", async || {
        from.publish("b", "").await;
        to.drain().await.pop()
    })
    .await;

    // The interest that arrived while the account was unknown is still there when it loads.
    hanging.set(&slow, Some(issuer.account(&slow, json!({}))));
    await_admitted(&cluster[1], &slow).await;
    connect(&cluster[1], &slow).await.publish("a", "late").await;
    assert_eq!(early.message().await.payload, "late");
}
