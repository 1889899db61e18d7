//! Renders a chart's README from `Chart.yaml`, the values schema and the comments in `values.yaml`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use super::Generated;
use super::markdown::{header, literal, row, type_name};

/// The README of the chart in the directory `chart`.
pub(super) fn page(root: &Path, chart: &str) -> Result<Generated> {
    let read = |name: &str| {
        fs::read_to_string(root.join(chart).join(name)).with_context(|| format!("read {chart}/{name}"))
    };
    let metadata: Value = serde_yaml::from_str(&read("Chart.yaml")?)?;
    let field =
        |key: &str| metadata[key].as_str().with_context(|| format!("{chart}/Chart.yaml has no {key}"));
    let schema = serde_json::from_str(&read("values.schema.json")?)?;
    let text = format!(
        "{}# Chart `{}`\n\n{}\n\nSee [Install on Kubernetes](../../docs/guides/install.md) for usage.\n\n\
         ## Values\n\n| Value | Type | Default | Description |\n|---|---|---|---|\n{}",
        header("values.yaml and values.schema.json"),
        field("name")?,
        field("description")?,
        rows(&read("values.yaml")?, &schema)?,
    );
    Ok(Generated { path: Path::new(chart).join("README.md"), text })
}

/// One row for each value that the schema names, in file order. A group gets a row only if it has a comment.
fn rows(source: &str, schema: &Value) -> Result<String> {
    let values: Value = serde_yaml::from_str(source)?;
    let mut text = String::new();
    for (path, comment) in commented_keys(source) {
        let field = path.iter().fold(schema, |parent, key| &parent["properties"][key]);
        let field =
            field["$ref"].as_str().and_then(|to| schema.pointer(to.strip_prefix('#')?)).unwrap_or(field);
        let is_group = field["properties"].is_object();
        if field.is_null() || (is_group && comment.is_empty()) {
            continue;
        }
        let value = path.iter().fold(&values, |parent, key| &parent[key]);
        let default = if is_group { String::new() } else { literal(value) };
        text += &row(&[&format!("`{}`", path.join(".")), &type_name(field), &default, &comment]);
    }
    Ok(text)
}

/// The path of each key with the comment directly above it. YAML parsers drop comments, so this reads lines.
fn commented_keys(source: &str) -> Vec<(Vec<&str>, String)> {
    let (mut keys, mut comment) = (Vec::new(), String::new());
    let mut parents: Vec<(usize, &str)> = Vec::new();
    for line in source.lines() {
        let content = line.trim_start();
        if let Some(text) = content.strip_prefix('#') {
            comment += text;
            continue;
        }
        let comment = std::mem::take(&mut comment);
        if let Some((key, _)) = content.split_once(':') {
            let indent = line.len() - content.len();
            parents.retain(|(outer, _)| *outer < indent);
            parents.push((indent, key));
            keys.push((parents.iter().map(|(_, key)| *key).collect(), comment));
        }
    }
    keys
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_take_the_comment_directly_above_them() {
        let source =
            "# File comment.\n\nlog:\n  # Log\n  # level.\n  level: info\n# Limits.\nresources:\n  cpu: 1\n";
        let schema = json!({"properties": {
            "log": {"type": "object", "properties": {"level": {"enum": ["info", "debug"]}}},
            "resources": {"type": "object"},
        }});
        assert_eq!(
            rows(source, &schema).unwrap(),
            "| `log.level` | `info`, `debug` | `info` | Log level. |\n\
             | `resources` | object | `{\"cpu\":1}` | Limits. |\n"
        );
    }
}
