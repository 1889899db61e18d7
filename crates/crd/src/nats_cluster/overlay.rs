//! Parses `podTemplate.spec`, the PodSpec that is merged over the generated one.
//!
//! The CRD leaves it untyped, because the PodSpec schema would more than double its size. Unknown fields are
//! therefore found here.

use k8s_openapi::api::core::v1::PodSpec;
use serde_json::{Map, Value};

/// Name of the server's container.
pub const CONTAINER: &str = "nats";
/// Pod fields that the servers' DNS names or the rollout depend on.
const POD_FIELDS: [&str; 4] = ["hostname", "subdomain", "restartPolicy", "activeDeadlineSeconds"];
/// Fields of the server's container that the operator derives from the spec.
const CONTAINER_FIELDS: [&str; 5] = ["image", "command", "args", "ports", "resources"];
/// The generated volumes.
pub const VOLUMES: [&str; 4] = ["config", "run", "tmp", "js"];
/// Their mount paths in the server's container.
pub const MOUNT_PATHS: [&str; 4] = ["/etc/nats", "/var/run/nats", "/tmp", "/data"];
/// The generated environment variables.
pub const VARIABLES: [&str; 3] = ["POD_NAME", "POD_NAMESPACE", "POD_IP"];

/// Why an overlay cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OverlayError {
    /// A value has the wrong type.
    #[error("podTemplate.spec is not a PodSpec: {0}")]
    Malformed(String),
    /// Kubernetes has no such field.
    #[error("podTemplate.spec{0} is not a field of a PodSpec: correct or remove it")]
    Unknown(String),
    /// The overlay would replace what the operator depends on.
    #[error("podTemplate.spec: {0} is set by the operator: remove it, or use the NatsCluster's own field")]
    Reserved(String),
    /// A container would not run.
    #[error(
        "podTemplate.spec: container `{0}` has no image: set one, or name it `{CONTAINER}` to change the server's"
    )]
    NoImage(String),
}

/// Parses and checks an overlay.
///
/// # Errors
/// If it is not a PodSpec, or replaces what the operator depends on.
pub fn parse(overlay: &Map<String, Value>) -> Result<PodSpec, OverlayError> {
    let mut written = Value::Object(overlay.clone());
    quote_quantities(&mut written);
    let pod: PodSpec = serde_json::from_value(written.clone())
        .map_err(|error| OverlayError::Malformed(error.to_string()))?;
    if let Some(path) = first_missing(&written, &serde_json::json!(pod)) {
        return Err(OverlayError::Unknown(path));
    }
    if let Some(what) = reserved(&written) {
        return Err(OverlayError::Reserved(what));
    }
    let sidecars = pod.containers.iter().filter(|container| container.name != CONTAINER);
    let incomplete = sidecars.chain(pod.init_containers.iter().flatten()).find(|it| it.image.is_none());
    match incomplete {
        Some(container) => Err(OverlayError::NoImage(container.name.clone())),
        None => Ok(pod),
    }
}

/// Kubernetes takes `cpu: 1` for `cpu: "1"`.
fn quote_quantities(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(quote_quantities),
        Value::Object(members) => {
            for (key, member) in members {
                match member.as_object_mut().filter(|_| key == "requests" || key == "limits") {
                    Some(amounts) => {
                        amounts
                            .values_mut()
                            .filter(|it| it.is_number())
                            .for_each(|it| *it = it.to_string().into());
                    }
                    None => quote_quantities(member),
                }
            }
        }
        _ => {}
    }
}

/// The path of the first value that was `written` but not `parsed`.
fn first_missing(written: &Value, parsed: &Value) -> Option<String> {
    match written {
        Value::Null => None,
        Value::Array(items) if items.is_empty() => None,
        _ if parsed.is_null() => Some(String::new()),
        Value::Object(members) => {
            members.iter().find_map(|(key, it)| Some(format!(".{key}{}", first_missing(it, &parsed[key])?)))
        }
        Value::Array(items) => items
            .iter()
            .enumerate()
            .find_map(|(at, it)| Some(format!("[{at}]{}", first_missing(it, &parsed[at])?))),
        _ => None,
    }
}

fn reserved(pod: &Value) -> Option<String> {
    let field = |object: &Value, names: &[&str]| {
        names.iter().find(|name| !object[**name].is_null()).map(|name| format!("`{name}`"))
    };
    let entry = |kind: &str, list: &Value, key: &str, names: &[&str]| {
        let mut used = list.as_array()?.iter().filter_map(|item| item[key].as_str());
        used.find(|name| names.contains(&name.trim_end_matches('/')))
            .map(|name| format!("the {kind} `{name}`"))
    };
    let in_server = |server: &Value| {
        field(server, &CONTAINER_FIELDS)
            .or_else(|| entry("mount", &server["volumeMounts"], "mountPath", &MOUNT_PATHS))
            .or_else(|| entry("variable", &server["env"], "name", &VARIABLES))
            .map(|what| format!("{what} of the container `{CONTAINER}`"))
    };
    let servers = pod["containers"].as_array().into_iter().flatten().filter(|it| it["name"] == CONTAINER);
    field(pod, &POD_FIELDS)
        .or_else(|| entry("volume", &pod["volumes"], "name", &VOLUMES))
        .or_else(|| servers.filter_map(in_server).next())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_overlay_takes_fields_that_are_newer_than_kubernetes_1_34() {
        let overlay = json!({
            "schedulingGroup": {"podGroupName": "servers"},
            "volumes": [{"name": "logs", "emptyDir": {"mode": 0o750}}],
        });
        let pod = json!(parse(overlay.as_object().unwrap()).unwrap());
        for field in ["schedulingGroup", "volumes"] {
            assert_eq!(pod[field], overlay[field]);
        }
    }

    #[test]
    fn a_faulty_overlay_is_refused_with_the_place() {
        let server = |field: &str, value: Value| json!({"containers": [{"name": "nats", field: value}]});
        for (overlay, part) in [
            (json!({"volumes": 1}), "is not a PodSpec"),
            (json!({"sidecars": [{}]}), "spec.sidecars is not a field"),
            (server("env", json!([{"name": "A", "valeu": "b"}])), "spec.containers[0].env[0].valeu is not"),
            (json!({"hostname": "a"}), "`hostname` is set by"),
            (json!({"volumes": [{"name": "js"}]}), "the volume `js`"),
            (server("image", json!("a")), "`image` of the container"),
            (server("env", json!([{"name": "POD_NAME"}])), "the variable `POD_NAME`"),
            (server("volumeMounts", json!([{"name": "a", "mountPath": "/data/"}])), "the mount `/data/`"),
            (json!({"containers": [{"name": "server"}]}), "`server` has no image"),
        ] {
            let error = parse(overlay.as_object().unwrap()).unwrap_err().to_string();
            assert!(error.contains(part), "{overlay}: {error}");
        }
    }
}
