//! Reads the YAML examples of the manual and applies them as `kubectl` would.

use std::path::{Path, PathBuf};

use kube::Api;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use serde::Deserialize;
use serde_json::{Value, json};

use super::until;
use super::world::World;

/// The guide that creates the cluster on which the other guides build.
pub(crate) const INSTALL_GUIDE: &str = "docs/guides/install.md";

/// One YAML document of a page.
pub(crate) enum Example {
    /// A complete Kubernetes object.
    Manifest(Value),
    /// A merge patch, with the type and name from its `# Merge into` line filled in.
    Merge(Value),
    /// Values for the operator's chart.
    ChartValues(Value),
}

pub(crate) fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// The examples of a page, in order.
pub(crate) fn examples(page: &str) -> Vec<Example> {
    let text = std::fs::read_to_string(repository(page)).unwrap();
    let mut examples = Vec::new();
    for block in text.split("```yaml\n").skip(1).map(|rest| rest.split_once("```").unwrap().0) {
        let first_line = block.lines().next().unwrap();
        for document in serde_yaml::Deserializer::from_str(block) {
            let mut value = Value::deserialize(document).unwrap();
            examples.push(if let Some(target) = first_line.strip_prefix("# Merge into ") {
                let (kind, name) = target.split_once(' ').unwrap();
                let version = if kind.starts_with("Nats") {
                    "myelin.dev/v1alpha1"
                } else {
                    "jetstream.nats.io/v1beta2"
                };
                value["apiVersion"] = json!(version);
                value["kind"] = json!(kind);
                value["metadata"]["name"] = json!(name);
                Example::Merge(value)
            } else if first_line == "# Chart values" {
                Example::ChartValues(value)
            } else {
                assert!(
                    value["kind"].is_string(),
                    "{page}: not a manifest, a patch or chart values:\n{block}"
                );
                Example::Manifest(value)
            });
        }
    }
    examples
}

impl Example {
    /// Sends the example to the API server, which rejects unknown fields. Chart values are not objects.
    pub(crate) async fn apply(&self, world: &World) -> kube::Result<()> {
        let (object, patch) = match self {
            Self::Manifest(object) => (object, Patch::Apply(object)),
            Self::Merge(object) => (object, Patch::Merge(object)),
            Self::ChartValues(_) => return Ok(()),
        };
        let (api, name) = locate(world, object);
        api.patch(name, &PatchParams::apply("reader").validation_strict(), &patch).await.map(drop)
    }

    /// If the operator manages the object, waits until its current generation is Ready.
    pub(crate) async fn until_ready(&self, world: &World) {
        let (Self::Manifest(object) | Self::Merge(object)) = self else { return };
        let version = object["apiVersion"].as_str().unwrap();
        if !version.starts_with("myelin.dev/") && !version.starts_with("jetstream.nats.io/") {
            return;
        }
        let (api, name) = locate(world, object);
        let mut shown = Value::Null;
        until(&format!("Ready after {object}"), async || {
            let found = api.get(name).await.unwrap();
            let status = &found.data["status"];
            let ready =
                status["conditions"].as_array()?.iter().find(|condition| condition["type"] == "Ready")?;
            if shown != ready["message"] {
                shown = ready["message"].clone();
                eprintln!("{name}: {shown}");
            }
            (ready["status"] == "True" && status["observedGeneration"].as_i64() == found.metadata.generation)
                .then_some(())
        })
        .await;
    }
}

/// Applies the examples of a page and waits for each.
pub(crate) async fn follow(world: &World, page: &str) {
    for example in examples(page) {
        example.apply(world).await.unwrap();
        example.until_ready(world).await;
    }
}

fn locate<'a>(world: &World, object: &'a Value) -> (Api<DynamicObject>, &'a str) {
    let version = object["apiVersion"].as_str().unwrap();
    let (group, version) = version.split_once('/').unwrap_or(("", version));
    let resource =
        ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, object["kind"].as_str().unwrap()));
    (
        Api::namespaced_with(world.client.clone(), &world.namespace, &resource),
        object["metadata"]["name"].as_str().unwrap(),
    )
}
