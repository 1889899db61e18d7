//! The full resolver on one server.

use serde_json::{Value, json};
use testkit::Server;
use testkit::jwt::{Key, Operator};

use super::{EXPIRED, FULL, Issuer, UPDATE, connect, detail, is_admitted, stored};
use crate::target;

const DELETE: &str = "$SYS.REQ.CLAIMS.DELETE";

async fn error(issuer: &Issuer, server: &Server, subject: &str, body: &str) -> String {
    let response = issuer.ask_json(server, subject, body).await;
    assert_eq!(response["error"]["code"], 500, "{response}");
    response["error"]["description"].as_str().unwrap().to_owned()
}

fn files(server: &Server) -> usize {
    std::fs::read_dir(server.dir().join("jwt"))
        .unwrap()
        .filter(|entry| entry.as_ref().unwrap().path().is_file())
        .count()
}

#[tokio::test]
async fn a_pushed_account_is_stored_listed_and_survives_a_restart() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let old = issuer.account(&key, json!({}));
    let mut server = issuer.server(FULL, &[]).await;
    let lookup = format!("$SYS.REQ.ACCOUNT.{}.CLAIMS.LOOKUP", key.public());
    assert_eq!(issuer.ask(&server, &lookup, "").await, "");
    let token = issuer.account_with(&key, json!({"name": "new"}));
    let response = issuer.ask_json(&server, UPDATE, &token).await;
    assert_eq!(response["data"], json!({"account": key.public(), "code": 200, "message": "jwt updated"}));
    assert!(response["server"]["id"].is_string());
    assert_eq!(stored(&server, &key), Some(token.clone()));

    server.kill().await;
    server.write_config(&issuer.config(FULL, &[&old]));
    server.restart().await;
    assert_eq!(issuer.ask(&server, &lookup, "").await, token, "an older preload must not replace it");
    let mut keys = [key.public(), issuer.operator.system.public()];
    keys.sort();
    assert_eq!(issuer.ask_json(&server, "$SYS.REQ.CLAIMS.LIST", "").await["data"], json!(keys));
    assert!(is_admitted(&server, &key).await);
}

#[tokio::test]
async fn bad_pushes_are_refused_and_change_no_file() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let good = issuer.account(&key, json!({}));
    let server = issuer.server(FULL, &[&good]).await;
    assert!(
        error(&issuer, &server, UPDATE, "not a token").await.starts_with("jwt update resulted in error - ")
    );
    let other = format!("$SYS.REQ.ACCOUNT.{}.CLAIMS.UPDATE", Key::account().public());
    let mismatch = error(&issuer, &server, &other, &good).await;
    assert_eq!(mismatch, "jwt update resulted in error - subject does not match jwt content");
    let overlapping =
        json!({"exports": [{"subject": ">", "type": "stream"}, {"subject": "a", "type": "stream"}]});
    for nats in [overlapping, json!({"mappings": {"a.*": [{"subject": "b.$2"}]}})] {
        let description = error(&issuer, &server, UPDATE, &issuer.account(&key, nats)).await;
        assert!(description.starts_with("jwt validation failed - "), "{description}");
    }
    // CVE-2022-28357.
    error(&issuer, &server, UPDATE, &issuer.account_with(&key, json!({"sub": "../escaped"}))).await;
    assert!(!server.dir().join("escaped.jwt").exists());
    if target().is_myelin() {
        // nats-server stores it in place of the trusted one.
        let foreign = error(&issuer, &server, UPDATE, &Operator::default().account(&key, json!({}))).await;
        assert!(foreign.ends_with("is not a trusted operator key"), "{foreign}");
    }
    assert_eq!((files(&server), stored(&server, &key)), (2, Some(good)));
}

#[tokio::test]
async fn a_strict_operator_needs_a_signing_key() {
    let (signer, key) = (Key::operator(), Key::account());
    let mut operator =
        Operator::new(json!({"nats": {"strict_signing_key_usage": true, "signing_keys": [signer.public()]}}));
    let system_signer = Key::account();
    let nats = json!({"nats": {"signing_keys": [system_signer.public()]}});
    operator.system_jwt = signer.issue_account(&operator.system, nats);
    let server = crate::server(&operator.config(FULL, &[])).await;
    let user = system_signer.issue_user(json!({"nats": {"issuer_account": operator.system.public()}}));
    let mut system = testkit::jetstream::JetStream::over(user.connect(&server).await).await;
    let refused = system.request(UPDATE, "", &operator.account(&key, json!({}))).await.payload;
    assert!(refused.contains("operator requires issuer to be a signing key"), "{refused}");
    let accepted = system.request(UPDATE, "", &signer.issue_account(&key, json!({}))).await.payload;
    assert!(accepted.contains("jwt updated"), "{accepted}");
}

#[tokio::test]
async fn a_deleted_account_is_disconnected_and_can_return() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let server = issuer.server(FULL, &[]).await;
    issuer.push(&server, &issuer.account(&key, json!({}))).await;
    let mut client = connect(&server, &key).await;
    let response = issuer.ask_json(&server, DELETE, &issuer.deletion(&key)).await;
    assert_eq!(response["data"], json!({"code": 200, "message": "deleted 1 accounts"}));
    client.expect_fatal(EXPIRED).await;
    assert!(!is_admitted(&server, &key).await);
    assert_eq!(stored(&server, &key), None);
    assert!(server.dir().join(format!("jwt/{}.jwt.deleted", key.public())).exists());
    issuer.push(&server, &issuer.account(&key, json!({}))).await;
    assert!(is_admitted(&server, &key).await);
}

#[tokio::test]
async fn a_deletion_needs_the_operators_signature_and_the_option() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let token = issuer.account(&key, json!({}));
    let server = issuer.server(FULL, &[&token]).await;
    let operator = &issuer.operator.key;
    let request = |signer: &Key, accounts: Value| {
        signer.issue(json!({"sub": operator.public(), "nats": {"accounts": accounts}}))
    };
    for (body, reason) in [
        (request(&key, json!([key.public()])), "not self signed"),
        (Issuer::new().deletion(&key), "not trusted"),
        (request(operator, json!([key.public(), "../x"])), "malformed request"),
        (issuer.deletion(&issuer.operator.system), "not allowed to delete system account"),
    ] {
        let description = error(&issuer, &server, DELETE, &body).await;
        assert!(description.ends_with(&format!(" failed - {reason}")), "{description}");
    }
    assert_eq!(files(&server), 2);
    let server = issuer.server(r#"{type: full, dir: "%DIR%/jwt"}"#, &[&token]).await;
    let description = error(&issuer, &server, DELETE, &issuer.deletion(&key)).await;
    assert!(description.ends_with("delete must be enabled in server config"), "{description}");
}

#[tokio::test]
async fn the_limit_refuses_new_accounts_until_one_is_deleted() {
    let (issuer, first, second) = (Issuer::new(), Key::account(), Key::account());
    let resolver = r#"{type: full, dir: "%DIR%/jwt", limit: 2, allow_delete: true, hard_delete: true}"#;
    let server = issuer.server(resolver, &[&issuer.account(&first, json!({}))]).await;
    let token = issuer.account(&second, json!({}));
    assert!(error(&issuer, &server, UPDATE, &token).await.contains("jwt store is full"));
    issuer.push(&server, &issuer.account(&first, json!({}))).await;
    issuer.delete(&server, &first).await;
    issuer.push(&server, &token).await;
    assert_eq!(files(&server), 2);
}

#[tokio::test]
async fn a_pack_has_one_message_per_account() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let token = issuer.account(&key, json!({}));
    let server = issuer.server(r#"{type: full, dir: "%DIR%/jwt"}"#, &[&token]).await;
    let mut client = issuer.operator.system_client(&server).await;
    client.subscribe("pack", "1").await;
    client.request("$SYS.REQ.CLAIMS.PACK", "pack", "").await;
    let Operator { system, system_jwt, .. } = &issuer.operator;
    let mut expected = vec![format!("{}|{token}", key.public()), format!("{}|{system_jwt}", system.public())];
    expected.sort();
    expected.push(String::new());
    assert_eq!(Vec::from_iter(client.take(3).await.iter().map(|frame| frame.message().payload)), expected);

    let hashes = [&token, system_jwt].map(<sha2::Sha256 as sha2::Digest>::digest);
    let hash = Vec::from_iter(hashes[0].iter().zip(hashes[1]).map(|(one, other)| one ^ other));
    client.send([b"PUB $SYS.REQ.CLAIMS.PACK pack 32\r\n", &hash[..], b"\r\n"].concat()).await;
    assert_eq!(client.message().await.payload, "", "an equal hash needs no accounts");
}

#[tokio::test]
async fn a_reload_reads_changed_files_and_a_damaged_one_admits_no_client() {
    let (issuer, key, damaged) = (Issuer::new(), Key::account(), Key::account());
    let server = issuer.server(FULL, &[]).await;
    issuer.push(&server, &issuer.account(&key, json!({}))).await;
    let mut client = connect(&server, &key).await;
    let file = |key: &Key| format!("jwt/{}.jwt", key.public());
    server.write_file(&file(&key), &issuer.account_with(&key, json!({"name": "edited"})));
    let token = issuer.account(&damaged, json!({}));
    server.write_file(&file(&damaged), &token[..token.len() / 2]);
    server.reload_as_is().await.unwrap();
    if target().is_myelin() {
        // nats-server leaves loaded accounts as they are.
        assert_eq!(detail(&server, &key).await["name_tag"], "edited");
    }
    client.flush().await;
    assert!(!is_admitted(&server, &damaged).await);
    issuer.push(&server, &token).await;
    assert!(is_admitted(&server, &damaged).await);
}
