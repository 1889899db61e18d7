//! An older account JWT never replaces a newer one.

use serde_json::json;
use testkit::Server;
use testkit::jwt::{Key, now, payload};

use super::{FULL, Issuer, is_admitted, stored};
use crate::target;

const OLDER: &str = "jwt is older than the stored jwt";

/// A JWT of the account, and a later one that revokes all its users.
fn tokens(issuer: &Issuer, key: &Key) -> [String; 2] {
    [json!({}), json!({"revocations": {"*": now() + 600}})].map(|nats| issuer.account(key, nats))
}

async fn assert_refused(issuer: &Issuer, server: &Server, key: &Key, token: &str) {
    let response =
        issuer.ask(server, &format!("$SYS.REQ.ACCOUNT.{}.CLAIMS.UPDATE", key.public()), token).await;
    assert!(response.contains(OLDER), "{response}");
    assert!(!is_admitted(server, key).await);
}

#[tokio::test]
async fn a_push_lifts_a_revocation_only_if_it_is_not_older() {
    if !target().is_myelin() {
        return;
    }
    for resolver in [FULL, r#"{type: cache, dir: "%DIR%/jwt"}"#, "MEMORY"] {
        let (issuer, key) = (Issuer::new(), Key::account());
        let [older, revoking] = tokens(&issuer, &key);
        let server = issuer.server(resolver, &[&revoking]).await;
        // The account is loaded only for the second push.
        assert_refused(&issuer, &server, &key, &older).await;
        assert_refused(&issuer, &server, &key, &older).await;
        assert_eq!(stored(&server, &key), (resolver != "MEMORY").then(|| revoking.clone()));
        issuer.push(&server, &issuer.account_with(&key, json!({"iat": payload(&revoking)["iat"]}))).await;
        assert!(is_admitted(&server, &key).await, "{resolver}");
    }
}

#[tokio::test]
async fn a_deleted_account_does_not_return_with_an_older_jwt() {
    if !target().is_myelin() {
        return;
    }
    let (issuer, key) = (Issuer::new(), Key::account());
    let [older, revoking] = tokens(&issuer, &key);
    let server = issuer.server(FULL, &[]).await;
    issuer.push(&server, &revoking).await;
    issuer.delete(&server, &key).await;
    assert_refused(&issuer, &server, &key, &older).await;
}

#[tokio::test]
async fn a_reload_of_an_older_preload_or_file_keeps_a_revocation() {
    if !target().is_myelin() {
        return;
    }
    for resolver in [FULL, "MEMORY"] {
        let (issuer, key) = (Issuer::new(), Key::account());
        let [older, revoking] = tokens(&issuer, &key);
        let mut server = issuer.server(resolver, &[&revoking]).await;
        assert!(!is_admitted(&server, &key).await);
        if resolver == FULL {
            server.write_file(&format!("jwt/{}.jwt", key.public()), &older);
        }
        server.reload(&issuer.config(resolver, &[&older])).await.unwrap();
        server.await_log(OLDER).await;
        assert!(!is_admitted(&server, &key).await, "{resolver}");
    }
}
