//! Streams and autoscalers in the auth modes Jwt, Callout and Token, and users with NKeys of their own.

use std::time::Duration;

use ::crd::NatsUser;
use ::crd::jetstream::Stream;
use jwt::{AuthorizationRequestClaims, AuthorizationResponseClaims, KeyPair, UserClaims};
use k8s_openapi::jiff::Timestamp;
use operator::nats::login::Login;
use operator::sources::need::Sample;
use operator::sources::read;
use serde_json::json;

use super::client::Client;
use super::resources::{account, connect, user};
use super::{cluster, jwts, server_id, until_reason};
use crate::jetstream::{apply, until_ready, until_says};
use crate::support::world::{World, context, message};
use crate::support::{objects, until};

/// Creates a stream in an account, and reads it and a queue group as an autoscaler does.
async fn streams_and_autoscalers_work(world: &World, account: &str, client: &mut Client) {
    let reference = json!({ "name": "demo", "account": account });
    let stream = json!({ "name": "jobs", "retention": "workqueue", "clusterRef": reference });
    apply::<Stream>(world, "jobs", stream).await.unwrap();
    until_ready::<Stream>(world, "jobs").await;
    assert_eq!(client.request("jobs", "one").await["seq"], 1);
    client.send("SUB work crew 1\r\n").await.unwrap();

    let context = context(&world.namespace, None).await;
    let sample = async |mut source: serde_json::Value| {
        source["clusterRef"] = reference.clone();
        let source = serde_json::from_value(source).unwrap();
        Box::pin(read::read(&context.sources(), &world.namespace, &source, &mut None, Duration::ZERO))
            .await
            .unwrap()
            .sample
    };
    let group = sample(json!({ "queueGroup": { "subject": "work", "queue": "crew" } })).await;
    assert!(matches!(&group, Sample::Group { members, .. } if members.len() == 1), "{group:?}");
    let backlog = sample(json!({ "workqueue": { "stream": "jobs", "target": 1 } })).await;
    assert!(matches!(backlog, Sample::Stream { messages: 1, .. }), "{backlog:?}");
}

#[tokio::test]
async fn jwt_mode_serves_streams_and_autoscalers() {
    let world = World::with_servers().await;
    let entries = jwts::generate();
    let foreign = [&jwts::generate()[..1], &entries[1..]].concat();
    jwts::write(&world, "jwts", &foreign).await;
    world
        .apply("demo", cluster(json!({ "auth": { "mode": "Jwt", "jwt": { "secretName": "jwts" } } })))
        .await
        .unwrap();
    let stalled = world.until_condition("demo", "Stalled", "True", "SecretInvalid").await;
    assert!(message(&stalled, "Stalled").contains("`APP.jwt`: it is not signed by the operator"));

    jwts::write(&world, "jwts", &entries).await;
    let process = server_id(&world).await;
    Client::assert_refused(&world, &Login::Anonymous).await;
    let mut client = Client::connect(&world, &Login::from_credentials(&entries[4].1).unwrap()).await.unwrap();
    Box::pin(streams_and_autoscalers_work(&world, "APP", &mut client)).await;

    let in_system = json!({ "name": "s", "clusterRef": { "name": "demo", "account": "SYS" } });
    apply::<Stream>(&world, "system", in_system).await.unwrap();
    until_says::<Stream>(&world, "system", ("Stalled", "True", "InvalidSpec")).await;
    assert_eq!(server_id(&world).await, process);
}

#[tokio::test]
async fn callout_mode_asks_the_service_only_about_unknown_clients() {
    let world = World::with_servers().await;
    world.secret("users", &[("service", "secret")]).await;
    let issuer = KeyPair::new_account();
    let auth = json!({
        "mode": "Callout", "callout": { "issuer": issuer.public_key(), "account": "AUTH", "timeout": "3m" },
        "accounts": [{ "name": "AUTH", "users": [objects::user("service")] }],
    });
    world.apply("demo", cluster(json!({ "auth": auth }))).await.unwrap();
    let process = server_id(&world).await;
    account(&world, "shop", &world, json!({ "accountName": "SHOP" })).await;
    user(&world, "web", "shop", json!({ "auth": "NKey" })).await;
    let mut client = connect(&world, &world, "web").await;
    Box::pin(streams_and_autoscalers_work(&world, "SHOP", &mut client)).await;
    assert_eq!(server_id(&world).await, process);

    let login = Login::Password { user: "service".to_owned(), password: "secret".to_owned() };
    let mut service = Client::connect(&world, &login).await.unwrap();
    service.send("SUB $SYS.REQ.USER.AUTH 1\r\n").await.unwrap();
    let admit = async {
        let (reply, request) = service.message().await;
        let request = AuthorizationRequestClaims::decode(&request).unwrap().nats;
        assert_eq!(request.connect_opts.auth_token, "guest");
        let now = Timestamp::now().as_second();
        let mut user = UserClaims::new(request.user_nkey.clone());
        (user.audience, user.nats.access) = ("SHOP".to_owned(), jwt::UserAccess::unlimited());
        let mut response = AuthorizationResponseClaims::new(request.user_nkey);
        (response.audience, response.nats.jwt) = (request.server_id.id, user.encode(&issuer, now).unwrap());
        let response = response.encode(&issuer, now).unwrap();
        service.write(&format!("PUB {reply} {}\r\n{response}\r\n", response.len())).await;
    };
    let guest = Login::Token("guest".to_owned());
    let (guest, ()) = tokio::join!(Client::connect(&world, &guest), admit);
    assert_eq!(guest.unwrap().request("jobs", "two").await["seq"], 2);
}

#[tokio::test]
async fn token_mode_serves_streams_and_autoscalers_and_reloads_its_token() {
    let world = World::with_servers().await;
    world.secret("login", &[("token", "\n")]).await;
    let auth = json!({ "mode": "Token", "tokenSecretRef": { "name": "login", "key": "token" } });
    world.apply("demo", cluster(json!({ "auth": auth }))).await.unwrap();
    world.until_condition("demo", "Stalled", "True", "SecretMissing").await;

    world.secret("login", &[("token", "first\n")]).await;
    let (process, first) = (server_id(&world).await, Login::Token("first".to_owned()));
    Client::assert_refused(&world, &Login::Anonymous).await;
    let mut client = Client::connect(&world, &first).await.unwrap();
    Box::pin(streams_and_autoscalers_work(&world, "", &mut client)).await;

    let long = "$".to_owned() + &"long".repeat(30);
    world.secret("login", &[("token", &long)]).await;
    until("the new token", async || Client::connect(&world, &Login::Token(long.clone())).await.ok()).await;
    Client::assert_refused(&world, &first).await;
    apply::<Stream>(&world, "later", json!({ "name": "later", "clusterRef": { "name": "demo" } }))
        .await
        .unwrap();
    until_ready::<Stream>(&world, "later").await;
    assert_eq!(server_id(&world).await, process);
}

#[tokio::test]
async fn users_log_in_with_existing_nkeys_which_no_other_user_can_claim() {
    let world = World::with_servers().await;
    let (inline, own) = (KeyPair::new_user(), KeyPair::new_user());
    let auth = json!({ "accounts": [{ "name": "APP", "users": [{ "name": "app", "publicKey": inline.public_key() }] }] });
    world.apply("demo", cluster(json!({ "auth": auth }))).await.unwrap();
    account(&world, "shop", &world, json!({})).await;
    user(&world, "web", "shop", json!({ "auth": "NKey", "publicKey": own.public_key() })).await;
    assert_eq!(until_reason::<NatsUser>(&world, "web", "Ready").await["secretName"], json!(null));
    user(&world, "generated", "shop", json!({ "auth": "NKey" })).await;
    connect(&world, &world, "generated").await;
    let Login::Nkey(seed) = super::client::login_of(&world, "generated-nats").await else {
        panic!("no seed")
    };

    for (name, key, reason) in [
        ("a", inline.public_key(), "Conflict"),
        ("b", own.public_key(), "Conflict"),
        ("c", KeyPair::from_seed(&seed).unwrap().public_key(), "Conflict"),
        ("d", "U".repeat(56), "InvalidSpec"),
    ] {
        user(&world, name, "shop", json!({ "auth": "NKey", "publicKey": key })).await;
        until_reason::<NatsUser>(&world, name, reason).await;
    }
    world.until_ready("demo").await;
    for pair in [inline, own] {
        Client::connect(&world, &Login::from_seed(&pair.seed().unwrap()).unwrap()).await.unwrap();
    }
}
