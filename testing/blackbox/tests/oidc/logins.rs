//! Which tokens log in, as which user, and for how long.

use serde_json::json;
use testkit::{Client, before_expiry};

use super::issuer::{Issuer, Key, now};
use super::{await_login, builder, config, login, started};

const ACCOUNTS: &str = r#"accounts {
    SHOP { users: [
        { user: admin, oidc: { claims: { groups: admins } } }
        { user: pod, oidc: { claims: { "/kubernetes.io/namespace": shop } }, permissions: { publish: "orders.>" } }
    ] }
    BANK { users: [{ user: web, oidc: { subject: web } }, { user: bob, password: secret }] }
}"#;

#[tokio::test]
async fn claims_select_the_user_with_its_account_and_permissions() {
    let key = Key::new("a");
    let issuer = Issuer::start(&key, None).await;
    let text = format!("oidc: [{{ issuer: \"{}\", audiences: [nats] }}]\n{ACCOUNTS}", issuer.url);
    let server = started(builder(&text)).await;
    let namespace = json!({"namespace": "shop"});
    let tokens = [
        json!({}),
        json!({"sub": "x", "kubernetes.io": namespace}),
        json!({"sub": "x", "kubernetes.io": namespace, "groups": ["dev", "admins"]}),
    ]
    .map(|claims| key.token(&issuer.url, &claims));
    let mut clients = Vec::new();
    for token in &tokens {
        clients.push(login(&server, token).await.unwrap());
    }
    let connz = server.get_json("/connz?auth=1").await;
    for (index, (user, account)) in
        [("web", "BANK"), ("pod", "SHOP"), ("admin", "SHOP")].into_iter().enumerate()
    {
        let connection = &connz["connections"][index];
        assert_eq!((&connection["authorized_user"], &connection["account"]), (&json!(user), &json!(account)));
    }
    clients[1].publish("payments", "").await;
    clients[1].expect_error("Permissions Violation for Publish to \"payments\"").await;
    Client::user(&server, "bob", "secret").await;
    let shown = format!("{connz}{}", server.log());
    assert!(tokens.iter().all(|token| !shown.contains(token.rsplit('.').next().unwrap())));
}

#[tokio::test]
async fn invalid_tokens_and_logins_by_name_are_refused() {
    let key = Key::new("a");
    let issuer = Issuer::start(&key, None).await;
    let server = started(builder(&config(&issuer.url, ""))).await;
    let valid = key.token(&issuer.url, &json!({}));
    let changed = [
        json!({"sub": "other"}),
        json!({"aud": "other"}),
        json!({"iss": "other"}),
        json!({"exp": now() - 60}),
        json!({"exp": null}),
        json!({"nbf": now() + 600}),
    ]
    .map(|claims| key.token(&issuer.url, &claims));
    // The header is {"alg":"none"}.
    let unsigned = format!("eyJhbGciOiJub25lIn0.{}.", valid.split('.').nth(1).unwrap());
    let other_key = Key::new("a").token(&issuer.url, &json!({}));
    for token in changed.iter().chain(&[unsigned, other_key, "a.b.c".into(), String::new()]) {
        assert!(login(&server, token).await.is_none(), "{token}");
    }
    for fields in [json!({"user": "web"}), json!({"user": "web", "pass": ""})] {
        let mut client = Client::open(server.client_addr()).await;
        client.op(&format!("CONNECT {fields}")).await;
        client.expect_fatal("Authorization Violation").await;
    }
    assert!(login(&server, &valid).await.is_some());
    server.await_log("the token's audience \"other\" is not among the configured audiences").await;
}

#[tokio::test]
async fn a_key_of_one_issuer_does_not_sign_for_another() {
    let (first, second) = (Key::new("a"), Key::new("a"));
    let text = r#"oidc: [
        { issuer: one, audiences: [nats], jwks_file: "%DIR%/one.json" }
        { issuer: two, audiences: [nats], jwks_file: "%DIR%/two.json" }
    ]
    authorization { users: [
        { user: web, oidc: { issuer: one, subject: web } }, { user: db, oidc: { issuer: two, subject: db } }
    ] }"#;
    let server = builder(text).file("one.json", first.jwks()).file("two.json", second.jwks()).start().await;
    await_login(&server, &first.token("one", &json!({}))).await;
    await_login(&server, &second.token("two", &json!({"sub": "db"}))).await;
    assert!(login(&server, &second.token("one", &json!({}))).await.is_none());
    assert!(login(&server, &second.token("two", &json!({}))).await.is_none());
}

#[tokio::test]
async fn a_connection_ends_when_its_token_expires() {
    let key = Key::new("a");
    let issuer = Issuer::start(&key, None).await;
    let server = started(builder(&config(&issuer.url, "clock_skew: 0"))).await;
    let mut client = before_expiry(async |exp| {
        login(&server, &key.token(&issuer.url, &json!({"exp": exp}))).await.expect("the token is accepted")
    })
    .await;
    client.expect_fatal("User Authentication Expired").await;
}

#[tokio::test]
async fn a_reload_keeps_logins_while_the_issuer_is_down_and_ends_those_without_a_user() {
    let key = Key::new("a");
    let issuer = Issuer::start(&key, None).await;
    let text = config(&issuer.url, "");
    let mut server = started(builder(&text)).await;
    let mut client = login(&server, &key.token(&issuer.url, &json!({}))).await.unwrap();
    issuer.state().hangs = true;
    server.reload(&text.replace("[nats]", "[nats, other]")).await.unwrap();
    client.flush().await;
    server.reload(&text.replace("subject: web", "subject: db")).await.unwrap();
    client.expect_fatal("Authorization Violation").await;
}

#[tokio::test]
async fn a_stamp_names_the_user_and_the_subject_of_the_token() {
    let key = Key::new("a");
    let issuer = Issuer::start(&key, None).await;
    let server = started(builder(&format!("stamp: stamped\n{}", config(&issuer.url, "")))).await;
    let mut client =
        Client::ready_with(&server, json!({"auth_token": key.token(&issuer.url, &json!({}))})).await;
    let expected = json!({"account": "$G", "user": "web", "name": "web", "login": "oidc"});
    assert_eq!(crate::stamps::own_stamp(&mut client).await, expected);
}
