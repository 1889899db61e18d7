//! Reloads that change the operator's JWT.

use serde_json::{Value, json};
use testkit::Server;
use testkit::jwt::{Key, merged, payload};

use super::{FULL, Issuer, connect, detail, is_admitted};
use crate::target;

/// Issues the operator's JWT again with these changes, and reloads.
async fn reload(issuer: &mut Issuer, server: &mut Server, nats: Value) -> Result<(), String> {
    issuer.operator.jwt =
        issuer.operator.key.issue(merged(payload(&issuer.operator.jwt), json!({"nats": nats})));
    server.reload(&issuer.config(FULL, &[])).await
}

#[tokio::test]
async fn a_signing_key_is_trusted_from_the_reload_that_adds_it_to_the_one_that_removes_it() {
    if !target().is_myelin() {
        return;
    }
    let (mut issuer, signer, [kept, signed]) =
        (Issuer::new(), Key::operator(), [(); 2].map(|()| Key::account()));
    let mut server = issuer.server(FULL, &[&issuer.account(&kept, json!({}))]).await;
    let mut stays = connect(&server, &kept).await;
    reload(&mut issuer, &mut server, json!({"signing_keys": [signer.public()]})).await.unwrap();
    issuer.push(&server, &signer.issue_account(&signed, json!({}))).await;
    let mut leaves = connect(&server, &signed).await;

    reload(&mut issuer, &mut server, json!({"signing_keys": null})).await.unwrap();
    leaves.read_until_lost().await;
    assert!(!is_admitted(&server, &signed).await);
    stays.flush().await;
    // This JWT is older than the one that is no longer trusted.
    issuer.push(&server, &issuer.account(&signed, json!({}))).await;
    assert!(is_admitted(&server, &signed).await);
}

#[tokio::test]
async fn a_strict_operator_ends_the_logins_that_identity_keys_signed() {
    if !target().is_myelin() {
        return;
    }
    let (mut issuer, signer, key) = (Issuer::new(), Key::operator(), Key::account());
    let mut server = issuer.server(FULL, &[]).await;
    reload(&mut issuer, &mut server, json!({"signing_keys": [signer.public()]})).await.unwrap();
    issuer.push(&server, &signer.issue_account(&key, json!({}))).await;
    let clients = [connect(&server, &key).await, issuer.operator.system_client(&server).await];
    reload(&mut issuer, &mut server, json!({"strict_signing_key_usage": true})).await.unwrap();
    for mut client in clients {
        client.read_until_lost().await;
    }
    assert!(!is_admitted(&server, &issuer.operator.system).await);
    reload(&mut issuer, &mut server, json!({"strict_signing_key_usage": null})).await.unwrap();
    assert!(is_admitted(&server, &issuer.operator.system).await && is_admitted(&server, &key).await);
}

#[tokio::test]
async fn a_strict_operator_ends_the_activations_that_identity_keys_signed() {
    if !target().is_myelin() {
        return;
    }
    let (mut issuer, signer) = (Issuer::new(), Key::operator());
    let [exporter, importer] = [(); 2].map(|()| Key::account());
    let mut server = issuer.server(FULL, &[]).await;
    reload(&mut issuer, &mut server, json!({"signing_keys": [signer.public()]})).await.unwrap();
    let activation = json!({"type": "activation", "subject": "a", "kind": "stream"});
    let token = exporter.issue(json!({"sub": importer.public(), "nats": activation}));
    let export = json!({"subject": "a", "type": "stream", "token_req": true});
    let import = json!({"account": exporter.public(), "subject": "a", "type": "stream", "token": token});
    issuer.push(&server, &signer.issue_account(&exporter, json!({"nats": {"exports": [export]}}))).await;
    issuer.push(&server, &signer.issue_account(&importer, json!({"nats": {"imports": [import]}}))).await;
    connect(&server, &importer).await;
    for is_strict in [false, true, false] {
        reload(&mut issuer, &mut server, json!({"strict_signing_key_usage": is_strict})).await.unwrap();
        let shown = detail(&server, &importer).await;
        assert_eq!(shown["imports"][0]["invalid"].as_bool().unwrap_or(false), is_strict, "{shown}");
    }
}

#[tokio::test]
async fn another_operator_needs_a_restart() {
    let (mut issuer, other) = (Issuer::new(), Key::operator());
    let mut server = issuer.server(FULL, &[]).await;
    let claims = merged(payload(&issuer.operator.jwt), json!({"iss": other.public(), "sub": other.public()}));
    issuer.operator.jwt = other.issue(claims);
    let refusal = server.reload(&issuer.config(FULL, &[])).await.unwrap_err();
    assert!(refusal.contains("not supported for Trusted"), "{refusal}");
}
