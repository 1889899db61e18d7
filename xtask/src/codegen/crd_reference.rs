//! Renders the reference page of a CRD from its OpenAPI schema.

use anyhow::Result;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use serde_json::Value;

use super::Generated;
use super::markdown::{header, inline, literal, row, type_name};

/// Fields that hold a standard Kubernetes type. Kubernetes documents their members.
const KUBERNETES_FIELDS: [(&str, &str); 7] = [
    ("affinity", "Affinity"),
    ("conditions", "list of Condition"),
    ("containerSecurityContext", "SecurityContext"),
    ("podSecurityContext", "PodSecurityContext"),
    ("pullSecrets", "list of LocalObjectReference"),
    ("tolerations", "list of Toleration"),
    ("topologySpreadConstraints", "list of TopologySpreadConstraint"),
];
const TABLE_HEAD: &str = "| Field | Type | Default | Description |\n|---|---|---|---|\n";

/// The page for the stored version of a CRD.
pub(super) fn page(crd: &CustomResourceDefinition) -> Result<Generated> {
    let (names, group) = (&crd.spec.names, &crd.spec.group);
    let mut text = format!("{}# {}\n", header("crates/crd"), names.kind);
    for version in crd.spec.versions.iter().filter(|version| version.storage) {
        let schema = serde_json::to_value(&version.schema)?["openAPIV3Schema"].take();
        text += &format!("\n{}\n\n", inline(description(&schema)));
        text += &format!("API version `{group}/{}`, resource `{}`", version.name, names.plural);
        text.extend(names.short_names.iter().flatten().map(|name| format!(", short name `{name}`")));
        text += ".\n";
        for part in ["spec", "status"] {
            text += &sections(part, &schema["properties"][part]);
        }
    }
    Ok(Generated { path: format!("docs/reference/crds/{}.md", names.kind.to_lowercase()).into(), text })
}

/// One table for the direct fields of `spec` or `status`, then one for each field that has members.
fn sections(part: &str, schema: &Value) -> String {
    let mut text = format!("\n## {part}\n\n{TABLE_HEAD}");
    let mut subsections = String::new();
    for (name, field) in properties(schema) {
        let members = nested_rows("", name, field);
        text += &field_row(&format!("`{name}`"), name, schema);
        if !members.is_empty() {
            subsections += &format!("\n### `{part}.{name}`\n\n{TABLE_HEAD}{members}");
        }
    }
    text + &subsections
}

/// Rows for all members of a field at any depth, named by their path.
fn nested_rows(prefix: &str, name: &str, field: &Value) -> String {
    let mut text = String::new();
    if kubernetes_type(name).is_some() {
        return text;
    }
    let object = field.get("items").unwrap_or(field);
    for (name, member) in properties(object) {
        text += &field_row(&format!("`{prefix}{name}`"), name, object);
        let list = if member["type"] == "array" { "[]" } else { "" };
        text += &nested_rows(&format!("{prefix}{name}{list}."), name, member);
    }
    text
}

fn field_row(label: &str, name: &str, parent: &Value) -> String {
    let field = &parent["properties"][name];
    let required = parent["required"].as_array().is_some_and(|names| names.contains(&name.into()));
    let default = match &field["default"] {
        Value::Null if required => "required".to_owned(),
        // The defaults of an object appear on its members.
        Value::Null | Value::Object(_) => String::new(),
        value => literal(value),
    };
    let kind = kubernetes_type(name).map_or_else(|| type_name(field), |kind| format!("{kind} (Kubernetes)"));
    row(&[label, &kind, &default, description(field)])
}

fn kubernetes_type(name: &str) -> Option<&'static str> {
    KUBERNETES_FIELDS.iter().find(|(field, _)| *field == name).map(|(_, kind)| *kind)
}

fn properties(schema: &Value) -> impl Iterator<Item = (&String, &Value)> {
    schema["properties"].as_object().into_iter().flatten()
}

fn description(schema: &Value) -> &str {
    schema["description"].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nested_fields_get_paths_and_kubernetes_types_stay_closed() {
        let user =
            json!({"type": "object", "required": ["name"], "properties": {"name": {"type": "string"}}});
        let schema = json!({"properties": {
            "affinity": {"type": "object", "properties": {"hidden": {"type": "string"}}},
            "auth": {"type": "object", "properties": {"users": {"type": "array", "items": user}}},
            "replicas": {"type": "integer", "default": 3, "description": "Servers."},
        }});
        let expected = format!(
            "\n## spec\n\n{TABLE_HEAD}\
             | `affinity` | Affinity (Kubernetes) |  |  |\n\
             | `auth` | object |  |  |\n\
             | `replicas` | integer | `3` | Servers. |\n\
             \n### `spec.auth`\n\n{TABLE_HEAD}\
             | `users` | list of object |  |  |\n\
             | `users[].name` | string | required |  |\n"
        );
        assert_eq!(sections("spec", &schema), expected);
    }
}
