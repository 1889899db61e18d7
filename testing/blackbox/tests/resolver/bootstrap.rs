//! A resolver that starts without the JWT of the system account.

use serde_json::json;
use testkit::jwt::{Key, Operator, now};

use super::url::AccountServer;
use super::{FULL, Issuer, is_admitted, stored};
use crate::{server, target};

fn config(issuer: &Issuer) -> String {
    let operator = &issuer.operator;
    format!("operator: \"{}\"\nsystem_account: {}\nresolver: {FULL}", operator.jwt, operator.system.public())
}

#[tokio::test]
async fn the_first_jwts_are_pushed_through_a_provisional_system_account() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let (server, system) = (server(&config(&issuer)).await, &issuer.operator.system);
    assert!(!is_admitted(&server, &key).await);
    let forged = key.issue_user(json!({"nats": {"issuer_account": system.public()}}));
    assert!(!forged.attempt(&server).await.read_until_pong().await);
    let token = issuer.account(&key, json!({}));
    issuer.push(&server, &token).await;
    assert_eq!(stored(&server, &key), Some(token));
    assert!(is_admitted(&server, &key).await);

    let user = system.issue_user(json!({}));
    let mut early = user.connect(&server).await;
    issuer
        .push(&server, &issuer.account(system, json!({"revocations": {user.key.public(): now() + 600}})))
        .await;
    early.expect_fatal("User Authentication Revoked").await;
    assert!(!user.attempt(&server).await.read_until_pong().await);
}

#[tokio::test]
async fn a_failure_to_load_the_system_account_does_not_open_it() {
    let issuer = Issuer::new();
    let (myelin, system) = (testkit::Target::myelin(), &issuer.operator.system);
    let accounts = AccountServer::start(&issuer, None).await;
    accounts.set(system, Some("damaged".to_owned()));
    let server = testkit::Server::start(&myelin, &accounts.config(&issuer)).await;
    assert!(!is_admitted(&server, system).await);
}

#[tokio::test]
async fn a_url_resolver_requests_its_base_url_at_the_start() {
    let issuer = Issuer::new();
    let accounts = AccountServer::start(&issuer, None).await;
    let _server = testkit::Server::start(&target(), &accounts.config(&issuer)).await;
    assert_eq!(accounts.requested()[0], "");
}

#[tokio::test]
async fn a_cache_keeps_the_pushed_jwt_of_its_provisional_system_account() {
    let issuer = Issuer::new();
    let server = server(&config(&issuer).replace(FULL, r#"{type: cache, dir: "%DIR%/jwt"}"#)).await;
    let token = issuer.account(&issuer.operator.system, json!({}));
    issuer.push(&server, &token).await;
    assert_eq!(stored(&server, &issuer.operator.system), Some(token));
}

#[tokio::test]
async fn an_operator_can_require_a_newer_server() {
    let config =
        |version: &str| Operator::new(json!({"nats": {"assert_server_version": version}})).memory_config(&[]);
    server(&config("1.99.99")).await;
    let finished = testkit::Builder::new(&target()).config(config("2.99.0")).run().await;
    assert!(finished.stderr.contains("expected minor version 99 > server minor version"), "{finished:?}");
}
