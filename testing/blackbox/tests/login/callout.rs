//! Auth callout that the configuration file sets up.

use nkeys::XKey;
use serde_json::{Value, json};
use testkit::certs::{self, Authority, Names};
use testkit::jwt::{Key, merged, now};
use testkit::{Builder, Client, Cluster, Member, Server, before_expiry};

use super::service::{Request, SUBJECT, Service};
use super::{
    VIOLATION, admitted, attempt, expect_end, may_publish, next_json, refused, send_connect, user_info,
};
use crate::{monitored, target};

fn config(issuer: &Key, timeout: &str, callout: &str) -> String {
    format!(
        "accounts {{
            AUTH {{ users: [{{user: auth, password: secret}}] }}
            APP {{ users: [{{user: app, password: secret}}], default_permissions: {{publish: {{deny: closed}}}} }}
            SYS {{ users: [{{user: sys, password: secret}}] }}
        }}
        system_account: SYS
        authorization {{
            timeout: {timeout}
            auth_callout {{ issuer: {}, account: AUTH, auth_users: [auth], {callout} }}
        }}\n",
        issuer.public()
    )
}

fn ann() -> Value {
    json!({"user": "ann", "pass": "pw"})
}

async fn service(server: &Server, issuer: &Key, xkey: Option<XKey>) -> Service {
    Service::new(Client::user(server, "auth", "secret").await, issuer, xkey).await
}

async fn start(timeout: &str, callout: &str) -> (Server, Service, Key) {
    let issuer = Key::account();
    let server = monitored(&config(&issuer, timeout, callout)).await;
    let service = service(&server, &issuer, None).await;
    (server, service, issuer)
}

#[tokio::test]
async fn the_service_sees_the_credentials_and_assigns_account_and_permissions() {
    let (server, mut service, issuer) = start("10", "").await;
    let options =
        json!({"user": "ann", "pass": "pw", "auth_token": "t", "name": "n", "lang": "rust", "version": "1"});
    let mut client = attempt(&server, |_| options.clone()).await;
    let request = service.next().await;
    let (claims, info) = (&request.claims, &client.infos[0]);
    assert_eq!(
        (&claims["aud"], &claims["sub"]),
        (&json!("nats-authorization-request"), &json!(issuer.public()))
    );
    assert!(request.reply.starts_with("$SYS._INBOX.") && claims["exp"].as_u64().unwrap() <= now() + 11);
    assert_eq!(claims["nats"]["server_id"]["id"], info["server_id"]);
    assert_eq!(claims["nats"]["connect_opts"], merged(options, json!({"protocol": 1})));
    let described = json!({"host": "127.0.0.1", "id": info["client_id"], "user": "ann", "name": "n", "kind": "Client", "type": "nats"});
    assert_eq!(claims["nats"]["client_info"], described);

    service
        .allow(&request, &issuer, json!({"aud": "APP", "name": "Ann", "nats": {"pub": {"deny": ["a"]}}}))
        .await;
    client.expect("PONG\r\n").await;
    let info = user_info(&mut client).await;
    assert_eq!((&info["user"], &info["account"]), (&json!("Ann"), &json!("APP")));
    assert!(!may_publish(&mut client, "a").await && may_publish(&mut client, "closed").await);

    // Without limits or permissions in the response there are none, whatever the account's defaults.
    let bare = json!({"aud": "APP", "nats": {"subs": null, "data": null, "payload": null}});
    let mut plain = service.admit(&server, &ann(), &issuer, bare).await;
    assert_eq!(user_info(&mut plain).await["user"], "ann");
    assert!(may_publish(&mut plain, "closed").await);
}

#[tokio::test]
async fn an_invalid_response_never_admits_a_client() {
    let (server, mut service, issuer) = start("10", "").await;
    let (stranger, app) = (Key::account(), json!({"aud": "APP"}));
    let valid = |request: &Request| json!({"nats": {"jwt": request.user(&issuer, app.clone())}});
    for patch in [
        json!({"sub": Key::user().public()}),
        json!({"aud": nkeys::KeyPair::new_server().public_key()}),
        json!({"exp": now() - 10}),
        json!({"nats": {"error": "no"}}),
        json!({"nats": {"jwt": null}}),
        json!({"nats": {"jwt": "a.b.c"}}),
        json!({"nats": {"type": "user"}}),
    ] {
        service
            .fail(&server, &ann(), |request| request.response(&issuer, merged(valid(request), patch)))
            .await;
    }
    service.fail(&server, &ann(), |request| request.response(&stranger, valid(request))).await;
    service.fail(&server, &ann(), |request| request.user(&issuer, app.clone())).await;
    service.fail(&server, &ann(), |_| String::new()).await;
    service.fail(&server, &ann(), |_| "x".repeat(500_000)).await;
    service.fail_user(&server, &ann(), &stranger, app.clone()).await;
    let mut patches = vec![
        json!({"aud": "ABSENT"}),
        json!({"aud": null}),
        json!({"sub": Key::user().public()}),
        json!({"exp": now() - 10}),
        json!({"nats": {"issuer_account": issuer.public()}}),
        json!({"nats": {"proxy_required": true}}),
    ];
    // nats-server ignores these claims in a response.
    if target().is_myelin() {
        patches.push(json!({"nats": {"src": ["192.0.2.0/24"]}}));
        patches.push(json!({"nats": {"allowed_connection_types": ["WEBSOCKET"]}}));
    }
    for patch in patches {
        service.fail_user(&server, &ann(), &issuer, merged(app.clone(), patch)).await;
    }

    let mut first = attempt(&server, |_| ann()).await;
    let request = service.next().await;
    let response = request.response(&issuer, valid(&request));
    service.send(&request, &response).await;
    first.expect("PONG\r\n").await;
    service.fail(&server, &ann(), |_| response).await;
}

#[tokio::test]
async fn a_refusal_is_reported_in_the_account_of_the_service() {
    let (server, mut service, issuer) = start("10", "").await;
    let mut observer = Client::user(&server, "auth", "secret").await;
    observer.subscribe("$SYS.ACCOUNT.CLIENT.AUTH.ERR", "1").await;
    service
        .fail(&server, &ann(), |request| request.response(&issuer, json!({"nats": {"error": "locked"}})))
        .await;
    let event = next_json(&mut observer).await;
    assert_eq!(event["reason"], "Auth callout service returned an error: locked");
    assert_eq!((&event["client"]["user"], &event["client"]["acc"]), (&json!("ann"), &json!("AUTH")));
    server.await_log("Auth callout service returned an error: locked").await;
    assert!(!may_publish(&mut observer, SUBJECT).await);
}

#[tokio::test]
async fn an_absent_or_late_service_admits_no_client() {
    let issuer = Key::account();
    let server = monitored(&config(&issuer, "2", "")).await;
    refused(&server, |_| ann()).await;
    let mut service = service(&server, &issuer, None).await;
    let subscriptions = server.get_json("/subsz?acc=AUTH").await["num_subscriptions"].take();
    let mut client = attempt(&server, |_| ann()).await;
    let request = service.next().await;
    client.expect_fatal(VIOLATION).await;
    service.allow(&request, &issuer, json!({"aud": "APP"})).await;
    service.client.expect_silence().await;
    server
        .await_json("/subsz?acc=AUTH", "no inbox remains", |subsz| {
            subsz["num_subscriptions"] == subscriptions
        })
        .await;
    server.await_json("/connz", "only the service remains", |connz| connz["num_connections"] == 1).await;
}

#[tokio::test]
async fn a_slow_service_gets_all_requests_and_does_not_block_other_users() {
    const CLIENTS: usize = 270;
    let (server, mut service, issuer) = start("120", "").await;
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(attempt(&server, |_| ann()).await);
    }
    let mut requests = Vec::new();
    for _ in 0..CLIENTS {
        requests.push(service.next().await);
    }
    Client::user(&server, "auth", "secret").await;
    service.client.expect_silence().await;
    for request in &requests {
        service.allow(request, &issuer, json!({"aud": "APP"})).await;
    }
    for client in &mut clients {
        client.expect("PONG\r\n").await;
    }
}

#[tokio::test]
async fn allowed_accounts_selects_the_configured_users_that_the_service_decides() {
    let (server, mut service, issuer) = start("10", "allowed_accounts: [APP]").await;
    admitted(&server, |_| json!({"user": "sys", "pass": "secret"})).await;
    refused(&server, |_| json!({"user": "auth", "pass": "wrong"})).await;
    // nats-server passes this one to the service.
    if target().is_myelin() {
        refused(&server, |_| json!({"user": "sys", "pass": "wrong"})).await;
    }
    service.client.expect_silence().await;
    service.fail(&server, &json!({"user": "app", "pass": "secret"}), |_| String::new()).await;
    service.admit(&server, &json!({}), &issuer, json!({"aud": "APP"})).await;
}

#[tokio::test]
async fn an_xkey_encrypts_requests_and_authenticates_responses() {
    let (issuer, xkey) = (Key::account(), XKey::new());
    let server = monitored(&config(&issuer, "10", &format!("xkey: {}", xkey.public_key()))).await;
    let mut service = service(&server, &issuer, Some(xkey.clone())).await;
    service.admit(&server, &ann(), &issuer, json!({"aud": "APP"})).await;
    let mut nonces = Vec::new();
    for (sender, expected) in [(&xkey, "PONG"), (&XKey::new(), "-ERR 'Authorization Violation'")] {
        let mut client = attempt(&server, |_| ann()).await;
        let request = service.next().await;
        let server_xkey = request.server_xkey.as_ref().unwrap();
        assert_eq!(request.claims["nats"]["server_id"]["xkey"], server_xkey.public_key());
        assert_eq!(client.infos[0]["xkey"], server_xkey.public_key());
        assert!(XKey::new_from_raw([0; 32]).open(&request.body, server_xkey).is_err());
        nonces.push(request.body[4..28].to_vec());
        let user = request.user(&issuer, json!({"aud": "APP"}));
        let response = request.response(&Key::account(), json!({"nats": {"jwt": user}}));
        service.send(&request, sender.seal(response.as_bytes(), server_xkey).unwrap()).await;
        assert_eq!(client.next().await.line(), expected);
    }
    assert_ne!(nonces[0], nonces[1]);
}

#[tokio::test]
async fn the_service_sees_the_client_certificate() {
    let (issuer, authority) = (Key::account(), Authority::new("ca"));
    let tls = "tls { cert_file: \"%DIR%/server-cert.pem\", key_file: \"%DIR%/server-key.pem\"
               ca_file: \"%DIR%/ca.pem\", verify: true, timeout: 10 }";
    let builder =
        Builder::new(&target()).config(config(&issuer, "10", "") + tls).file("ca.pem", authority.pem());
    let server = builder.identity("server", &authority.server("localhost")).start().await;
    let identity = authority.issue(&Names { common: "ann", ..Names::default() });
    let open = async || certs::client(server.client_addr(), &authority, Some(&identity)).await.unwrap();
    let (mut own, mut client) = (open().await, open().await);
    own.connect(json!({"user": "auth", "pass": "secret"})).await;
    let mut service = Service::new(own, &issuer, None).await;
    send_connect(&mut client, json!({})).await;
    let tls = service.next().await.claims["nats"]["client_tls"].take();
    assert_eq!((&tls["version"], &tls["verified_chains"][0][0]), (&json!("1.3"), &json!(identity.pem())));
}

#[tokio::test]
async fn the_connection_ends_when_the_issued_user_expires() {
    let (server, mut service, issuer) = start("10", "").await;
    let mut client = before_expiry(async |exp| {
        service.admit(&server, &ann(), &issuer, json!({"aud": "APP", "exp": exp})).await
    })
    .await;
    expect_end(&mut client, "User Authentication Expired").await;
}

#[tokio::test]
async fn a_reload_keeps_the_users_of_the_service_while_their_account_exists() {
    let (mut server, mut service, issuer) = start("10", "").await;
    let claims = json!({"aud": "APP", "nats": {"pub": {"deny": ["own"]}}});
    let mut client = service.admit(&server, &ann(), &issuer, claims).await;
    let config = config(&issuer, "10", "");
    // nats-server closes them at every reload.
    if target().is_myelin() {
        server.reload(&config.replace("deny: closed", "deny: other")).await.unwrap();
        assert!(!may_publish(&mut client, "own").await && may_publish(&mut client, "other").await);
        service.client.expect_silence().await;
        assert!(!may_publish(&mut service.client, SUBJECT).await);
        server.reload(&config.replace("APP", "OTHER")).await.unwrap();
    } else {
        server.reload_as_is().await.unwrap();
    }
    client.read_to_end().await;
}

#[tokio::test]
async fn the_service_may_be_connected_to_another_server() {
    let (issuer, xkey) = (Key::account(), XKey::new());
    let top = config(&issuer, "10", &format!("xkey: {}", xkey.public_key()));
    let cluster =
        Cluster::start(vec![Member::new(&target()).top(&top), Member::new(&target()).top(&top)]).await;
    let [near, far] = cluster.servers() else { unreachable!() };
    let mut service = service(far, &issuer, Some(xkey)).await;
    service.await_interest(&mut Client::user(near, "auth", "secret").await).await;
    let mut client = service.admit(near, &ann(), &issuer, json!({"aud": "APP"})).await;
    assert_eq!(user_info(&mut client).await["account"], "APP");
    service.fail(near, &ann(), |_| String::new()).await;
}

#[tokio::test]
async fn a_missing_proxy_is_reported_in_the_account_of_the_service() {
    let issuer = Key::account();
    let text = config(&issuer, "10", "").replace("{user: app,", "{user: app, proxy_required: true,");
    let server = monitored(&text).await;
    let mut service = service(&server, &issuer, None).await;
    let mut events = Client::user(&server, "auth", "secret").await;
    events.subscribe("$SYS.ACCOUNT.CLIENT.AUTH.ERR", "1").await;
    // The requirement comes from the response, or from the configured user.
    for (fields, is_required) in [(ann(), true), (json!({"user": "app", "pass": "secret"}), false)] {
        let claims = json!({"aud": "APP", "nats": {"proxy_required": is_required}});
        service.fail_user(&server, &fields, &issuer, claims).await;
        assert_eq!(next_json(&mut events).await["reason"], "Proxy connection required");
    }
}

#[tokio::test]
async fn the_service_is_not_asked_about_a_user_of_a_full_account() {
    let issuer = Key::account();
    let server =
        monitored(&config(&issuer, "10", "").replace("APP {", "APP { limits {max_connections: 1},")).await;
    let mut service = service(&server, &issuer, None).await;
    let app = json!({"user": "app", "pass": "secret"});
    let _first = service.admit(&server, &app, &issuer, json!({"aud": "APP"})).await;
    expect_end(&mut attempt(&server, |_| app.clone()).await, "maximum account active connections exceeded")
        .await;
    service.client.expect_silence().await;
    service.admit(&server, &json!({"user": "app", "pass": "other"}), &issuer, json!({"aud": "AUTH"})).await;
}

#[tokio::test]
async fn user_info_has_both_directions_of_the_permissions() {
    let server = monitored(&config(&Key::account(), "10", "")).await;
    let info = user_info(&mut Client::user(&server, "auth", "secret").await).await;
    assert_eq!(info["permissions"], json!({"publish": {"deny": [SUBJECT]}, "subscribe": {}}));
}
