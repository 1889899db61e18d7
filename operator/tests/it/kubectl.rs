//! The shipped YAML through real kubectl and Helm. They read YAML 1.1, unlike the parser of the other tests.

use ::crd::jetstream::Stream;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::jetstream::{apply, stream, until_ready, world};
use crate::support::apiserver::{self, Apiserver};
use crate::support::manual::repository;
use crate::support::shell::Shell;
use crate::support::tools::{helm, kubectl};
use crate::support::until;

/// A value that no enum has.
const INVALID: &str = "NoSuchValue";

fn definitions() -> Vec<CustomResourceDefinition> {
    [::crd::definitions(), ::crd::jetstream::definitions()].concat()
}

fn schema(definition: &CustomResourceDefinition) -> Value {
    let served = definition.spec.versions.iter().find(|version| version.served).unwrap();
    json!(served.schema)["openAPIV3Schema"].take()
}

/// For every enum below `schema`, one document per value and one with [`INVALID`]. Other fields are left out.
fn enum_documents(schema: &Value) -> Vec<Value> {
    let values =
        schema["enum"].as_array().into_iter().flat_map(|all| all.iter().cloned().chain([json!(INVALID)]));
    let mut documents: Vec<Value> = values.collect();
    for (name, child) in schema["properties"].as_object().into_iter().flatten() {
        documents.extend(enum_documents(child).into_iter().map(|value| json!({ name: value })));
    }
    if let Some(items) = schema.get("items") {
        documents.extend(enum_documents(items).into_iter().map(|value| json!([value])));
    }
    if let Some(entries) = schema.get("additionalProperties") {
        documents.extend(enum_documents(entries).into_iter().map(|value| json!({ "key": value })));
    }
    documents
}

async fn assert_installed_as_defined(server: &Apiserver, installer: &str) {
    let client = server.bare().await;
    for definition in definitions() {
        let (name, spec) = (definition.name_any(), &definition.spec);
        let api = Api::<CustomResourceDefinition>::all(client.clone());
        let installed = api.get(&name).await.unwrap();
        // The API server drops empty fields, so the expected schema takes the same way, but as JSON.
        let parameters = PatchParams::apply("test").force().dry_run();
        let expected = api.patch(&name, &parameters, &Patch::Apply(&definition)).await.unwrap();
        let [installed, expected] = [installed, expected].map(|it| format!("{:#}", schema(&it)));
        let difference =
            installed.lines().zip(expected.lines()).find(|(installed, expected)| installed != expected);
        assert_eq!(difference, None, "{installer} changed the schema of {name}");
        let path = format!("/apis/{}/{}/{}", spec.group, spec.versions[0].name, spec.names.plural);
        let list = || hyper::Request::get(&path).body(Vec::new()).unwrap();
        until(&path, async || client.request_text(list()).await.ok()).await;
    }
}

/// The objects lack required fields, so only the errors about enums count. The invalid values prove that
/// validation reaches each enum.
async fn assert_every_enum_value_is_supported(shell: &Shell) {
    let mut objects = Vec::new();
    for definition in definitions() {
        let version = format!("{}/{}", definition.spec.group, definition.spec.versions[0].name);
        for spec in enum_documents(&schema(&definition)["properties"]["spec"]) {
            let (kind, metadata) =
                (&definition.spec.names.kind, json!({ "name": format!("n{}", objects.len()) }));
            objects.push(
                json!({ "apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec })
                    .to_string(),
            );
        }
    }
    let input = objects.join("\n");
    let errors = shell.run(&kubectl(), "create --dry-run=server -f -", &input).await.unwrap_err();
    let unsupported: Vec<_> =
        errors.split("Unsupported value: \"").skip(1).map(|rest| rest.split('"').next()).collect();
    assert_eq!(unsupported, vec![Some(INVALID); input.matches(INVALID).count()], "{errors}");
    assert!(input.contains(r#""mode":"Off""#));
}

fn files(directory: &str, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let entries = std::fs::read_dir(repository(directory)).unwrap();
    let paths = entries.map(|entry| format!("{directory}/{}", entry.unwrap().file_name().display()));
    let paths: Vec<_> = paths.filter(|path| is_wanted(path)).collect();
    assert!(!paths.is_empty(), "{directory}");
    paths
}

#[tokio::test]
async fn the_crds_from_helm_and_kubectl_accept_every_enum_value_and_example() {
    let server = Apiserver::start().await;
    let shell = Shell::new(&server.kubeconfig());
    shell.run(&helm(), "install crds charts/operator-crds --disable-openapi-validation", "").await.unwrap();
    assert_installed_as_defined(&server, "Helm").await;
    shell.run(&kubectl(), "apply --server-side --force-conflicts -f crds", "").await.unwrap();
    assert_installed_as_defined(&server, "kubectl").await;
    assert_every_enum_value_is_supported(&shell).await;

    let is_manifest = |path: &str| path.ends_with(".yaml") && !path.ends_with(".objects.yaml");
    let directories = ["docs/examples/manifests", "docs/examples/external", "operator/tests/testdata"];
    let manifests: Vec<_> = directories.iter().flat_map(|directory| files(directory, is_manifest)).collect();
    for namespace in ["prod", "shop"] {
        shell.run(&kubectl(), &format!("create namespace {namespace}"), "").await.unwrap();
    }
    let create = format!("create --dry-run=server -f {}", manifests.join(","));
    shell.run(&kubectl(), &create, "").await.unwrap();
}

/// The tests in `guides` apply the parsed examples, so this extends their results to kubectl and Helm.
#[tokio::test]
async fn kubectl_reads_the_examples_of_the_guides_as_the_tests_do() {
    let mut text =
        "apiVersion: example.com/v1\nkind: Examples\nmetadata: { name: all }\nexamples:\n".to_owned();
    for page in [files("docs/guides", |_| true), vec!["README.md".to_owned()]].concat() {
        let page = std::fs::read_to_string(repository(&page)).unwrap();
        for block in page.split("```yaml\n").skip(1).map(|rest| rest.split_once("```").unwrap().0) {
            for document in block.split("\n---\n") {
                text.push_str(&format!("-\n  {}\n", document.trim_end().replace('\n', "\n  ")));
            }
        }
    }
    let output = Shell::new("").run(&kubectl(), "label --local -f - read=yes -o json", &text).await.unwrap();
    let read: Value = serde_json::from_str(&output).unwrap();
    let expected = Value::deserialize(serde_yaml::Deserializer::from_str(&text)).unwrap();
    for (index, example) in expected["examples"].as_array().unwrap().iter().enumerate() {
        assert_eq!(&read["examples"][index], example);
    }
}

#[tokio::test]
async fn tables_show_subjects_as_written_and_end_with_the_age_and_a_message() {
    for definition in definitions() {
        let columns = definition.spec.versions[0].additional_printer_columns.as_ref().unwrap();
        let shown = Vec::from_iter(
            columns.iter().filter(|it| it.priority.unwrap_or(0) == 0).map(|it| it.name.as_str()),
        );
        assert!(shown.ends_with(&["Age", "Message"]), "{}", definition.name_any());
    }
    let (world, _broker) = world().await;
    let subjects = json!({ "subjects": ["orders.>", "b.*", "c", "d", "e", "f", "g"] });
    apply::<Stream>(&world, "orders", stream("orders", subjects)).await.unwrap();
    until_ready::<Stream>(&world, "orders").await;
    let get = format!("get streams --namespace {}", world.namespace);
    let table = Shell::new(&apiserver::kubeconfig()).run(&kubectl(), &get, "").await.unwrap();
    assert!(table.contains(" orders.>,b.*,c,d,e,+2 "), "{table}");
    assert!(table.lines().next().unwrap().ends_with("AGE   MESSAGE"), "{table}");
}
