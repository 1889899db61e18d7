//! The safe defaults.

use ::crd::{NatsCluster, NatsUser};
use operator::nats::login::Login;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;

use super::client::{Client, login_of};
use super::resources::{account, connect, user};
use super::{cluster, merge, server_id, server_ip, until_reason};
use crate::support::objects::{self, spec, with};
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

#[tokio::test]
async fn a_running_cluster_adopts_a_route_password_without_a_restart() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    let routes = json!({ "tls": { "disabled": true }, "generatePassword": false });
    world.apply("demo", with(spec(3), json!({ "jetstream": {}, "routes": routes }))).await.unwrap();
    let process = server_id(&world).await;
    assert!(!routes_need_a_password(&world).await);
    merge::<NatsCluster>(&world, "demo", json!({ "spec": { "routes": { "generatePassword": null } } })).await;
    assert_eq!(server_id(&world).await, process);
    assert!(routes_need_a_password(&world).await);
}
