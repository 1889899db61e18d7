//! Deletions that a server of the cluster has missed. nats-server does not synchronise them.

use serde_json::json;
use testkit::jwt::{Key, now};
use testkit::{Cluster, Member, Server, Target, eventually};

use super::{FULL, Issuer, await_admitted, is_admitted, stored};

/// Two servers that both store the account. Also returns its JWT.
async fn start(issuer: &Issuer, key: &Key) -> (Cluster, String) {
    let member = || Member::new(&Target::myelin()).top(&issuer.config(FULL, &[]));
    let (cluster, token) = (Cluster::start(vec![member(), member()]).await, issuer.account(key, json!({})));
    issuer.push(&cluster[0], &token).await;
    await_stored(&cluster[1], key, true).await;
    (cluster, token)
}

async fn await_stored(server: &Server, key: &Key, is_stored: bool) {
    eventually("the directory changes", async || (stored(server, key).is_some() == is_stored).then_some(()))
        .await;
}

#[tokio::test]
async fn a_server_that_was_down_deletes_the_account_too() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let (mut cluster, token) = start(&issuer, &key).await;
    cluster[1].stop().await;
    issuer.delete(&cluster[0], &key).await;
    cluster[0].stop().await;
    cluster[0].restart().await;
    cluster[1].restart().await;
    await_stored(&cluster[1], &key, false).await;
    for server in cluster.servers() {
        assert!(!is_admitted(server, &key).await && stored(server, &key).is_none());
    }
    issuer.push(&cluster[0], &token).await;
    await_admitted(&cluster[1], &key).await;
}

#[tokio::test]
async fn a_later_push_of_the_same_jwt_outranks_the_deletion() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let (mut cluster, token) = start(&issuer, &key).await;
    cluster[0].stop().await;
    issuer.delete(&cluster[1], &key).await;
    cluster[1].stop().await;
    cluster[0].restart().await;
    issuer.push(&cluster[0], &token).await;
    cluster[1].restart().await;
    await_stored(&cluster[1], &key, true).await;
    for server in cluster.servers() {
        assert!(is_admitted(server, &key).await);
    }
}

#[tokio::test]
async fn a_reported_deletion_needs_the_operators_request_for_that_account() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let server = Server::start(&Target::myelin(), &issuer.config(FULL, &[])).await;
    issuer.push(&server, &issuer.account(&key, json!({}))).await;
    let mut system = issuer.operator.system_client(&server).await;
    for (request, logged) in [
        (Issuer::new().deletion(&key), "not trusted"),
        (issuer.deletion(&Key::account()), "does not list it"),
    ] {
        let time = (now() + 600) * 1_000_000_000;
        let event = json!({"account": key.public(), "time": time, "change": {"deleted": request}});
        system.publish("$SYS.MYELIN.CLAIMS.EVENT", &event.to_string()).await;
        server.await_log(logged).await;
    }
    assert!(is_admitted(&server, &key).await);
}
