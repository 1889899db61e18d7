//! Operator mode: the chain of trust, and each claim of a user JWT.

use serde_json::{Value, json};
use testkit::before_expiry;
use testkit::jwt::{Key, Operator, User, now};

use super::{
    Tenant, admitted, expect_end, may_publish, may_subscribe, refused, send_connect, user_info, user_refused,
};
use crate::{monitored, server};

const EXPIRED: &str = "User Authentication Expired";

fn time_of_day(unix: u64) -> String {
    format!("{:02}:{:02}:{:02}", unix / 3600 % 24, unix / 60 % 60, unix % 60)
}

/// Claims for one daily period in UTC.
fn period(start: u64, end: u64) -> Value {
    json!({"nats": {"times": [{"start": time_of_day(start), "end": time_of_day(end)}], "times_location": "UTC"}})
}

#[tokio::test]
async fn a_user_needs_its_jwt_and_a_signature_of_the_nonce() {
    let Tenant { server, account, .. } = Tenant::start(json!({})).await;
    let user = account.issue_user(json!({}));
    let mut client = user.connect(&server).await;
    assert_eq!(client.infos[0]["auth_required"], true);
    let info = user_info(&mut client).await;
    assert_eq!((&info["user"], &info["account"]), (&json!(user.key.public()), &json!(account.public())));

    refused(&server, |_| json!({})).await;
    refused(&server, |_| json!({"user": "ann", "pass": "a", "auth_token": "t"})).await;
    refused(&server, |_| json!({"jwt": user.jwt})).await;
    refused(&server, |_| user.fields(&client)).await;
    refused(&server, super::nkeys::signed(&user.key)).await;
    user_refused(&server, &User { key: Key::user(), jwt: user.jwt.clone() }).await;

    let mut without_connect = testkit::Client::open(server.client_addr()).await;
    without_connect.op("SUB > 1").await;
    without_connect.expect_fatal(super::VIOLATION).await;
}

#[tokio::test]
async fn forged_and_malformed_jwts_are_refused() {
    let tenant = Tenant::start(json!({})).await;
    let (account, stranger) = (&tenant.account, Key::account());
    let genuine = account.issue_user(json!({}));
    let unsigned = genuine.jwt.rsplit_once('.').unwrap().0;
    let resigned = format!("{unsigned}.{}", stranger.sign(unsigned));
    let account_jwt = tenant.operator.account(account, json!({}));
    for jwt in [resigned, format!("{unsigned}."), unsigned.to_owned(), "..".to_owned(), account_jwt] {
        user_refused(&tenant.server, &User { key: genuine.key.clone(), jwt }).await;
    }
    for claims in
        [json!({}), json!({"nats": {"issuer_account": account.public()}}), json!({"iss": account.public()})]
    {
        user_refused(&tenant.server, &stranger.issue_user(claims)).await;
    }
    user_refused(&tenant.server, &tenant.operator.key.issue_user(json!({}))).await;
    for claims in [
        json!({"iss": &account.public()[..20]}),
        json!({"sub": "U"}),
        json!({"exp": now() - 10}),
        json!({"nbf": now() + 600}),
        json!({"nats": {"issuer_account": tenant.operator.system.public()}}),
        json!({"nats": {"pub": {"allow": [" "]}}}),
        json!({"nats": {"pub": 7}}),
        json!({"nats": {"src": ["nowhere"]}}),
        json!({"nats": {"times_location": "Nowhere/Land"}}),
    ] {
        tenant.refuse(claims).await;
    }
    genuine.connect(&tenant.server).await;
}

#[tokio::test]
async fn permissions_come_from_the_user_or_else_from_the_account() {
    let tenant =
        Tenant::start(json!({"nats": {"default_permissions": {"pub": {"allow": ["default"]}}}})).await;
    let mut plain = tenant.connect(json!({})).await;
    assert!(may_publish(&mut plain, "default").await && !may_publish(&mut plain, "a.b").await);

    let rules = json!({"pub": {"allow": ["a.*"], "deny": ["a.x"]}, "sub": {"allow": ["b", "jobs workers"]}});
    let mut own = tenant.connect(json!({"nats": rules})).await;
    for (subject, expected) in [("a.b", true), ("a.x", false), ("default", false)] {
        assert_eq!(may_publish(&mut own, subject).await, expected, "{subject}");
    }
    assert!(may_subscribe(&mut own, "b").await && !may_subscribe(&mut own, "jobs").await);
    assert!(may_subscribe(&mut own, "jobs workers").await);
}

#[tokio::test]
async fn a_response_permission_allows_one_reply_by_default() {
    let tenant = Tenant::start(json!({})).await;
    let mut service = tenant.connect(json!({"nats": {"resp": {"max": 0, "ttl": 0}}})).await;
    service.subscribe("help", "1").await;
    assert!(!may_publish(&mut service, "reply").await);
    tenant.connect(json!({})).await.request("help", "reply", "").await;
    service.message().await;
    assert!(may_publish(&mut service, "reply").await);
    assert!(!may_publish(&mut service, "reply").await);
}

#[tokio::test]
async fn the_lower_of_the_user_and_account_limits_applies() {
    let tenant = Tenant::start(json!({"nats": {"limits": {"subs": 2, "payload": 8}}})).await;
    for (own, subscriptions, payload) in [((1, 4), 1, 4), ((5, 100), 2, 8)] {
        let user = tenant.account.issue_user(json!({"nats": {"subs": own.0, "payload": own.1}}));
        let mut client = admitted(&tenant.server, |client| user.fields(client)).await;
        for sid in 0..subscriptions {
            client.subscribe("a", &sid.to_string()).await;
        }
        client.publish("b", &"x".repeat(payload)).await;
        client.expect_silence().await;
        assert_eq!(client.info()["max_payload"], payload);
        client.op("SUB a extra").await;
        client.expect_error("maximum subscriptions exceeded").await;
        client.op(&format!("PUB b {}", payload + 1)).await;
        client.expect_fatal("Maximum Payload Violation").await;
    }
    let locked_out = tenant.account.issue_user(json!({"nats": {"subs": 0}}));
    let frames = locked_out.attempt(&tenant.server).await.read_to_end().await;
    assert!(frames.iter().any(|frame| frame.line() == "-ERR 'maximum subscriptions exceeded'"), "{frames:?}");
}

#[tokio::test]
async fn source_networks_times_and_connection_types_restrict_a_login() {
    let tenant = Tenant::start(json!({})).await;
    tenant.connect(json!({"nats": {"src": ["192.0.2.0/24", "127.0.0.0/8"]}})).await;
    tenant.refuse(json!({"nats": {"src": ["192.0.2.0/24", "::1/128"]}})).await;
    tenant.connect(period(now() - 600, now() + 600)).await;
    tenant.refuse(period(now() + 600, now() + 1200)).await;
    tenant.refuse(period(now() + 600, now() - 600)).await;
    tenant.connect(json!({"nats": {"allowed_connection_types": ["standard", "FUTURE"]}})).await;
    tenant.refuse(json!({"nats": {"allowed_connection_types": ["WEBSOCKET"]}})).await;
    tenant.refuse(json!({"nats": {"allowed_connection_types": ["FUTURE"]}})).await;
}

#[tokio::test]
async fn a_connection_ends_with_its_jwt_or_its_period() {
    let tenant = Tenant::start(json!({})).await;
    let (end, mut by_expiry, mut by_period, mut renewed) = before_expiry(async |first_end| {
        let end = first_end + 1;
        let (by_expiry, by_period, mut renewed) = tokio::join!(
            tenant.connect(json!({"exp": end})),
            tenant.connect(period(end - 600, end)),
            tenant.connect(json!({"exp": first_end})),
        );
        let fields = tenant.account.issue_user(json!({})).fields(&renewed);
        send_connect(&mut renewed, fields).await;
        renewed.expect("PONG\r\n").await;
        (end, by_expiry, by_period, renewed)
    })
    .await;

    // A client that keeps sending expires too.
    let mut errors = Vec::new();
    while errors.is_empty() {
        assert!(now() < end + 15, "the connection outlived its JWT");
        let _closed = by_expiry.try_send(b"PING\r\n").await;
        errors.extend(Some(by_expiry.next().await.line()).filter(|line| line != "PONG"));
    }
    assert_eq!(errors, [format!("-ERR '{EXPIRED}'")]);
    assert!(now() >= end);
    expect_end(&mut by_period, EXPIRED).await;
    renewed.expect_silence().await;
}

#[tokio::test]
async fn a_bearer_token_needs_no_signature_unless_the_account_disallows_it() {
    for disallow_bearer in [false, true] {
        let tenant = Tenant::start(json!({"nats": {"limits": {"disallow_bearer": disallow_bearer}}})).await;
        let user = tenant.account.issue_user(json!({"nats": {"bearer_token": true}}));
        let mut client = super::attempt(&tenant.server, |_| json!({"jwt": user.jwt})).await;
        let expected = if disallow_bearer { "-ERR 'Authorization Violation'" } else { "PONG" };
        assert_eq!(client.next().await.line(), expected);
    }
}

#[tokio::test]
async fn the_default_sentinel_stands_in_for_a_missing_jwt() {
    let account = Key::account();
    let sentinel = account.issue_user(json!({"nats": {"bearer_token": true}}));
    let tenant =
        Tenant::start_with(account, json!({}), &format!("default_sentinel: \"{}\"", sentinel.jwt)).await;
    for fields in [json!({}), json!({"jwt": "not-a-jwt"})] {
        let mut client = admitted(&tenant.server, |_| fields).await;
        assert_eq!(user_info(&mut client).await["user"], sentinel.key.public());
    }
    tenant.refuse(json!({"exp": now() - 10})).await;
}

#[tokio::test]
async fn only_pinned_accounts_and_the_system_account_connect() {
    let (operator, pinned, other) = (Operator::default(), Key::account(), Key::account());
    let accounts = [&pinned, &other].map(|account| operator.account(account, json!({})));
    let config = operator.memory_config(&[&accounts[0], &accounts[1]]);
    let mut server = monitored(&format!("{config}resolver_pinned_accounts: [{}]", pinned.public())).await;
    let mut client = pinned.issue_user(json!({})).connect(&server).await;
    operator.system_client(&server).await;
    user_refused(&server, &other.issue_user(json!({}))).await;
    assert_eq!(server.get_json("/varz").await["pinned_account_fails"], 1);

    server.reload(&format!("{config}resolver_pinned_accounts: [{}]", other.public())).await.unwrap();
    other.issue_user(json!({})).connect(&server).await;
    user_refused(&server, &pinned.issue_user(json!({}))).await;
    if crate::target().is_myelin() {
        expect_end(&mut client, super::VIOLATION).await;
    }
}

#[tokio::test]
async fn a_strict_operator_accepts_only_users_of_signing_keys() {
    let (operator_signer, account, signer) = (Key::operator(), Key::account(), Key::account());
    let strict = json!({"signing_keys": [operator_signer.public()], "strict_signing_key_usage": true});
    let mut operator = Operator::new(json!({"nats": strict}));
    operator.system_jwt = operator_signer.issue_account(&operator.system, json!({}));
    let jwt = operator_signer.issue_account(&account, json!({"nats": {"signing_keys": [signer.public()]}}));
    let server = server(&operator.memory_config(&[&jwt])).await;
    signer.issue_user(json!({"nats": {"issuer_account": account.public()}})).connect(&server).await;
    user_refused(&server, &account.issue_user(json!({}))).await;
    user_refused(&server, &signer.issue_user(json!({}))).await;
}
