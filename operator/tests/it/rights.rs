//! The chart's RBAC rules on a real API server, for a namespaced operator and for users.

use std::sync::Arc;

use ::crd::jetstream::{Account, KeyValue, Stream};
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use kube::api::{DynamicObject, Patch, PatchParams, PostParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client, ResourceExt, discovery};
use operator::cluster::tenancy::listing;
use operator::context::Context;
use operator::metrics::Metrics;
use operator::settings::Settings;
use operator::uninstall;
use serde_json::{Value, json};

use crate::chart::{rendered, rights};
use crate::jetstream::{account, apply, stream, until_ready, until_says};
use crate::support::broker::Broker;
use crate::support::objects::{spec, with};
use crate::support::world::{World, context_at, message, settings};
use crate::support::{apiserver, until};

/// Applies objects of whatever kind, as Helm would.
pub(crate) async fn install(client: &Client, objects: Vec<Value>) {
    apply_all(client, objects, PatchParams::apply("helm").force()).await;
}

pub(crate) async fn apply_all(client: &Client, objects: Vec<Value>, parameters: PatchParams) {
    for object in objects {
        let object: DynamicObject = serde_json::from_value(object).unwrap();
        let types = object.types.clone().unwrap();
        let kind = GroupVersionKind::try_from(&types).unwrap();
        let (resource, _) = discovery::pinned_kind(client, &kind).await.unwrap();
        let api: Api<DynamicObject> = match object.namespace() {
            Some(namespace) => Api::namespaced_with(client.clone(), &namespace, &resource),
            None => Api::all_with(client.clone(), &resource),
        };
        api.patch(&object.name_any(), &parameters, &Patch::Apply(&object)).await.unwrap();
    }
}

/// An operator with the rights that the chart gives for these namespaces, and none besides.
async fn bounded_operator(world: &World, namespaces: &[&str]) -> (Client, Settings) {
    let own = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "myelin-system" } });
    let values = json!({
        "rbac": { "scope": "namespaced" }, "watch": { "namespaces": namespaces }, "serviceAccount": { "name": "bounded" },
    });
    install(&world.client, [vec![own], rights(values).unwrap()].concat()).await;
    let user = "system:serviceaccount:myelin-system:bounded";
    let client = Client::try_from(apiserver::config_of(Some(user)).await).unwrap();
    let settings = Settings { pod_namespace: "myelin-system".to_owned(), ..settings(&namespaces.join(",")) };
    (client, settings)
}

#[tokio::test]
async fn an_operator_with_rights_in_two_namespaces_does_all_its_work_there() {
    let (mut one, two, far) = (World::with_node().await, World::empty().await, World::empty().await);
    let broker = Broker::start().await;
    account(&one, "main", &broker).await;
    account(&far, "main", &broker).await;
    let names = json!({ "spec": { "allowedNamespaces": { "names": [two.namespace, one.namespace] } } });
    for world in [&one, &far] {
        let accounts = world.api::<Account>();
        accounts.patch("main", &PatchParams::default(), &Patch::Merge(&names)).await.unwrap();
    }
    let (client, settings) = bounded_operator(&one, &[&one.namespace, &two.namespace]).await;
    one.run_operator(Arc::new(Context::new(client.clone(), settings.clone(), Metrics::new().unwrap(), None)));

    one.secret("users", &[("app", "x")]).await;
    one.apply("demo", with(spec(1), json!({ "jetstream": {} }))).await.unwrap();
    let by = |name: &str, how: Value| {
        let mut spec = stream(name, how);
        spec.as_object_mut().unwrap().remove("account");
        spec
    };
    let of = |world: &World| json!({ "accountRef": { "name": "main", "namespace": world.namespace } });
    apply::<Stream>(&two, "s", by("s", of(&one))).await.unwrap();
    apply::<KeyValue>(&one, "kv", json!({ "bucket": "kv", "clusterRef": { "name": "demo" } })).await.unwrap();
    until_ready::<Stream>(&two, "s").await;
    until_ready::<KeyValue>(&one, "kv").await;
    // What lies elsewhere is granted, but the operator may not look there.
    apply::<Stream>(&two, "t", by("t", of(&far))).await.unwrap();
    until_says::<Stream>(&two, "t", ("Stalled", "True", "GrantMissing")).await;
    super::jetstream::delete::<Stream>(&two, "t").await;

    // Helm asks before it takes the operator away; told to, it lets go of all objects and leaves what is on the servers.
    let refused = uninstall::run(client.clone(), &settings, false).await.unwrap_err().to_string();
    for part in [format!("Stream {}/s", two.namespace), format!("NatsCluster {}/demo", one.namespace)] {
        assert!(refused.contains(&part), "{refused}");
    }
    one.kill_operator();
    uninstall::run(client, &settings, true).await.unwrap();
    super::jetstream::delete::<Stream>(&two, "s").await;
    assert!(broker.person("a").js().stream("s").await.unwrap().is_some());
}

#[tokio::test]
async fn a_role_from_before_accounts_and_network_policies_runs_clusters_and_uninstalls() {
    let mut world = World::empty().await;
    let mut rules = ::crd::rbac::rules(::crd::rbac::WATCHED);
    let newer =
        ["natsaccounts", "natsusers", "natsbackups", "natsrestores", "networkpolicies", "certificates"];
    rules.retain(|rule| {
        !rule.resources.iter().flatten().any(|it| newer.iter().any(|kind| it.starts_with(kind)))
    });
    let (version, metadata) =
        ("rbac.authorization.k8s.io/v1", json!({ "name": "old", "namespace": world.namespace }));
    let role = json!({ "apiVersion": version, "kind": "Role", "metadata": metadata, "rules": rules });
    let binding = json!({
        "apiVersion": version, "kind": "RoleBinding", "metadata": metadata,
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "old" },
        "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "old" }],
    });
    install(&world.client, vec![role, binding]).await;
    until("the role", async || may(&world, "old", "list", "natsclusters.myelin.dev").await.then_some(()))
        .await;
    assert!(!may(&world, "old", "list", "natsaccounts.myelin.dev").await);
    let client = Client::try_from(apiserver::config_of(Some("old")).await).unwrap();
    let settings = settings(&world.namespace);
    uninstall::run(client.clone(), &settings, false).await.unwrap();

    world.run_operator(context_at(client.clone(), &world.namespace));
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", spec(1)).await.unwrap();
    // The servers start, but the policy must not be left out silently.
    let mut cluster = world.until_condition("demo", "Reconciled", "False", "ApiError").await;
    assert!(message(&cluster, "Reconciled").contains("networkpolicies"));
    world.api::<k8s_openapi::api::apps::v1::StatefulSet>().get("demo").await.unwrap();
    let refused = uninstall::run(client, &settings, false).await.unwrap_err().to_string();
    assert!(refused.contains(&format!("NatsCluster {}/demo", world.namespace)), "{refused}");

    // Nor may accounts that are configured be dropped because they cannot be listed.
    cluster.status.as_mut().unwrap().accounts.insert("shop".to_owned(), "shop/shop".to_owned());
    let client = Client::try_from(apiserver::config_of(Some("old")).await).unwrap();
    let listed = listing::of_cluster(&context_at(client, &world.namespace), &cluster).await;
    assert!(listed.err().unwrap().to_string().contains("HTTP 403"));
}

/// Whether a user may do something in a namespace.
async fn may(world: &World, user: &str, verb: &str, resource: &str) -> bool {
    let (resource, group) = resource.split_once('.').unwrap();
    let (resource, subresource) =
        resource.split_once('/').map_or((resource, None), |(resource, sub)| (resource, Some(sub)));
    let attributes = ResourceAttributes {
        namespace: Some(world.namespace.clone()),
        verb: Some(verb.to_owned()),
        group: Some(group.to_owned()),
        resource: Some(resource.to_owned()),
        subresource: subresource.map(str::to_owned),
        ..ResourceAttributes::default()
    };
    let review = SubjectAccessReview {
        spec: SubjectAccessReviewSpec {
            user: Some(user.to_owned()),
            resource_attributes: Some(attributes),
            ..SubjectAccessReviewSpec::default()
        },
        ..SubjectAccessReview::default()
    };
    let api: Api<SubjectAccessReview> = Api::all(world.client.clone());
    api.create(&PostParams::default(), &review).await.unwrap().status.unwrap().allowed
}

#[tokio::test]
async fn users_get_rights_through_the_aggregated_roles() {
    let world = World::empty().await;
    let binding = |role: &str| {
        json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
            "metadata": { "name": role, "namespace": world.namespace },
            "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role },
            "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": format!("{role}er") }],
        })
    };
    let bindings = ["view", "edit", "admin"].map(binding).to_vec();
    install(&world.client, [rendered("aggregate", json!({})).unwrap(), bindings].concat()).await;
    until("the rights to be there", async || {
        may(&world, "adminer", "create", "accounts.jetstream.nats.io").await.then_some(())
    })
    .await;
    let all = ["streams", "consumers", "keyvalues", "objectstores", "accounts"]
        .map(|kind| format!("{kind}.jetstream.nats.io"));
    let own = ["natsclusters", "natsautoscalers", "natsaccounts", "natsusers", "natsbackups", "natsrestores"]
        .map(|kind| format!("{kind}.myelin.dev"));
    for resource in all.iter().chain(&own) {
        // Who changes an Account can send what a Secret holds anywhere, and who changes a NatsCluster can run any image.
        let for_admins = ["accounts", "natsaccounts", "natsclusters", "natsbackups", "natsrestores"]
            .iter()
            .any(|kind| resource.starts_with(kind));
        for (user, verb, expected) in [
            ("viewer", "list", true),
            ("viewer", "create", false),
            ("viewer", "delete", false),
            ("editer", "get", true),
            ("editer", "create", !for_admins),
            ("editer", "patch", !for_admins),
            ("adminer", "create", true),
            ("adminer", "delete", true),
            ("nobody", "list", false),
        ] {
            assert_eq!(may(&world, user, verb, resource).await, expected, "{user} {verb} {resource}");
        }
        // Only the operator may write a status.
        assert!(!may(&world, "adminer", "patch", &resource.replacen('.', "/status.", 1)).await, "{resource}");
    }
}
