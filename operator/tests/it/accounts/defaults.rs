//! The safe defaults, and the objects of an earlier operator that keep theirs.

use ::crd::{NatsAccount, NatsCluster, NatsUser};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Patch, PatchParams};
use operator::kubernetes::writer::Object;
use operator::nats::login::Login;
use operator::objects::secrets::text;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;

use super::client::{Client, login_of};
use super::resources::{account, connect, user};
use super::{cluster, merge, server_id, server_ip, until_reason};
use crate::lifecycle::event_reasons;
use crate::support::objects::{self, spec, with};
use crate::support::until;
use crate::support::world::{World, message};

fn password(user: &str) -> Login {
    Login::Password { user: user.to_owned(), password: "x".to_owned() }
}

fn no_subjects() -> Value {
    json!({ "publish": { "allow": [] } })
}

/// A hub without route TLS, whose inline user `app` has these permissions.
fn hub(permissions: &Value) -> Value {
    let app = with(objects::user("app"), json!({ "permissions": permissions }));
    cluster(json!({
        "auth": { "accounts": [{ "name": "APP", "users": [app] }] },
        "routes": { "tls": { "disabled": true } },
        "leafnodes": { "listener": { "noTls": true } },
    }))
}

async fn may_publish(client: &mut Client) -> bool {
    let result = client.send("PUB a 0\r\n\r\n").await;
    result.inspect_err(|error| assert!(error.contains("Permissions Violation"), "{error}")).is_ok()
}

async fn routes_need_a_password(world: &World) -> bool {
    let mut line = String::new();
    let socket = TcpStream::connect((server_ip(world).await, 6222)).await.unwrap();
    BufReader::new(socket).read_line(&mut line).await.unwrap();
    assert!(line.starts_with("INFO "), "{line}");
    line.contains(r#""auth_required":true"#)
}

async fn configuration(world: &World) -> String {
    text(&world.api::<Secret>().get("demo-config").await.unwrap(), "nats.conf").unwrap()
}

/// Gives an object a spec and the status of an operator that knew no `SafeDefaults`.
async fn make_legacy<K: Object>(world: &World, name: &str, spec: Value) {
    let api = world.api::<K>();
    let mut conditions = json!(api.get(name).await.unwrap())["status"]["conditions"].take();
    conditions.as_array_mut().unwrap().retain(|condition| condition["type"] != "SafeDefaults");
    let status = json!({ "status": { "conditions": conditions } });
    api.patch_status(name, &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
    merge::<K>(world, name, json!({ "spec": spec })).await;
}

async fn until_warned(world: &World, name: &str) {
    until("a warning", async || {
        event_reasons(world, name).await.into_iter().find(|it| it == "LegacyDefaults")
    })
    .await;
}

#[tokio::test]
async fn new_objects_get_the_safe_defaults() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", hub(&no_subjects())).await.unwrap();
    world.until_ready("demo").await;
    assert!(routes_need_a_password(&world).await);
    assert!(!may_publish(&mut Client::connect(&world, &password("app")).await.unwrap()).await);

    let limits = json!({ "defaultPermissions": no_subjects(), "limits": { "maxLeafnodes": 1 } });
    account(&world, "shop", &world, limits).await;
    user(&world, "web", "shop", json!({})).await;
    user(&world, "edge", "shop", json!({ "connectionTypes": ["Leafnode"], "permissions": {} })).await;
    assert!(!may_publish(&mut connect(&world, &world, "web").await).await);
    let refusal = Client::leafnode(&world, &login_of(&world, "web-nats").await).await.unwrap_err();
    assert_eq!(refusal, "-ERR 'Authorization Violation'");
    until_reason::<NatsUser>(&world, "edge", "Ready").await;
    let edge = login_of(&world, "edge-nats").await;
    let _first = Client::leafnode(&world, &edge).await.unwrap();
    Client::leafnode(&world, &edge).await.unwrap_err();

    let app = with(objects::user("app"), json!({ "connectionTypes": ["Standard"] }));
    let _before = Client::leafnode(&world, &password("app")).await.unwrap();
    let auth = json!({ "auth": { "accounts": [{ "name": "APP", "users": [app] }] } });
    world.apply("demo", with(hub(&no_subjects()), auth)).await.unwrap();
    world.until_ready("demo").await;
    Client::leafnode(&world, &password("app")).await.unwrap_err();

    let routes = json!({ "routes": { "extraRoutes": ["nats://127.0.0.1:1"] } });
    merge::<NatsCluster>(&world, "demo", json!({ "spec": routes })).await;
    let stalled = world.until_condition("demo", "Stalled", "True", "InvalidSpec").await;
    assert!(message(&stalled, "Stalled").contains("routes.authSecretRef"));
}

/// The objects start with the earlier defaults spelled out, which renders what the earlier operator did.
#[tokio::test]
async fn the_objects_of_an_earlier_operator_keep_their_configuration_and_get_a_warning() {
    let mut world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    let mut hub = hub(&json!({ "publish": {} }));
    hub["routes"]["generatePassword"] = json!(false);
    world.apply("demo", hub).await.unwrap();
    account(&world, "shop", &world, json!({ "defaultPermissions": { "publish": {} } })).await;
    user(&world, "web", "shop", json!({ "permissions": { "publish": {} } })).await;
    until_reason::<NatsUser>(&world, "web", "Ready").await;
    until_reason::<NatsAccount>(&world, "shop", "Ready").await;
    let (process, before) = (server_id(&world).await, configuration(&world).await);
    let types = before.find("allowed_connection_types").unwrap();
    let types = before[..types].rfind('\n').unwrap()..=types + before[types..].find(']').unwrap();

    world.stop_operator().await;
    let app = with(objects::user("app"), json!({ "permissions": no_subjects() }));
    let auth = json!({ "accounts": [{ "name": "APP", "users": [app] }] });
    make_legacy::<NatsCluster>(
        &world,
        "demo",
        json!({ "auth": auth, "routes": { "generatePassword": null } }),
    )
    .await;
    make_legacy::<NatsAccount>(&world, "shop", json!({ "defaultPermissions": no_subjects() })).await;
    make_legacy::<NatsUser>(&world, "web", json!({ "permissions": no_subjects() })).await;
    world.start_operator().await;
    for name in ["demo", "shop", "web"] {
        until_warned(&world, name).await;
    }
    let warning = message(&world.until_ready("demo").await, "SafeDefaults");
    assert!(warning.contains("routes.generatePassword") && warning.contains("of `app`"), "{warning}");
    let without_hash =
        |text: &str| text.lines().filter(|it| !it.contains("k8s-config-hash")).collect::<String>();
    let expected = before.replace(&before[types], "");
    assert_eq!(without_hash(&configuration(&world).await), without_hash(&expected));
    assert!(may_publish(&mut Client::connect(&world, &password("app")).await.unwrap()).await);
    assert!(may_publish(&mut connect(&world, &world, "web").await).await);
    Client::leafnode(&world, &login_of(&world, "web-nats").await).await.unwrap();
    assert!(!routes_need_a_password(&world).await);

    // A new user of the old account is safe, and the old one becomes so for good.
    user(&world, "new", "shop", json!({ "permissions": no_subjects() })).await;
    assert!(!may_publish(&mut connect(&world, &world, "new").await).await);
    for change in [
        json!({ "permissions": null, "connectionTypes": ["Standard"] }),
        json!({ "permissions": no_subjects() }),
    ] {
        merge::<NatsUser>(&world, "web", json!({ "spec": change })).await;
        until_reason::<NatsUser>(&world, "web", "Ready").await;
    }
    assert!(!may_publish(&mut connect(&world, &world, "web").await).await);
    assert_eq!(server_id(&world).await, process);
}

#[tokio::test]
async fn a_running_cluster_adopts_a_route_password_without_a_restart() {
    let mut world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    let routes = json!({ "tls": { "disabled": true }, "generatePassword": false });
    world.apply("demo", with(spec(3), json!({ "jetstream": {}, "routes": routes }))).await.unwrap();
    let (process, before) = (server_id(&world).await, configuration(&world).await);
    world.stop_operator().await;
    make_legacy::<NatsCluster>(&world, "demo", json!({ "routes": { "generatePassword": null } })).await;
    world.start_operator().await;
    world.until_condition("demo", "SafeDefaults", "False", "LegacyDefaults").await;
    assert_eq!(configuration(&world).await, before);

    merge::<NatsCluster>(&world, "demo", json!({ "spec": { "routes": { "generatePassword": true } } })).await;
    world.until_condition("demo", "SafeDefaults", "True", "CurrentDefaults").await;
    assert_eq!(server_id(&world).await, process);
    assert!(routes_need_a_password(&world).await);
}
