//! Converts the values of the official NATS Helm chart, version 1.0 and later, into a NatsCluster. Pure.
//!
//! Every value is either converted, without effect in the chart too, or named in a note. Omitted values get the chart's
//! defaults, not those of a NatsCluster.

mod auth;
mod draft;
mod listeners;
mod options;
#[cfg(test)]
mod tests;
mod values;
mod workload;
mod yaml;

use config::lang::{INVALID_BYTES, decode_bytes};
use crd::NatsClusterSpec;
use crd::nats_cluster::validate::{SpecError, validate};
use draft::Draft;
use serde_json::{Value, json};
use values::Values;

/// Top-level keys that show the values to be those of a supported chart.
const KEYS: [&str; 6] = ["config", "container", "podTemplate", "natsBox", "promExporter", "statefulSet"];
/// Top-level keys of the charts before 1.0, and of Bitnami's.
const FOREIGN_KEYS: [&str; 7] =
    ["nats", "cluster", "auth", "natsbox", "exporter", "jetstream", "replicaCount"];

/// Why values cannot be converted at all.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    /// This line has bytes of another encoding, which could be part of a password.
    #[error("line {0} is not valid UTF-8 or UTF-16: save the values as UTF-8")]
    Encoding(usize),
    /// The input cannot be parsed, or the output cannot be written.
    #[error("invalid YAML: {0}")]
    Yaml(String),
    /// The values belong to another chart.
    #[error(
        "these are not values of the NATS chart 1.0 or later, which keeps its settings under `config`: upgrade them, or write the NatsCluster by hand"
    )]
    OtherChart,
    /// The input is a Kubernetes object, whose values may be spread over other objects and files.
    #[error(
        "this is a manifest of kind {0}, not the values of a chart: convert the output of `helm get values <release> -o yaml`, or the values inside the manifest"
    )]
    Manifest(String),
}

/// The result of a conversion.
#[derive(Debug)]
pub struct Conversion {
    /// The Secrets for the credentials in the values, then the NatsCluster.
    pub objects: Vec<Value>,
    /// What was not carried over or needs attention, each with the path of its value.
    pub notes: Vec<String>,
    /// Why the NatsCluster has to be edited before it can work.
    pub problem: Option<String>,
}

impl Conversion {
    /// The objects as YAML documents.
    ///
    /// # Errors
    /// If the serializer fails.
    pub fn manifest(&self) -> Result<String, ConvertError> {
        let documents = self.objects.iter().map(serde_saphyr::to_string).collect::<Result<Vec<_>, _>>();
        Ok(documents.map_err(|error| ConvertError::Yaml(error.to_string()))?.join("---\n"))
    }
}

/// Converts a `values.yaml` into a NatsCluster called `name`. The values may also be those of a parent chart.
///
/// # Errors
/// If the file is not the values of the chart.
pub fn convert(file: impl AsRef<[u8]>, name: &str) -> Result<Conversion, ConvertError> {
    let (values, notes) = parse(&decode_bytes(file.as_ref()))?;
    let mut draft = Draft {
        name: name.to_owned(),
        values,
        spec: json!({ "replicas": 1 }),
        secrets: Default::default(),
        used_variables: Default::default(),
        notes,
    };
    workload::normalize(&mut draft);
    auth::convert(&mut draft);
    options::jetstream(&mut draft);
    listeners::convert(&mut draft);
    options::additional(&mut draft);
    workload::convert(&mut draft);
    let problem = check(&mut draft).err();
    let namespace = draft.values.take("namespaceOverride");
    for path in draft.values.remaining() {
        draft.note(&path, "not carried over");
    }
    let metadata = |name: &str| match &namespace {
        Some(namespace) => json!({ "name": name, "namespace": namespace }),
        None => json!({ "name": name }),
    };
    let secret = |(name, data): (&String, _)| json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata(name), "stringData": data });
    let cluster = json!({
        "apiVersion": "myelin.dev/v1alpha1", "kind": "NatsCluster", "metadata": metadata(name), "spec": draft.spec,
    });
    Ok(Conversion {
        objects: draft.secrets.iter().map(secret).chain([cluster]).collect(),
        notes: draft.notes,
        problem,
    })
}

fn parse(text: &str) -> Result<(Values, Vec<String>), ConvertError> {
    if let Some(index) = text.lines().position(|line| line.contains(INVALID_BYTES)) {
        return Err(ConvertError::Encoding(index + 1));
    }
    let (mut root, mut notes) = (json!({}), Vec::new());
    let documents = yaml::documents(text).map_err(ConvertError::Yaml)?;
    if documents.len() > 1 {
        notes.push("---: the documents are merged as in Helm 4; Helm 3 reads only the first".to_owned());
    }
    for document in documents {
        if !document.is_object() {
            return Err(ConvertError::OtherChart);
        }
        values::merge(&mut root, document);
    }
    if let Some(kind) = root["kind"].as_str().filter(|_| root["apiVersion"].is_string()) {
        return Err(ConvertError::Manifest(kind.to_owned()));
    }
    let has_any = |values: &Value, keys: &[&str]| keys.iter().any(|key| values.get(key).is_some());
    if has_any(&root["nats"], &KEYS)
        && !has_any(&root, &["natsbox", "exporter"])
        && !has_any(&root["config"], &["cluster", "jetstream"])
    {
        notes.push(
            "nats: only this subchart's values are converted, and the paths below are relative to it"
                .to_owned(),
        );
        root = root["nats"].take();
    }
    if root.get("config").is_none() && has_any(&root, &FOREIGN_KEYS) {
        return Err(ConvertError::OtherChart);
    }
    values::fold_patches(&mut root);
    if let Some(config) = root.get_mut("config") {
        values::unquote(config);
    }
    Ok((Values(root), notes))
}

/// Validates the spec as the operator would. A store size that is too large for a NatsCluster falls back to its default.
fn check(draft: &mut Draft) -> Result<(), String> {
    loop {
        let spec: NatsClusterSpec =
            serde_json::from_value(draft.spec.clone()).map_err(|error| error.to_string())?;
        let (store, reason) = match validate(&spec) {
            Err(SpecError::MemoryStoreTooLarge { .. }) => ("memoryStore", "75% of the memory limit"),
            Err(SpecError::FileStoreTooLarge { .. }) => ("fileStore", "95% of the volume"),
            result => return result.map_err(|error| error.to_string()),
        };
        draft.spec["jetstream"][store] = json!({});
        draft.note(
            &format!("config.jetstream.{store}.maxSize"),
            &format!("not carried over: it exceeds {reason}"),
        );
    }
}
