//! Account claims, with the memory resolver.

use serde_json::json;
use testkit::jwt::{Key, Operator, now};
use testkit::{Client, before_expiry, eventually};

use super::{EXPIRED, Issuer, connect, detail, is_admitted, requester};
use crate::target;

#[tokio::test]
async fn only_accounts_of_the_trusted_operator_are_admitted() {
    let (issuer, [good, foreign, expired, unknown]) = (Issuer::new(), [(); 4].map(|()| Key::account()));
    let tokens = [
        issuer.account(&good, json!({})),
        Operator::default().account(&foreign, json!({})),
        issuer.account_with(&expired, json!({"exp": now() - 10})),
    ];
    let server = issuer.server("MEMORY", &tokens.each_ref().map(String::as_str)).await;
    assert!(is_admitted(&server, &good).await);
    for account in [foreign, expired, unknown] {
        assert!(!is_admitted(&server, &account).await);
    }
}

#[tokio::test]
async fn limits_apply_and_an_update_closes_the_newest_connections() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let limits = |conn: i64| issuer.account(&key, json!({"limits": {"conn": conn, "payload": 8}}));
    let server = issuer.server("MEMORY", &[&limits(2)]).await;
    let (mut first, mut second) = (connect(&server, &key).await, connect(&server, &key).await);
    let mut third = key.issue_user(json!({})).attempt(&server).await;
    third.expect_error("maximum account active connections exceeded").await;
    issuer.push(&server, &limits(1)).await;
    second.expect_fatal("maximum account active connections exceeded").await;
    first.publish("a", "12345678").await;
    first.flush().await;
    first.publish("a", "123456789").await;
    first.expect_error("Maximum Payload Violation").await;
}

/// The subject on which a message to `subject` arrives.
async fn mapped(client: &mut Client, subject: &str) -> String {
    client.publish(subject, "").await;
    client.message().await.subject
}

#[tokio::test]
async fn mappings_follow_updates() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let to = |subject: &str| issuer.account(&key, json!({"mappings": {"in.*": [{"subject": subject}]}}));
    let server = issuer.server("MEMORY", &[&to("one.$1")]).await;
    let mut client = connect(&server, &key).await;
    client.subscribe(">", "1").await;
    assert_eq!(mapped(&mut client, "in.a").await, "one.a");
    issuer.push(&server, &to("two.{{wildcard(1)}}")).await;
    eventually("the new mapping", async || (mapped(&mut client, "in.a").await == "two.a").then_some(()))
        .await;
}

#[tokio::test]
async fn an_expired_account_is_disconnected_and_returns_with_a_new_jwt() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let server = issuer.server("MEMORY", &[&issuer.account(&key, json!({}))]).await;
    let mut client = connect(&server, &key).await;
    before_expiry(async |exp| issuer.push(&server, &issuer.account_with(&key, json!({"exp": exp}))).await)
        .await;
    client.expect_fatal(EXPIRED).await;
    assert_eq!(detail(&server, &key).await["expired"], true);
    if target().is_myelin() {
        // nats-server falls back to the older, preloaded JWT.
        assert!(!is_admitted(&server, &key).await);
    }
    issuer.push(&server, &issuer.account(&key, json!({}))).await;
    assert!(is_admitted(&server, &key).await);
}

#[tokio::test]
async fn a_reload_applies_changed_preloads_and_keeps_other_accounts() {
    let (issuer, [kept, changed, removed, added]) = (Issuer::new(), [(); 4].map(|()| Key::account()));
    let plain = |key| issuer.account(key, json!({}));
    let kept_token = plain(&kept);
    let mut server = issuer.server("MEMORY", &[&kept_token, &plain(&changed), &plain(&removed)]).await;
    let mut stays = connect(&server, &kept).await;
    stays.subscribe("a", "1").await;
    let (mut revoked, mut gone) = (connect(&server, &changed).await, connect(&server, &removed).await);
    issuer.push(&server, &issuer.account_with(&kept, json!({"name": "pushed"}))).await;

    let revoking = issuer.account(&changed, json!({"revocations": {"*": now() + 60}}));
    server.reload(&issuer.config("MEMORY", &[&kept_token, &revoking, &plain(&added)])).await.unwrap();
    revoked.expect_fatal("User Authentication Revoked").await;
    gone.read_until_lost().await;
    assert!(is_admitted(&server, &added).await && !is_admitted(&server, &removed).await);
    assert_eq!(mapped(&mut stays, "a").await, "a");
    if target().is_myelin() {
        assert_eq!(detail(&server, &kept).await["name_tag"], "pushed", "the reload must not undo a push");
    }
}

#[tokio::test]
async fn a_push_is_skipped_for_an_account_that_is_not_in_use() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let server = issuer.server("MEMORY", &[]).await;
    let subject = format!("$SYS.ACCOUNT.{}.CLAIMS.UPDATE", key.public());
    let response = issuer.ask_json(&server, &subject, &issuer.account(&key, json!({}))).await;
    assert_eq!(
        response["data"],
        json!({"account": key.public(), "code": 200, "message": "jwt update skipped"})
    );
    assert!(!is_admitted(&server, &key).await);
}

#[tokio::test]
async fn monitoring_and_events_show_the_claims() {
    let (issuer, key, other) = (Issuer::new(), Key::account(), Key::account().public());
    let export = json!({"subject": "s", "type": "service", "token_req": true, "revocations": {&other: 60}});
    let nats = json!({"tags": ["team:a"], "revocations": {"UX": 120}, "exports": [export]});
    let token = issuer.account_with(&key, json!({"name": "shop", "nats": nats}));
    let server = issuer.server("MEMORY", &[&token]).await;
    let mut system = issuer.operator.system_client(&server).await;
    system.subscribe(&format!("$SYS.ACCOUNT.{}.SERVER.CONNS", key.public()), "1").await;
    let mut client = requester(&server, &key).await;
    let event: serde_json::Value = serde_json::from_str(&system.message().await.payload).unwrap();
    assert_eq!((&event["acc"], &event["name"]), (&json!(key.public()), &json!("shop")));

    let shown = detail(&server, &key).await;
    assert_eq!((&shown["jwt"], &shown["name_tag"]), (&json!(token), &json!("shop")));
    assert_eq!(
        (&shown["issuer_key"], &shown["tags"]),
        (&json!(issuer.operator.key.public()), &json!(["team:a"]))
    );
    assert_eq!((&shown["expired"], &shown["complete"]), (&json!(false), &json!(true)));
    assert_eq!(shown["decoded_jwt"]["nats"]["exports"][0], export);
    assert_eq!(shown["revoked_user"], json!({"UX": "1970-01-01T00:02:00Z"}));
    assert_eq!(shown["exports"][0]["token_req"], true);
    assert_eq!(shown["exports"][0]["revoked_activations"], json!({other: "1970-01-01T00:01:00Z"}));
    // A resolved account has the system services too.
    let statz = client.request("$SYS.REQ.ACCOUNT.PING.STATZ", "", "").await.payload;
    assert!(statz.contains(r#""name":"shop""#), "{statz}");
}
