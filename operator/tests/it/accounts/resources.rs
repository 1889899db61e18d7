//! NatsAccounts and NatsUsers on a running server.

use ::crd::jetstream::{Consumer, Stream};
use ::crd::{NatsAccount, NatsCluster, NatsUser};
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use kube::api::{DeleteParams, ObjectMeta, Patch, PatchParams, PostParams};
use operator::connection::resolver::Resolver;
use operator::nats::login::Login;
use operator::objects::secrets::text;
use serde_json::{Value, json};

use super::client::{Client, login_of};
use super::{cluster, merge, server_id, until_reason};
use crate::jetstream::{apply, delete, until_gone, until_ready, until_says};
use crate::rights::install;
use crate::support::objects::with;
use crate::support::until;
use crate::support::world::{World, context, settings};

/// A namespace with the cluster `demo`, and a tenant's namespace that it does not allow yet.
pub(super) async fn two_namespaces() -> (World, World) {
    let (mut home, tenant) = (World::with_node().await, World::empty().await);
    home.run_operator(context(&format!("{},{}", home.namespace, tenant.namespace), None).await);
    home.apply("demo", cluster(json!({}))).await.unwrap();
    (home, tenant)
}

fn at(world: &World, name: &str) -> Value {
    json!({ "name": name, "namespace": world.namespace })
}

pub(super) async fn account(world: &World, name: &str, home: &World, spec: Value) {
    apply::<NatsAccount>(world, name, with(spec, json!({ "clusterRef": at(home, "demo") }))).await.unwrap();
}

pub(super) async fn user(world: &World, name: &str, account: &str, spec: Value) {
    apply::<NatsUser>(world, name, with(spec, json!({ "accountRef": { "name": account } }))).await.unwrap();
}

pub(super) async fn connect(home: &World, world: &World, user: &str) -> Client {
    let status = until_reason::<NatsUser>(world, user, "Ready").await;
    Client::connect(home, &login_of(world, status["secretName"].as_str().unwrap()).await).await.unwrap()
}

#[tokio::test]
async fn a_service_is_exported_to_a_granted_namespace_without_a_restart() {
    let (home, tenant) = two_namespaces().await;
    let process = server_id(&home).await;
    Client::assert_refused(&home, &Login::Anonymous).await;

    let export = json!({ "type": "Service", "subject": "price.*", "accounts": [at(&tenant, "shop")] });
    account(&home, "prices", &home, json!({ "exports": [export] })).await;
    user(&home, "service", "prices", json!({})).await;
    let import = json!({ "type": "Service", "subject": "price.get", "to": "quote", "accountRef": at(&home, "prices") });
    account(&tenant, "shop", &home, json!({ "imports": [import] })).await;
    user(&tenant, "web", "shop", json!({ "permissions": { "publish": { "allow": ["quote"] } } })).await;
    until_reason::<NatsAccount>(&tenant, "shop", "GrantMissing").await;
    until_reason::<NatsUser>(&tenant, "web", "AccountNotReady").await;

    let allow = async |names: Value| {
        merge::<NatsCluster>(&home, "demo", json!({ "spec": { "allowedNamespaces": { "names": names } } }))
            .await
    };
    allow(json!([tenant.namespace])).await;
    // Objects that fail do not hold up the others.
    user(&tenant, "typo", "shop", json!({ "permissions": { "publish": { "allow": ["a..b"] } } })).await;
    user(&tenant, "lost", "nowhere", json!({})).await;
    tenant.secret("taken", &[("password", "mine")]).await;
    user(&tenant, "squatter", "shop", json!({ "secretName": "taken" })).await;
    let (mut service, mut web) =
        (connect(&home, &home, "service").await, connect(&home, &tenant, "web").await);
    service.send("SUB price.* 1\r\n").await.unwrap();
    web.send("SUB inbox 1\r\nPUB quote inbox 3\r\ntea\r\n").await.unwrap();
    let (reply, request) = service.message().await;
    service.send(&format!("PUB {reply} 1\r\n4\r\n")).await.unwrap();
    assert_eq!((request.as_str(), web.message().await.1.as_str()), ("tea", "4"));
    assert!(web.send("PUB other 0\r\n\r\n").await.unwrap_err().contains("Permissions Violation"));

    let message = until_reason::<NatsUser>(&tenant, "typo", "InvalidSpec").await["message"].to_string();
    assert!(message.contains("`a..b` is not a valid subject"), "{message}");
    until_reason::<NatsUser>(&tenant, "lost", "AccountMissing").await;
    until_reason::<NatsUser>(&tenant, "squatter", "OwnedByOther").await;
    assert_eq!(text(&tenant.api::<Secret>().get("taken").await.unwrap(), "password").unwrap(), "mine");

    allow(json!([])).await;
    until_reason::<NatsAccount>(&tenant, "shop", "GrantMissing").await;
    assert_eq!(server_id(&home).await, process);
    Client::assert_refused(&home, &login_of(&tenant, "web-nats").await).await;
    service.send("").await.unwrap();
}

async fn rotates_with_overlap(auth: &str) {
    let world = World::with_servers().await;
    world.apply("demo", cluster(json!({}))).await.unwrap();
    account(&world, "shop", &world, json!({})).await;
    user(&world, "web", "shop", json!({ "auth": auth })).await;
    let mut connected = connect(&world, &world, "web").await;
    let (process, old) = (server_id(&world).await, login_of(&world, "web-nats").await);

    merge::<NatsUser>(
        &world,
        "web",
        json!({ "metadata": { "annotations": { "myelin.dev/rotate-at": "1" } } }),
    )
    .await;
    let new =
        until("new credentials", async || Some(login_of(&world, "web-nats").await).filter(|it| *it != old))
            .await;
    // No waiting: the Secret changes only after the server has the new credentials.
    let mut fresh = Client::connect(&world, &new).await.unwrap();
    Client::connect(&world, &old).await.unwrap();
    connected.send("").await.unwrap();

    merge::<NatsUser>(&world, "web", json!({ "spec": { "rotation": { "overlap": "0s" } } })).await;
    while !connected.line().await.is_empty() {}
    Client::assert_refused(&world, &old).await;
    fresh.send("").await.unwrap();

    delete::<NatsUser>(&world, "web").await;
    while !fresh.line().await.is_empty() {}
    Client::assert_refused(&world, &new).await;
    until_gone::<Secret>(&world, "web-nats").await;
    assert_eq!(server_id(&world).await, process);
}

#[tokio::test]
async fn a_password_rotates_under_a_connected_client() {
    Box::pin(rotates_with_overlap("Password")).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_an_nkey_rotates_under_a_connected_client() {
    Box::pin(rotates_with_overlap("NKey")).await;
}

#[tokio::test]
async fn the_streams_of_a_deleted_account_serve_its_successor() {
    let (home, tenant) = two_namespaces().await;
    merge::<NatsCluster>(&home, "demo", json!({ "spec": { "allowedNamespaces": { "from": "All" } } })).await;
    account(&tenant, "shop", &home, json!({ "jetstream": { "maxStreams": 1 } })).await;
    user(&tenant, "web", "shop", json!({})).await;
    let stream =
        |how: Value| with(json!({ "name": "orders", "storage": "file", "deletionPolicy": "Retain" }), how);
    apply::<Stream>(
        &tenant,
        "orders",
        stream(json!({ "accountRef": { "kind": "NatsAccount", "name": "shop" } })),
    )
    .await
    .unwrap();
    until_ready::<Stream>(&tenant, "orders").await;
    let mut web = connect(&home, &tenant, "web").await;
    assert_eq!(web.request("orders", "first").await["seq"], 1);
    assert_eq!(web.request("$JS.API.INFO", "").await["limits"]["max_streams"], 1);
    // Not even the cluster's own namespace may use the account without its grant.
    let name = format!("{}_shop", tenant.namespace);
    apply::<Stream>(&home, "spy", stream(json!({ "clusterRef": { "name": "demo", "account": name } })))
        .await
        .unwrap();
    until_says::<Stream>(&home, "spy", ("Stalled", "True", "GrantMissing")).await;

    let reference = json!({ "kind": "NatsAccount", "name": "shop" });
    let consumer = json!({ "streamName": "orders", "durableName": "worker", "accountRef": reference });
    apply::<Consumer>(&tenant, "worker", consumer).await.unwrap();
    until_ready::<Consumer>(&tenant, "worker").await;
    delete::<Stream>(&tenant, "orders").await;
    delete::<NatsAccount>(&tenant, "shop").await;
    while !web.line().await.is_empty() {}
    until_reason::<NatsUser>(&tenant, "web", "AccountMissing").await;
    // Resources that outlive their account can still be deleted.
    delete::<Consumer>(&tenant, "worker").await;

    account(&tenant, "shop", &home, json!({})).await;
    let mut web = connect(&home, &tenant, "web").await;
    assert_eq!(web.request("$JS.API.STREAM.INFO.orders", "").await["state"]["messages"], 1);
    assert_eq!(web.request("$JS.API.STREAM.DELETE.orders", "").await["success"], true);
    delete::<NatsAccount>(&tenant, "shop").await;
}

#[tokio::test]
async fn an_account_reports_a_missing_or_failing_cluster_and_outlives_a_deleted_one() {
    let mut world = World::empty().await;
    world.start_operator().await;
    account(&world, "shop", &world, json!({ "deletionPolicy": "Delete" })).await;
    until_reason::<NatsAccount>(&world, "shop", "ClusterMissing").await;
    world.apply("demo", cluster(json!({ "additionalConfig": { "colour": "red" } }))).await.unwrap();
    until_reason::<NatsAccount>(&world, "shop", "ClusterNotReady").await;
    world.apply("demo", cluster(json!({}))).await.unwrap();
    until_reason::<NatsAccount>(&world, "shop", "Progressing").await;

    // No server runs, so the streams cannot be deleted.
    world.api::<NatsAccount>().delete("shop", &DeleteParams::default()).await.unwrap();
    until_reason::<NatsAccount>(&world, "shop", "Deleting").await;
    delete::<NatsCluster>(&world, "demo").await;
    until_gone::<NatsAccount>(&world, "shop").await;
}

#[tokio::test]
async fn connections_to_an_account_count_for_the_namespace_that_uses_it() {
    let (home, tenant) = two_namespaces().await;
    merge::<NatsCluster>(&home, "demo", json!({ "spec": { "allowedNamespaces": { "from": "All" } } })).await;
    account(&tenant, "shop", &home, json!({})).await;
    let name = until_reason::<NatsAccount>(&tenant, "shop", "Ready").await["accountName"].take();
    home.until_ready("demo").await;
    let settings = settings(&tenant.namespace);
    for options in [
        json!({ "accountRef": { "kind": "NatsAccount", "name": "shop" } }),
        json!({ "clusterRef": with(at(&home, "demo"), json!({ "account": name })) }),
    ] {
        let mut resolver = Resolver::new(&tenant.client, &settings, &tenant.namespace);
        let connection = Box::pin(resolver.resolve(&serde_json::from_value(options).unwrap())).await.unwrap();
        assert_eq!(connection.home, tenant.namespace);
    }
}

#[tokio::test]
async fn an_account_whose_finalizer_cannot_be_removed_does_not_stop_its_cluster() {
    let mut world = World::empty().await;
    world.start_operator().await;
    world.apply("demo", cluster(json!({}))).await.unwrap();
    account(&world, "shop", &world, json!({ "deletionPolicy": "Retain" })).await;
    until_reason::<NatsAccount>(&world, "shop", "Progressing").await;
    let rule = json!({ "apiGroups": ["myelin.dev"], "apiVersions": ["*"], "operations": ["UPDATE"], "resources": ["natsaccounts"] });
    let selector = json!({ "matchLabels": { "kubernetes.io/metadata.name": world.namespace } });
    let policy = json!({
        "matchConstraints": { "resourceRules": [rule], "namespaceSelector": selector },
        "validations": [{ "expression": "false", "message": "frozen" }],
    });
    let binding = json!({ "policyName": world.namespace, "validationActions": ["Deny"] });
    let objects = [("ValidatingAdmissionPolicy", policy), ("ValidatingAdmissionPolicyBinding", binding)].map(|(kind, spec)| {
        json!({ "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": { "name": world.namespace }, "spec": spec })
    });
    install(&world.client, objects.to_vec()).await;
    let (accounts, label) =
        (world.api::<NatsAccount>(), Patch::Merge(json!({ "metadata": { "labels": { "a": "b" } } })));
    until("the policy", async || {
        accounts.patch("shop", &PatchParams::default().dry_run(), &label).await.err()
    })
    .await;

    accounts.delete("shop", &DeleteParams::default()).await.unwrap();
    let message = until_reason::<NatsAccount>(&world, "shop", "ApiError").await["message"].to_string();
    assert!(message.contains("frozen"), "{message}");
    world.apply("demo", cluster(json!({ "replicas": 2 }))).await.unwrap();
    world.until_condition("demo", "Reconciled", "True", "Success").await;
}

async fn token(world: &World, service_account: &str, audience: &str) -> Login {
    let spec = TokenRequestSpec { audiences: Some(vec![audience.to_owned()]), ..TokenRequestSpec::default() };
    let (api, request) =
        (world.api::<ServiceAccount>(), TokenRequest { spec: Some(spec), ..TokenRequest::default() });
    let issued = api.create_token_request(service_account, &PostParams::default(), &request).await.unwrap();
    Login::Token(issued.status.unwrap().token.unwrap())
}

#[tokio::test]
async fn only_the_named_service_account_logs_in_and_only_with_the_clusters_audience() {
    let world = World::with_servers().await;
    world.apply("demo", cluster(json!({ "auth": { "serviceAccounts": {} } }))).await.unwrap();
    for name in ["orders", "other"] {
        let metadata = ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() };
        let object = ServiceAccount { metadata, ..ServiceAccount::default() };
        world.api().create(&PostParams::default(), &object).await.unwrap();
    }
    account(&world, "shop", &world, json!({ "defaultPermissions": { "publish": { "deny": ["admin"] } } }))
        .await;
    user(&world, "orders", "shop", json!({ "auth": "ServiceAccount", "serviceAccountName": "orders" })).await;
    let status = until_reason::<NatsUser>(&world, "orders", "Ready").await;
    assert_eq!(status["secretName"], Value::Null);
    let audience = status["audience"].as_str().unwrap();

    let mut client = Client::connect(&world, &token(&world, "orders", audience).await).await.unwrap();
    assert!(client.send("PUB admin 0\r\n\r\n").await.unwrap_err().contains("Permissions Violation"));
    Client::assert_refused(&world, &token(&world, "other", audience).await).await;
    Client::assert_refused(&world, &token(&world, "orders", "https://kubernetes.default.svc").await).await;
}

#[tokio::test]
async fn a_reference_can_be_corrected_until_it_has_taken_effect() {
    let (home, tenant) = two_namespaces().await;
    let allow = async |names: Value| {
        merge::<NatsCluster>(&home, "demo", json!({ "spec": { "allowedNamespaces": { "names": names } } }))
            .await
    };
    allow(json!([tenant.namespace])).await;
    let (forgotten, mistyped) =
        (json!({ "clusterRef": { "name": "demo" } }), json!({ "accountRef": { "name": "sohp" } }));
    apply::<NatsAccount>(&tenant, "shop", forgotten.clone()).await.unwrap();
    apply::<NatsUser>(&tenant, "web", mistyped.clone()).await.unwrap();
    until_reason::<NatsAccount>(&tenant, "shop", "ClusterMissing").await;
    until_reason::<NatsUser>(&tenant, "web", "AccountMissing").await;
    account(&tenant, "shop", &home, json!({})).await;
    user(&tenant, "web", "shop", json!({})).await;
    connect(&home, &tenant, "web").await;

    allow(json!([])).await;
    until_reason::<NatsAccount>(&tenant, "shop", "GrantMissing").await;
    until_reason::<NatsUser>(&tenant, "web", "AccountNotReady").await;
    apply::<NatsAccount>(&tenant, "shop", forgotten).await.unwrap_err();
    apply::<NatsUser>(&tenant, "web", mistyped).await.unwrap_err();
}

#[tokio::test]
async fn a_tenant_sees_its_quota() {
    let (home, _) = two_namespaces().await;
    account(&home, "shop", &home, json!({ "jetstream": { "maxFile": 1000 } })).await;
    user(&home, "web", "shop", json!({})).await;
    let mut client = connect(&home, &home, "web").await;
    let sized = |bytes: i64| json!({ "accountRef": { "kind": "NatsAccount", "name": "shop" }, "name": "s", "storage": "file", "maxBytes": bytes });
    apply::<Stream>(&home, "s", sized(1001)).await.unwrap();
    crate::jetstream::causes::until_message::<Stream>(&home, "s", "raise the account's maxFile").await;
    apply::<Stream>(&home, "s", sized(1000)).await.unwrap();
    until_ready::<Stream>(&home, "s").await;
    client.send(&format!("SUB ack 1\r\nPUB s ack 400\r\n{}\r\n", "x".repeat(400))).await.unwrap();
    client.message().await;
    merge::<NatsCluster>(
        &home,
        "demo",
        json!({ "metadata": { "annotations": { ::crd::annotation::RECONCILE_AT: "1" } } }),
    )
    .await;
    until("the use of the quota", async || {
        let used = home.api::<NatsAccount>().get("shop").await.unwrap().status?.quota_use?;
        (used.file_percent == Some(43) && used.memory_percent.is_none()).then_some(())
    })
    .await;
}
