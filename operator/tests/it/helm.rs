//! An application's chart under Helm 4, which waits through kstatus as Flux does, and the operator's chart under Helm 3.

use ::crd::jetstream::{Consumer, Stream};
use ::crd::{NatsUser, conditions};
use k8s_openapi::api::apps::v1::Deployment;
use kube::Api;
use serde_json::json;
use tempfile::TempDir;

use crate::jetstream::{consumer, messages, shipped_world, stream, until_ready};
use crate::replication::{assert_message_is_kept, publish, servers};
use crate::support::apiserver::{self, Apiserver};
use crate::support::shell::Shell;
use crate::support::world::World;
use crate::support::{PATIENCE, tools};

/// A cluster, and resources that are named after the value `name`.
fn chart() -> TempDir {
    let (folder, name) = (TempDir::new().unwrap(), "{{ .Values.name }}");
    let (own, nack, cluster) =
        ("myelin.dev/v1alpha1", "jetstream.nats.io/v1beta2", json!({ "name": "demo" }));
    std::fs::write(folder.path().join("Chart.yaml"), "apiVersion: v2\nname: shop\nversion: 1.0.0\n").unwrap();
    std::fs::create_dir(folder.path().join("templates")).unwrap();
    for (version, kind, name, spec) in [
        (own, "NatsCluster", "demo", servers(1)),
        (own, "NatsAccount", name, json!({ "clusterRef": cluster, "accountName": "SHOP" })),
        (own, "NatsUser", name, json!({ "accountRef": { "name": name } })),
        (nack, "Stream", name, json!({ "clusterRef": cluster, "name": "orders", "storage": "file" })),
        (
            nack,
            "Consumer",
            name,
            json!({ "clusterRef": cluster, "streamName": "orders", "durableName": "c" }),
        ),
    ] {
        let object =
            json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name }, "spec": spec });
        let path = folder.path().join(format!("templates/{kind}.yaml"));
        std::fs::write(path, serde_yaml::to_string(&object).unwrap()).unwrap();
    }
    folder
}

#[tokio::test]
async fn helm_waits_until_resources_are_ready_and_a_rename_and_its_rollback_succeed() {
    let program = tools::helm();
    let mut world = World::with_node().await;
    world.secret("users", &[("app", "x")]).await;
    let (shell, chart, namespace) = (Shell::new(&apiserver::kubeconfig()), chart(), world.namespace.clone());
    let helm = async |command: &str, seconds: u64| {
        shell
            .run(&program, &format!("{command} --namespace {namespace} --wait --timeout {seconds}s"), "")
            .await
    };
    let upgrade = |name| {
        format!(
            "upgrade --install shop {} --disable-openapi-validation --set name={name}",
            chart.path().display()
        )
    };
    let failure = helm(&upgrade("first"), 3).await.unwrap_err();
    assert!(failure.contains("deadline"), "{failure}");

    world.start_shipped_operator().await;
    let deploy = async |command: &str, name| {
        helm(command, PATIENCE.as_secs()).await.unwrap();
        let stream = world.api::<Stream>().get(name).await.unwrap().status.unwrap();
        let user = world.api::<NatsUser>().get(name).await.unwrap().status.unwrap();
        for all in [stream.report.conditions, user.conditions] {
            assert!(conditions::find(&all, "Ready").is_some_and(|it| it.status == "True"), "{all:#?}");
        }
    };
    deploy(&upgrade("first"), "first").await;
    publish(&world).await;
    deploy(&upgrade("second"), "second").await;
    deploy("rollback shop", "first").await;
    assert_message_is_kept(&world).await;
}

/// A stream on the subject `orders` and its consumer, which the value `stream` names, or else nothing.
fn stream_chart() -> TempDir {
    let folder = TempDir::new().unwrap();
    std::fs::write(folder.path().join("Chart.yaml"), "apiVersion: v2\nname: shop\nversion: 1.0.0\n").unwrap();
    std::fs::create_dir(folder.path().join("templates")).unwrap();
    let name = "{{ .Values.stream }}";
    let fields = json!({ "subjects": ["orders"], "retention": "interest" });
    for (kind, spec) in [("Stream", stream(name, fields)), ("Consumer", consumer(name, "c", json!({})))] {
        let version = "jetstream.nats.io/v1beta2";
        let object =
            json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name }, "spec": spec });
        let text =
            format!("{{{{ if .Values.stream }}}}\n{}{{{{ end }}}}", serde_yaml::to_string(&object).unwrap());
        std::fs::write(folder.path().join(format!("templates/{kind}.yaml")), text).unwrap();
    }
    folder
}

#[tokio::test]
async fn a_rollback_or_reinstall_keeps_unread_messages_even_while_the_operator_is_down() {
    let program = tools::helm();
    let (mut world, broker, _) = shipped_world().await;
    let (shell, chart, person) = (Shell::new(&apiserver::kubeconfig()), stream_chart(), broker.person("a"));
    let namespace = world.namespace.clone();
    let helm = async |command: &str| {
        shell.run(&program, &format!("{command} --namespace {namespace}"), "").await.unwrap()
    };
    let upgrade = |name| {
        format!(
            "upgrade --install shop {} --disable-openapi-validation --set stream={name}",
            chart.path().display()
        )
    };
    helm(&upgrade("first")).await;
    let rollback = || "rollback shop".to_owned();
    let rounds = [
        [upgrade(""), rollback()],
        [upgrade("second"), rollback()],
        ["uninstall shop".to_owned(), upgrade("first")],
    ];
    for (number, [removal, restoration]) in (1..).zip(rounds) {
        until_ready::<Consumer>(&world, "first").await;
        person.publish("orders").await;
        world.stop_operator().await;
        helm(&removal).await;
        helm(&restoration).await;
        world.start_shipped_operator().await;
        until_ready::<Stream>(&world, "first").await;
        until_ready::<Consumer>(&world, "first").await;
        assert_eq!(messages(&person, "first").await, Some(number), "{removal}");
    }
}

#[tokio::test]
async fn helm_3_installs_and_upgrades_the_operator_and_helm_4_takes_the_release_over() {
    let (Some(helm3), helm4) = (tools::helm3(), tools::helm()) else { return };
    // The chart's CRDs and admission policies would affect the other tests.
    let server = Apiserver::start().await;
    let shell = Shell::new(&server.kubeconfig());
    let deployments = Api::<Deployment>::namespaced(server.bare().await, "myelin-system");
    for (program, major, verb, replicas) in [
        (&helm3, "v3.", "install --create-namespace", 1),
        (&helm3, "v3.", "upgrade", 2),
        (&helm4, "v4.", "upgrade", 3),
    ] {
        let version = shell.run(program, "version --short", "").await.unwrap();
        assert!(version.starts_with(major), "{} is Helm {version}", program.display());
        let options = "--namespace myelin-system --disable-openapi-validation";
        let command = format!("{verb} myelin charts/operator {options} --set replicaCount={replicas}");
        shell.run(program, &command, "").await.unwrap();
        assert_eq!(deployments.get("myelin-operator").await.unwrap().spec.replicas, Some(replicas));
    }
}
