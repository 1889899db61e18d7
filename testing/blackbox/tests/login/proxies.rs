//! Trusted proxies, which sign the nonce on behalf of the connection.

use serde_json::{Value, json};
use testkit::jwt::{Key, merged};
use testkit::{Client, Server};

use super::service::Service;
use super::{Tenant, VIOLATION, admitted, attempt, refused};
use crate::{monitored, target};

const USERS: &str =
    "authorization { users: [{user: ann, password: a, proxy_required: true}, {user: bob, password: b}] }";

fn trusting(proxies: &[&Key]) -> String {
    let keys: Vec<String> = proxies.iter().map(|key| format!("{{key: {}}}", key.public())).collect();
    format!("proxies {{ trusted: [{}] }}\n", keys.join(", "))
}

fn through(proxy: &Key, user: &str) -> impl FnOnce(&Client) -> Value {
    move |client| json!({"user": user, "pass": &user[..1], "proxy_sig": proxy.sign_nonce(client)})
}

async fn await_close_reason(server: &Server, reason: &str) {
    let has_reason =
        |connz: &Value| connz["connections"].as_array().unwrap().iter().any(|one| one["reason"] == reason);
    server.await_json("/connz?state=closed", reason, has_reason).await;
}

#[tokio::test]
async fn proxy_required_needs_the_signature_of_a_trusted_proxy() {
    let proxy = Key::user();
    let server = monitored(&format!("{}{USERS}", trusting(&[&Key::user(), &proxy]))).await;
    let _ann = admitted(&server, through(&proxy, "ann")).await;
    assert_eq!(server.get_json("/connz").await["connections"][0]["proxy"]["key"], proxy.public());
    admitted(&server, |_| json!({"user": "bob", "pass": "b"})).await;
    refused(&server, |_| json!({"user": "ann", "pass": "a"})).await;
    await_close_reason(&server, "Proxy Required").await;
    refused(&server, through(&Key::user(), "bob")).await;
    await_close_reason(&server, "Proxy Not Trusted").await;
    refused(&server, |client| merged(through(&proxy, "ann")(client), json!({"pass": "wrong"}))).await;
}

#[tokio::test]
async fn proxy_required_applies_to_a_token() {
    let proxy = Key::user();
    let server =
        monitored(&format!("{}authorization {{ token: t0k, proxy_required: true }}", trusting(&[&proxy])))
            .await;
    refused(&server, |_| json!({"auth_token": "t0k"})).await;
    admitted(&server, |client| json!({"auth_token": "t0k", "proxy_sig": proxy.sign_nonce(client)})).await;
}

#[tokio::test]
async fn removing_a_proxy_closes_only_its_connections() {
    let (removed, kept) = (Key::user(), Key::user());
    let mut server = monitored(&format!("{}{USERS}", trusting(&[&removed, &kept]))).await;
    let mut closed = admitted(&server, through(&removed, "bob")).await;
    let mut open = admitted(&server, through(&kept, "ann")).await;
    server.reload(&format!("{}{USERS}", trusting(&[&kept]))).await.unwrap();
    closed.expect_fatal(VIOLATION).await;
    await_close_reason(&server, "Proxy Not Trusted").await;
    open.expect_silence().await;
}

#[tokio::test]
async fn a_user_jwt_may_require_a_proxy() {
    let proxy = Key::user();
    let tenant = Tenant::start_with(Key::account(), json!({}), &trusting(&[&proxy])).await;
    let user = tenant.account.issue_user(json!({"nats": {"proxy_required": true}}));
    refused(&tenant.server, |client| user.fields(client)).await;
    admitted(&tenant.server, |client| {
        merged(user.fields(client), json!({"proxy_sig": proxy.sign_nonce(client)}))
    })
    .await;
}

#[tokio::test]
async fn proxy_required_applies_to_clients_of_a_callout_service() {
    let (proxy, issuer) = (Key::user(), Key::account());
    let authorization = format!(
        "authorization {{
            timeout: 10, proxy_required: true, user: auth, password: a
            auth_callout {{ issuer: {}, auth_users: [auth] }}
        }}",
        issuer.public()
    );
    let server = monitored(&(trusting(&[&proxy]) + &authorization)).await;
    let mut service = Service::new(admitted(&server, through(&proxy, "auth")).await, &issuer, None).await;
    let mut proxied = attempt(&server, through(&proxy, "bob")).await;
    let request = service.next().await;
    service.allow(&request, &issuer, json!({"aud": "$G"})).await;
    proxied.expect("PONG\r\n").await;

    let mut direct = attempt(&server, |_| json!({"auth_token": "t0k"})).await;
    // nats-server asks the service before it refuses.
    if !target().is_myelin() {
        let request = service.next().await;
        service.allow(&request, &issuer, json!({"aud": "$G"})).await;
    }
    direct.expect_fatal(VIOLATION).await;
    await_close_reason(&server, "Proxy Required").await;
}
