//! The effects of a new account JWT on connected users.

use serde_json::json;
use testkit::before_expiry;
use testkit::jwt::{Key, Operator, now};

use super::scopes::scoped;
use super::{Tenant, VIOLATION, expect_end, may_publish, user_refused};

const REVOKED: &str = "User Authentication Revoked";

#[tokio::test]
async fn a_revocation_closes_and_refuses_older_jwts() {
    let (tenant, issued) = (Tenant::start(json!({})).await, now() - 100);
    let user = tenant.account.issue_user(json!({"iat": issued}));
    let mut revoked = user.connect(&tenant.server).await;
    let mut older = tenant.connect(json!({"iat": issued})).await;
    let mut newer = tenant.connect(json!({"iat": issued + 1})).await;

    tenant.update(json!({"nats": {"revocations": {user.key.public(): issued}}})).await;
    revoked.expect_fatal(REVOKED).await;
    user_refused(&tenant.server, &user).await;
    older.expect_silence().await;
    let is_listed = |connz: &serde_json::Value| {
        connz["connections"].as_array().unwrap().iter().any(|one| one["reason"] == "Credentials Revoked")
    };
    tenant.server.await_json("/connz?state=closed", "the reason", is_listed).await;

    tenant.update(json!({"nats": {"revocations": {"*": issued}}})).await;
    older.expect_fatal(REVOKED).await;
    newer.expect_silence().await;
    tenant.update(json!({})).await;
    user.connect(&tenant.server).await;
}

#[tokio::test]
async fn no_login_slips_past_a_concurrent_revocation() {
    let tenant = Tenant::start(json!({})).await;
    let user = tenant.account.issue_user(json!({}));
    let logins = async {
        let mut clients = Vec::new();
        for _ in 0..40 {
            clients.push(user.attempt(&tenant.server).await);
        }
        clients
    };
    let revocation = json!({"nats": {"revocations": {"*": now() + 600}}});
    // nats-server does not check again after it has registered a client.
    if crate::target().is_myelin() {
        for mut client in tokio::join!(logins, tenant.update(revocation)).0 {
            let last = client.read_to_end().await.pop().unwrap().line();
            assert!([REVOKED, VIOLATION].iter().any(|text| last.contains(text)), "{last}");
        }
    } else {
        tenant.update(revocation).await;
    }
    user_refused(&tenant.server, &user).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_an_expired_account_closes_its_connections_until_it_is_renewed() {
    let tenant = Tenant::start(json!({})).await;
    let mut client = tenant.connect(json!({})).await;
    before_expiry(async |exp| tenant.update(json!({"exp": exp})).await).await;
    expect_end(&mut client, "Account Authentication Expired").await;
    tenant.refuse(json!({})).await;
    tenant.update(json!({})).await;
    tenant.connect(json!({})).await;
}

#[tokio::test]
async fn removing_a_signing_key_or_changing_its_scope_closes_its_users() {
    let signer = Key::account();
    let tenant = Tenant::start(scoped(&signer, json!({}))).await;
    let user = signer.issue_scoped_user(&tenant.account, json!({}));
    let (mut signed, mut direct) = (user.connect(&tenant.server).await, tenant.connect(json!({})).await);
    tenant.update(scoped(&signer, json!({"pub": {"deny": ["a"]}}))).await;
    signed.expect_closed().await;

    let mut signed = user.connect(&tenant.server).await;
    assert!(!may_publish(&mut signed, "a").await);
    tenant.update(json!({})).await;
    // nats-server may first apply the empty limits of the user's own JWT, and report that.
    let frames = signed.read_to_end().await;
    assert!(frames.is_empty() || !crate::target().is_myelin(), "{frames:?}");
    user_refused(&tenant.server, &user).await;
    direct.expect_silence().await;
}

#[tokio::test]
async fn new_default_permissions_apply_to_connected_users() {
    let tenant = Tenant::start(json!({})).await;
    let mut plain = tenant.connect(json!({})).await;
    let mut own = tenant.connect(json!({"nats": {"pub": {"deny": ["x"]}}})).await;
    plain.subscribe("a", "1").await;
    let denied = json!({"deny": ["a"]});
    tenant.update(json!({"nats": {"default_permissions": {"pub": denied, "sub": denied}}})).await;
    plain.expect_error("Permissions Violation for Subscription to \"a\" (sid \"1\")").await;
    assert!(!may_publish(&mut plain, "a").await && may_publish(&mut own, "a").await);
    plain.expect_silence().await;
}

#[tokio::test]
async fn stricter_limits_close_the_connections_that_exceed_them() {
    let tenant = Tenant::start(json!({})).await;
    let mut oldest = tenant.connect(json!({})).await;
    let mut bearer = tenant.connect(json!({"nats": {"bearer_token": true}})).await;
    tenant.update(json!({"nats": {"limits": {"disallow_bearer": true}}})).await;
    bearer.expect_fatal(VIOLATION).await;

    let mut newest = tenant.connect(json!({})).await;
    tenant.update(json!({"nats": {"limits": {"conn": 1, "payload": 4}}})).await;
    newest.expect_fatal("maximum account active connections exceeded").await;
    oldest.op("PUB a 5").await;
    oldest.expect_fatal("Maximum Payload Violation").await;
}

#[tokio::test]
async fn a_reload_keeps_users_connected_and_applies_preloaded_accounts() {
    let (operator, account) = (Operator::default(), Key::account());
    let config = |claims| operator.memory_config(&[&operator.account(&account, claims)]);
    let mut server = crate::server(&config(json!({}))).await;
    let user = account.issue_user(json!({}));
    let mut revoked = user.connect(&server).await;
    let mut kept = account.issue_user(json!({})).connect(&server).await;
    server.reload(&config(json!({"nats": {"revocations": {user.key.public(): now() + 600}}}))).await.unwrap();
    expect_end(&mut revoked, REVOKED).await;
    kept.expect_silence().await;
}

#[tokio::test]
async fn an_account_that_requires_signing_keys_closes_and_refuses_the_users_of_its_identity_key() {
    if !crate::target().is_myelin() {
        return;
    }
    let signer = Key::account();
    let claims = |is_strict: bool| json!({"nats": {"signing_keys": [signer.public()], "strict_signing_key_usage": is_strict}});
    let tenant = Tenant::start(claims(false)).await;
    let named = json!({"nats": {"issuer_account": tenant.account.public()}});
    let user = signer.issue_user(named.clone());
    let (mut signed, mut direct) = (user.connect(&tenant.server).await, tenant.connect(json!({})).await);
    tenant.update(claims(true)).await;
    direct.expect_closed().await;
    tenant.refuse(json!({})).await;
    tenant.refuse(named).await;
    signed.flush().await;
    user.connect(&tenant.server).await;
    tenant.update(claims(false)).await;
    tenant.connect(json!({})).await;
}
