//! Users that sign the nonce with a configured nkey.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use testkit::Client;
use testkit::jwt::Key;

use super::{admitted, may_publish, refused, user_info};
use crate::server;

pub(super) fn signed(key: &Key) -> impl FnOnce(&Client) -> Value {
    |client| json!({"nkey": key.public(), "sig": key.sign_nonce(client)})
}

fn config(key: &Key, fields: &str) -> String {
    let users = format!("{{nkey: {}, {fields}}}, {{user: ann, password: a}}", key.public());
    format!("accounts {{ A {{ users: [{users}] }} }}")
}

#[tokio::test]
async fn a_signed_nonce_gives_the_account_and_permissions_of_the_key() {
    let key = Key::user();
    let server = server(&config(&key, "permissions: {publish: {deny: secret}}")).await;
    let mut client = admitted(&server, signed(&key)).await;
    assert_eq!(client.infos[0]["auth_required"], true);
    let info = user_info(&mut client).await;
    assert_eq!((&info["user"], &info["account"]), (&json!(key.public()), &json!("A")));
    assert!(!may_publish(&mut client, "secret").await);
    admitted(&server, |_| json!({"user": "ann", "pass": "a"})).await;
    admitted(&server, |client| {
        let padded = STANDARD.encode(URL_SAFE_NO_PAD.decode(key.sign_nonce(client)).unwrap());
        json!({"nkey": key.public(), "sig": padded})
    })
    .await;
}

#[tokio::test]
async fn only_a_signature_of_this_nonce_by_this_key_is_accepted() {
    let (key, other) = (Key::user(), Key::user());
    let server = server(&config(&key, "")).await;
    let earlier = admitted(&server, signed(&key)).await;
    assert_eq!(earlier.infos[0]["nonce"].as_str().unwrap().len(), 15);
    for signature in [key.sign_nonce(&earlier), key.sign(""), String::new(), "AAAA".into(), "!".into()] {
        refused(&server, |_| json!({"nkey": key.public(), "sig": signature})).await;
    }
    refused(&server, signed(&other)).await;
    refused(&server, |client| json!({"nkey": key.public(), "sig": other.sign_nonce(client)})).await;
    refused(&server, |_| json!({"user": key.public()})).await;
    refused(&server, |_| json!({"nkey": "ann", "pass": "a"})).await;
    // A refused key does not fall back to a correct password.
    refused(&server, |_| json!({"nkey": other.public(), "user": "ann", "pass": "a"})).await;
}

#[tokio::test]
async fn a_server_without_keys_sends_no_nonce() {
    let server = server("authorization { user: ann, password: a }").await;
    let client = admitted(&server, |_| json!({"user": "ann", "pass": "a"})).await;
    assert_eq!(client.infos[0].get("nonce"), None);
}

#[tokio::test]
async fn an_nkey_may_be_the_no_auth_user() {
    let key = Key::user();
    let server = server(&format!("{}\nno_auth_user: {}", config(&key, ""), key.public())).await;
    let mut client = admitted(&server, |_| json!({})).await;
    assert_eq!(user_info(&mut client).await["user"], key.public());
    refused(&server, |_| json!({"user": "ann", "pass": "wrong"})).await;
    refused(&server, signed(&Key::user())).await;
}

#[tokio::test]
async fn an_nkey_is_held_to_its_connection_types() {
    let key = Key::user();
    let server = server(&config(&key, "allowed_connection_types: [WEBSOCKET]")).await;
    refused(&server, signed(&key)).await;
}

#[tokio::test]
async fn a_reload_changes_permissions_and_closes_removed_keys() {
    let key = Key::user();
    let mut server = server(&config(&key, "")).await;
    let mut client = admitted(&server, signed(&key)).await;
    server.reload(&config(&key, "permissions: {publish: {deny: secret}}")).await.unwrap();
    assert!(!may_publish(&mut client, "secret").await);
    server.reload(&config(&Key::user(), "")).await.unwrap();
    client.expect_closed().await;
    refused(&server, signed(&key)).await;
}
