//! The objects that Helm renders from the chart's values.

use std::path::Path;
use std::process::Command;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::support::apiserver;
use crate::support::manual::{Example, examples, repository};
use crate::support::tools::{KUBERNETES, helm};

/// The objects that access rights are made of, for a release in `myelin-system` with a service account `operator` unless the values name
/// another; or what Helm says against the values.
pub(crate) fn rights(values: Value) -> Result<Vec<Value>, String> {
    rendered("rbac", values)
}

/// The objects of a template.
pub(crate) fn rendered(template: &str, values: Value) -> Result<Vec<Value>, String> {
    rendered_for(&[], template, values)
}

/// The same for a cluster with these API versions, as Argo CD renders it.
fn rendered_for(api_versions: &[&str], template: &str, mut values: Value) -> Result<Vec<Value>, String> {
    if values["serviceAccount"].is_null() {
        values["serviceAccount"] = json!({ "name": "operator" });
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("values.json");
    std::fs::write(&file, values.to_string()).unwrap();
    let chart = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("charts/operator");
    let template = format!("templates/{template}.yaml");
    let arguments = ["--namespace", "myelin-system", "--show-only", &template];
    let output = Command::new(helm())
        .env_clear()
        .env("HOME", folder.path())
        .args(["template", "myelin"])
        .arg(chart)
        .args(arguments)
        .args(api_versions.iter().map(|version| format!("--api-versions={version}")))
        .args(["--kube-version", KUBERNETES, "--values"])
        .arg(file)
        .output()
        .unwrap();
    if !output.status.success() {
        return Err(String::from_utf8(output.stderr).unwrap());
    }
    let text = String::from_utf8(output.stdout).unwrap();
    let documents = serde_yaml::Deserializer::from_str(&text).map(|part| Value::deserialize(part).unwrap());
    Ok(documents.filter(|object| !object.is_null()).collect())
}

/// Rules of each role, by namespace and name; a role of the whole cluster has no namespace.
fn rules(objects: &[Value]) -> Vec<((&str, &str), Vec<Value>)> {
    let roles = objects.iter().filter(|object| object["kind"] == "Role" || object["kind"] == "ClusterRole");
    roles
        .map(|role| {
            let metadata = &role["metadata"];
            let place = (metadata["namespace"].as_str().unwrap_or(""), metadata["name"].as_str().unwrap());
            (place, role["rules"].as_array().unwrap().clone())
        })
        .collect()
}

#[test]
fn the_charts_and_their_images_have_the_version_of_the_programs() {
    let version = env!("CARGO_PKG_VERSION");
    for chart in ["operator", "operator-crds"] {
        let text = std::fs::read_to_string(repository(&format!("charts/{chart}/Chart.yaml"))).unwrap();
        let metadata: Value = serde_yaml::from_str(&text).unwrap();
        assert_eq!(metadata["version"], version, "{chart}");
        assert_eq!(metadata["appVersion"], version, "{chart}");
    }
    let deployment = rendered("deployment", json!({})).unwrap().remove(0);
    let container = &deployment["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(container["image"], format!("myelin/operator:{version}"));
    let broker = json!(format!("--nats-image=myelin/broker:{version}"));
    assert!(container["args"].as_array().unwrap().contains(&broker), "{container}");
}

#[test]
fn kinds_that_the_values_name_may_be_scaled_and_nothing_else() {
    let targets = json!([
        { "group": "argoproj.io", "resource": "rollouts" },
        { "group": "example.com", "resource": "crews" },
    ]);
    let more = [("argoproj.io", "rollouts/scale"), ("example.com", "crews/scale")].map(
        |(group, resource)| json!({ "apiGroups": [group], "resources": [resource], "verbs": ["get", "patch"] }),
    );
    let namespaced = json!({ "rbac": { "scope": "namespaced" }, "watch": { "namespaces": ["a", "b"] } });
    let cluster = ("", "myelin-system-myelin-operator");
    let leader = ("myelin-system", "myelin-operator-leader");
    for (values, watched) in
        [(json!({}), vec![cluster]), (namespaced, vec![("a", "myelin-operator"), ("b", "myelin-operator")])]
    {
        let mut with = values.clone();
        with["autoscaler"] = json!({ "targets": targets });
        let (without, with) = (rights(values).unwrap(), rights(with).unwrap());
        let (without, with) = (rules(&without), rules(&with));
        let places: Vec<_> = with.iter().map(|(place, _)| *place).collect();
        assert_eq!(places, [watched, vec![leader]].concat());
        for ((place, before), (_, after)) in without.iter().zip(&with) {
            let added: &[Value] = if *place == leader { &[] } else { &more };
            assert_eq!(after, &[before, added].concat(), "{place:?}");
            assert!(!json!(after).to_string().contains('*'), "{place:?} has a right to everything of a kind");
        }
    }
}

#[test]
fn targets_that_would_be_more_than_one_kind_are_refused() {
    for (target, field) in [
        (json!({ "group": "*", "resource": "crews" }), "/autoscaler/targets/0/group"),
        (json!({ "group": "example.com", "resource": "*" }), "/autoscaler/targets/0/resource"),
        (json!({ "group": "example.com", "resource": "crews/status" }), "/autoscaler/targets/0/resource"),
        (json!({ "group": "example.com" }), "/autoscaler/targets/0"),
        (json!({ "group": "example.com", "resource": "crews", "verbs": ["*"] }), "/autoscaler/targets/0"),
    ] {
        let refused = rights(json!({ "autoscaler": { "targets": [target] } })).unwrap_err();
        assert!(refused.contains(&format!("at '{field}': ")), "{target}: {refused}");
    }
}

#[test]
fn files_for_objects_can_be_mounted_where_the_operator_looks_for_them() {
    let values = json!({
        "credentialRoots": ["/creds"], "clusterId": "old-one",
        "extraVolumes": [{ "name": "blue", "secret": { "secretName": "blue-creds" } }],
        "extraVolumeMounts": [{ "name": "blue", "mountPath": "/creds/blue", "readOnly": true }],
    });
    let deployment = rendered("deployment", values.clone()).unwrap().remove(0);
    let pod = &deployment["spec"]["template"]["spec"];
    let arguments = pod["containers"][0]["args"].as_array().unwrap();
    for expected in ["--credential-roots=/creds", "--cluster-id=old-one"] {
        assert!(arguments.contains(&json!(expected)), "{arguments:?}");
    }
    assert_eq!(pod["volumes"], values["extraVolumes"]);
    assert_eq!(pod["containers"][0]["volumeMounts"], values["extraVolumeMounts"]);
    // Every argument is one that the operator takes.
    let read = arguments.iter().map(|argument| argument.as_str().unwrap().to_owned());
    operator::settings::parse(read, |_| None).unwrap();
}

#[test]
fn the_uninstall_hook_follows_the_operators_settings() {
    let values = json!({
        "compat": { "jetstreamGroup": { "enabled": false } },
        "nodeSelector": { "pool": "system" }, "tolerations": [{ "operator": "Exists" }],
    });
    let job = rendered("uninstall", values.clone()).unwrap().remove(0);
    let pod = &job["spec"]["template"]["spec"];
    assert!(pod["containers"][0]["args"].as_array().unwrap().contains(&json!("--jetstream-kinds=false")));
    assert_eq!(pod["containers"][0]["resources"]["limits"]["memory"], "256Mi");
    assert_eq!(
        (&pod["nodeSelector"], &pod["tolerations"]),
        (&values["nodeSelector"], &values["tolerations"])
    );
}

#[tokio::test]
async fn unusual_names_and_versions_give_valid_objects_on_openshift() {
    let folder = tempfile::tempdir().unwrap();
    let run = |arguments: &[&str]| {
        let output = Command::new(helm())
            .env_clear()
            .env("HOME", folder.path())
            .current_dir(folder.path())
            .args(arguments)
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    // Flux appends a digest to the version, and a parent chart passes its `enabled` condition down.
    run(&["package", concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/operator"), "--version=1.0.0+abc"]);
    let text = run(&[
        "template",
        &"9".repeat(53),
        "operator-1.0.0+abc.tgz",
        "--namespace=1234",
        "--kube-version",
        KUBERNETES,
        "--api-versions=security.openshift.io/v1",
        "--set=enabled=true,externalMetrics.enabled=true,pdb.enabled=true,crds.install=false",
    ]);
    assert!(text.contains("runAsNonRoot") && !text.contains("65532"));

    let client = apiserver::admin().await;
    let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "1234" } });
    crate::rights::install(&client, vec![namespace]).await;
    let objects = serde_yaml::Deserializer::from_str(&text).map(|part| Value::deserialize(part).unwrap());
    let parameters = kube::api::PatchParams::apply("helm").force().dry_run();
    crate::rights::apply_all(&client, objects.filter(|object| !object.is_null()).collect(), parameters).await;
}

#[test]
fn rendering_without_a_cluster_does_not_replace_another_metrics_provider() {
    let (metrics, keda, myelin) =
        ("external.metrics.k8s.io/v1beta1", "keda.sh/v1alpha1", "myelin.dev/v1alpha1");
    let render = |api_versions: &[&str], replace: bool| {
        let values = json!({ "externalMetrics": { "enabled": true, "replaceProvider": replace } });
        let objects = rendered_for(api_versions, "external-metrics", values)?;
        Ok::<_, String>(objects.iter().any(|object| object["kind"] == "APIService"))
    };
    for taken in [&[metrics][..], &[metrics, keda, myelin]] {
        assert!(render(taken, false).unwrap_err().contains("externalMetrics.replaceProvider"), "{taken:?}");
    }
    assert_eq!(render(&[metrics, keda], true), Ok(true));
    assert_eq!(render(&[], false), Ok(true));
    assert_eq!(render(&[metrics, myelin], false), Ok(true), "the release's own APIService");
}

#[tokio::test]
async fn the_values_for_a_migration_from_nack_install_over_applied_crds() {
    apiserver::admin().await;
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("kubeconfig"), apiserver::kubeconfig()).unwrap();
    let install = async |values: &Value| {
        std::fs::write(folder.path().join("values.json"), values.to_string()).unwrap();
        let output = tokio::process::Command::new(helm())
            .env_clear()
            .env("HOME", folder.path())
            .current_dir(folder.path())
            .args(["install", "from-nack"])
            .arg(repository("charts/operator"))
            .args(["--kubeconfig=kubeconfig", "--values=values.json", "--dry-run=server"])
            .arg("--disable-openapi-validation")
            .output()
            .await
            .unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    let (_, refusal) = install(&json!({})).await;
    assert!(refusal.contains("invalid ownership metadata"), "{refusal}");
    let values = examples("docs/guides/migrate.md").into_iter().find_map(|example| match example {
        Example::ChartValues(values) => Some(values),
        _ => None,
    });
    let (succeeded, error) = install(&values.unwrap()).await;
    assert!(succeeded, "{error}");
}

#[test]
fn the_uninstall_hook_is_rendered_unless_it_is_turned_off() {
    let with_hook = |hook: Value| rendered("uninstall", json!({ "uninstall": { "hook": hook } }));
    // `helm upgrade --reuse-values` leaves a new value unset.
    for hook in [json!(true), Value::Null] {
        assert_eq!(with_hook(hook).unwrap()[0]["kind"], "Job");
    }
    assert!(with_hook(json!(false)).unwrap_err().contains("could not find template"));
}

#[test]
fn the_operator_leaves_a_failed_node_early() {
    let deployment = rendered("deployment", json!({})).unwrap().remove(0);
    let tolerations = deployment["spec"]["template"]["spec"]["tolerations"].as_array().unwrap();
    assert_eq!(Vec::from_iter(tolerations.iter().map(|it| it["tolerationSeconds"].as_u64())), [Some(30); 2]);
}
