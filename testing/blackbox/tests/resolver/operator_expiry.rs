//! An operator's JWT outside its period of validity. nats-server ignores that before 2.15.4.

use serde_json::json;
use testkit::jwt::{Key, Operator, merged, now, payload};
use testkit::{Builder, Server, Target, before_expiry, eventually};

use super::{FULL, Issuer, UPDATE, connect, is_admitted, requester};
use crate::target;

const CHECK: &str = "/healthz?operators-valid=true";
const HAS_EXPIRED: &str = "has expired";

/// Issues the operator's JWT again with this `exp`, and reloads.
async fn set_expiry(issuer: &mut Issuer, server: &mut Server, exp: u64) -> Result<(), String> {
    issuer.operator.jwt =
        issuer.operator.key.issue(merged(payload(&issuer.operator.jwt), json!({"exp": exp})));
    server.reload(&issuer.config(FULL, &[])).await
}

#[tokio::test]
async fn an_expired_operator_keeps_its_connections_and_admits_nothing_until_it_is_renewed() {
    if !target().is_myelin() {
        return;
    }
    let (mut issuer, key) = (Issuer::new(), Key::account());
    let mut server = issuer.server(FULL, &[]).await;
    issuer.push(&server, &issuer.account(&key, json!({}))).await;
    let mut client = connect(&server, &key).await;
    let mut system = requester(&server, &issuer.operator.system).await;
    before_expiry(async |exp| set_expiry(&mut issuer, &mut server, exp).await.unwrap()).await;
    eventually("the check fails", async || (server.get(CHECK).await.status == 503).then_some(())).await;
    assert!(!is_admitted(&server, &key).await);
    for probe in ["/healthz", "/healthz?js-server-only=true", "/healthz?js-enabled-only=true"] {
        assert_eq!(server.get(probe).await.status, 200, "{probe}");
    }
    for (subject, body) in
        [(UPDATE, issuer.account(&key, json!({}))), ("$SYS.REQ.CLAIMS.DELETE", issuer.deletion(&key))]
    {
        let response = system.request(subject, "", &body).await.payload;
        assert!(response.contains(HAS_EXPIRED), "{response}");
    }
    server.reload_as_is().await.unwrap();
    client.flush().await;

    let refusal = set_expiry(&mut issuer, &mut server, now() - 600).await.unwrap_err();
    assert!(refusal.contains(HAS_EXPIRED), "{refusal}");
    set_expiry(&mut issuer, &mut server, now() + 600).await.unwrap();
    assert!(is_admitted(&server, &key).await);
    assert_eq!(server.get(CHECK).await.status, 200);
}

#[tokio::test]
async fn a_server_without_a_valid_operator_does_not_start() {
    for (claims, text) in
        [(json!({"exp": now() - 600}), HAS_EXPIRED), (json!({"nbf": now() + 600}), "is not valid yet")]
    {
        let config = Operator::new(claims).memory_config(&[]);
        let builder = || Builder::new(&Target::myelin()).config(&config);
        for finished in [builder().run().await, builder().args(["-t"]).run().await] {
            assert!(finished.code == Some(1) && finished.stderr.contains(text), "{finished:?}");
        }
    }
}

#[tokio::test]
async fn an_expired_operator_does_not_keep_out_the_users_of_another() {
    let (expired, valid) = (Operator::new(json!({"exp": now() - 600})), Operator::default());
    let [refused, admitted] = [(); 2].map(|()| Key::account());
    let config = valid
        .memory_config(&[&expired.account(&refused, json!({})), &valid.account(&admitted, json!({}))])
        .replace(&format!("{:?}", valid.jwt), &format!("{:?}", [&expired.jwt, &valid.jwt]));
    let server = Builder::new(&Target::myelin()).config(config).monitoring().start().await;
    server.await_log(HAS_EXPIRED).await;
    assert!(is_admitted(&server, &admitted).await && !is_admitted(&server, &refused).await);
    assert_eq!(server.get(CHECK).await.status, 200);
}
