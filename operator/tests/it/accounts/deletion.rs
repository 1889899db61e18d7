//! What the deletion of a NatsCluster or a NatsAccount keeps.

use ::crd::jetstream::{Account, Consumer, Stream};
use ::crd::{NatsAccount, NatsCluster, NatsUser};
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Secret};
use kube::api::DeleteParams;
use kube::{Api, Resource, ResourceExt};
use serde_json::{Value, json};

use super::client::{Client, login_of};
use super::resources::{account, connect, two_namespaces, user};
use super::{cluster, merge, server_ip, until_reason};
use crate::jetstream::{apply, delete, until_gone, until_ready};
use crate::support::objects::with;
use crate::support::until;
use crate::support::world::World;

async fn stream(world: &World, name: &str, policy: &str) {
    let reference = json!({ "kind": "NatsAccount", "name": "shop" });
    let spec = json!({ "accountRef": reference, "name": name, "storage": "file", "deletionPolicy": policy });
    apply::<Stream>(world, name, spec).await.unwrap();
    until_ready::<Stream>(world, name).await;
}

/// Creates the account `shop` with a user, and with one message in the stream `orders`.
async fn shop(home: &World, world: &World, spec: Value) -> Client {
    account(world, "shop", home, spec).await;
    user(world, "web", "shop", json!({})).await;
    stream(world, "orders", "Retain").await;
    let mut web = connect(home, world, "web").await;
    assert_eq!(web.request("orders", "first").await["seq"], 1);
    web
}

async fn messages(client: &mut Client, stream: &str) -> Value {
    let info = client.request(&format!("$JS.API.STREAM.INFO.{stream}"), "").await;
    assert!(info["error"].is_null() || info["error"]["code"] == 404, "{info}");
    info["state"]["messages"].clone()
}

/// Waits until the servers have dropped the account, and creates it again.
async fn recreate(home: &World, world: &World, mut web: Client, spec: Value) -> Client {
    until_gone::<NatsAccount>(world, "shop").await;
    while !web.line().await.is_empty() {}
    until_reason::<NatsUser>(world, "web", "AccountMissing").await;
    account(world, "shop", home, spec).await;
    connect(home, world, "web").await
}

#[tokio::test]
async fn an_account_keeps_all_streams_but_those_that_say_delete_and_holds_up_no_namespace() {
    let (home, tenant) = two_namespaces().await;
    merge::<NatsCluster>(&home, "demo", json!({ "spec": { "allowedNamespaces": { "from": "All" } } })).await;
    // An earlier release has stored this default.
    let web = shop(&home, &tenant, json!({ "deletionPolicy": "Protect" })).await;
    stream(&tenant, "cache", "Delete").await;
    // Helm deletes in alphabetical order.
    tenant.api::<NatsAccount>().delete("shop", &DeleteParams::default()).await.unwrap();
    delete::<Stream>(&tenant, "cache").await;
    let mut web = recreate(&home, &tenant, web, json!({})).await;
    assert_eq!(
        [messages(&mut web, "orders").await, messages(&mut web, "cache").await],
        [json!(1), Value::Null]
    );

    tenant.delete_namespace().await;
    let namespaces = Api::<Namespace>::all(home.client.clone());
    until("the namespace to go", async || {
        namespaces.get_opt(&tenant.namespace).await.unwrap().is_none().then_some(())
    })
    .await;
    account(&home, "heir", &home, json!({ "accountName": format!("{}_shop", tenant.namespace) })).await;
    user(&home, "heir", "heir", json!({})).await;
    assert_eq!(messages(&mut connect(&home, &home, "heir").await, "orders").await, 1);
}

#[tokio::test]
async fn an_account_that_says_delete_deletes_only_what_no_other_resource_declares() {
    let world = World::with_servers().await;
    world.apply("demo", cluster(json!({}))).await.unwrap();
    let deleting = json!({ "deletionPolicy": "Delete", "accountName": "SHOP" });
    let mut web = shop(&world, &world, deleting.clone()).await;
    account(&world, "rival", &world, deleting.clone()).await;
    until_reason::<NatsAccount>(&world, "rival", "Conflict").await;
    delete::<NatsAccount>(&world, "rival").await;

    world.api::<NatsAccount>().delete("shop", &DeleteParams::default()).await.unwrap();
    let message = until_reason::<NatsAccount>(&world, "shop", "Deleting").await["message"].to_string();
    assert!(message.contains(&format!("Stream `{}/orders`", world.namespace)), "{message}");
    assert_eq!(messages(&mut web, "orders").await, 1);
    account(&world, "renamed", &world, deleting.clone()).await;
    until_gone::<NatsAccount>(&world, "shop").await;
    user(&world, "other", "renamed", json!({})).await;
    let mut other = connect(&world, &world, "other").await;
    assert_eq!(messages(&mut other, "orders").await, 1);

    delete::<Stream>(&world, "orders").await;
    delete::<NatsAccount>(&world, "renamed").await;
    assert_eq!(messages(&mut recreate(&world, &world, other, deleting).await, "orders").await, Value::Null);
}

#[tokio::test]
async fn an_account_that_says_delete_spares_a_stream_whose_resource_logs_in_as_a_user() {
    let world = World::with_servers().await;
    world.apply("demo", cluster(json!({}))).await.unwrap();
    let deleting = json!({ "deletionPolicy": "Delete" });
    let mut web = shop(&world, &world, deleting.clone()).await;
    delete::<Stream>(&world, "orders").await;
    let login = json!({ "secret": { "name": "web-nats" }, "user": "username", "password": "password" });
    let url = format!("nats://{}:4222", server_ip(&world).await);
    apply::<Account>(&world, "login", json!({ "servers": [url], "user": login })).await.unwrap();
    apply::<Stream>(&world, "orders", json!({ "account": "login", "name": "orders" })).await.unwrap();
    until_ready::<Stream>(&world, "orders").await;
    let worker =
        json!({ "account": "login", "streamName": "orders", "durableName": "w", "deletionPolicy": "Retain" });
    apply::<Consumer>(&world, "worker", worker).await.unwrap();
    until_ready::<Consumer>(&world, "worker").await;

    world.api::<NatsAccount>().delete("shop", &DeleteParams::default()).await.unwrap();
    let message = until_reason::<NatsAccount>(&world, "shop", "Deleting").await["message"].to_string();
    assert!(message.contains("the resource of stream `orders`"), "{message}");
    assert_eq!(messages(&mut web, "orders").await, 1);

    let retain = json!({ "spec": { "deletionPolicy": "Retain" } });
    merge::<Stream>(&world, "orders", retain).await;
    delete::<Stream>(&world, "orders").await;
    until("the account to wait for the consumer", async || {
        let message = until_reason::<NatsAccount>(&world, "shop", "Deleting").await["message"].to_string();
        message.contains("the resource of consumer `w` of stream `orders`").then_some(())
    })
    .await;
    assert_eq!(messages(&mut web, "orders").await, 1);
    delete::<Consumer>(&world, "worker").await;
    assert_eq!(messages(&mut recreate(&world, &world, web, deleting).await, "orders").await, Value::Null);
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_paused_cluster_holds_up_no_retained_account() {
    let world = World::with_servers().await;
    world.apply("demo", cluster(json!({}))).await.unwrap();
    shop(&world, &world, json!({})).await;
    world.apply_with("demo", cluster(json!({})), json!({ ::crd::annotation::PAUSED: "true" })).await.unwrap();
    delete::<NatsAccount>(&world, "shop").await;
}

#[tokio::test]
async fn the_ca_and_the_credentials_live_as_long_as_the_volumes() {
    let mut world = World::with_servers().await;
    // An earlier release has stored this default, and made the cluster the owner of the Secrets.
    let spec = cluster(json!({ "deletionPolicy": "Delete" }));
    let owner = world.apply("demo", spec.clone()).await.unwrap().controller_owner_ref(&());
    shop(&world, &world, json!({})).await;
    let (login, ca) =
        (login_of(&world, "web-nats").await, world.api::<Secret>().get("demo-ca").await.unwrap());
    world.stop_operator().await;
    for name in ["demo-ca", "demo-operator"] {
        merge::<Secret>(&world, name, json!({ "metadata": { "ownerReferences": [owner] } })).await;
    }
    world.api::<NatsCluster>().delete("demo", &DeleteParams::default()).await.unwrap();
    world.start_operator().await;
    world.until_gone("demo").await;
    until("the pod to go", async || world.pods().await.is_empty().then_some(())).await;

    let storage = json!({ "storage": { "retention": { "whenDeleted": "Delete" } } });
    world.apply("demo", with(spec, storage)).await.unwrap();
    world.until_ready("demo").await;
    let kept = world.api::<Secret>().get("demo-ca").await.unwrap();
    assert!(kept.data == ca.data && kept.owner_references().is_empty());
    assert_eq!(messages(&mut Client::connect(&world, &login).await.unwrap(), "orders").await, 1);

    delete::<NatsCluster>(&world, "demo").await;
    until_gone::<PersistentVolumeClaim>(&world, "js-demo-0").await;
    for name in ["demo-ca", "demo-operator"] {
        until_gone::<Secret>(&world, name).await;
    }
}
