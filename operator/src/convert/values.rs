//! A tree of chart values from which converted values are removed, so that the rest can be reported.
//!
//! Paths are separated by dots. As in the chart's templates, a null or empty value counts as unset.

use serde_json::{Map, Value, json};

/// Defaults that have no effect on a NatsCluster, for files that repeat the chart's whole `values.yaml`.
const HARMLESS: [(&str, &str); 12] = [
    ("config.cluster.routeURLs.k8sClusterDomain", "cluster.local"),
    ("config.cluster.tls.dir", "/etc/nats-certs/cluster"),
    ("config.gateway.tls.dir", "/etc/nats-certs/gateway"),
    ("config.leafnodes.tls.dir", "/etc/nats-certs/leafnodes"),
    ("config.mqtt.tls.dir", "/etc/nats-certs/mqtt"),
    ("config.nats.tls.dir", "/etc/nats-certs/nats"),
    ("config.websocket.tls.dir", "/etc/nats-certs/websocket"),
    ("config.jetstream.fileStore.dir", "/data"),
    ("config.resolver.dir", "/data/resolver"),
    ("container.image.repository", "nats"),
    ("tlsCA.dir", "/etc/nats-ca-cert"),
    ("tlsCA.key", "ca.crt"),
];

/// The values that have not been converted yet.
pub(super) struct Values(pub(super) Value);

impl Values {
    pub(super) fn get(&self, path: &str) -> Option<&Value> {
        path.split('.').try_fold(&self.0, |value, key| value.get(key)).filter(|value| !is_unset(value))
    }

    pub(super) fn take(&mut self, path: &str) -> Option<Value> {
        let (parents, key) = path.rsplit_once('.').unwrap_or(("", path));
        let mut parents = parents.split('.').filter(|key| !key.is_empty());
        let parent = parents.try_fold(&mut self.0, |value, key| value.get_mut(key))?;
        parent.as_object_mut()?.shift_remove(key).filter(|value| !is_unset(value))
    }

    /// Takes the first that is set of several spellings of a key.
    pub(super) fn take_any(&mut self, parent: &str, keys: &[&str]) -> Option<Value> {
        keys.iter().find_map(|key| self.take(&format!("{parent}.{key}")))
    }

    pub(super) fn take_map(&mut self, path: &str) -> Map<String, Value> {
        match self.get(path).is_some_and(Value::is_object).then(|| self.take(path)) {
            Some(Some(Value::Object(members))) => members,
            _ => Map::new(),
        }
    }

    pub(super) fn take_list(&mut self, path: &str) -> Vec<Value> {
        match self.get(path).is_some_and(Value::is_array).then(|| self.take(path)) {
            Some(Some(Value::Array(items))) => items,
            _ => Vec::new(),
        }
    }

    /// Takes a section's switch. The chart ignores the rest of a disabled section, so that is dropped.
    pub(super) fn is_enabled(&mut self, section: &str, default: bool) -> bool {
        let is_enabled = self.take(&format!("{section}.enabled")).map_or(default, |value| value != false);
        if !is_enabled {
            self.take(section);
        }
        is_enabled
    }

    /// Moves a subtree, and merges it over what is there.
    pub(super) fn fold(&mut self, from: &str, to: &str) {
        if let Some(value) = self.take(from) {
            merge(at(&mut self.0, to), value);
        }
    }

    /// The paths of the remaining values.
    pub(super) fn remaining(&self) -> Vec<String> {
        fn collect(path: String, value: &Value, paths: &mut Vec<String>) {
            match value {
                Value::Object(members) => {
                    let dot = if path.is_empty() { "" } else { "." };
                    members.iter().for_each(|(key, it)| collect(format!("{path}{dot}{key}"), it, paths));
                }
                _ if is_unset(value)
                    || HARMLESS.iter().any(|(at, default)| *at == path && value == default) => {}
                _ => paths.push(path),
            }
        }
        let mut paths = Vec::new();
        collect(String::new(), &self.0, &mut paths);
        paths
    }
}

fn is_unset(value: &Value) -> bool {
    value.is_null() || *value == "" || *value == json!([]) || *value == json!({})
}

/// The value at a path, which is created if necessary.
pub(super) fn at<'a>(root: &'a mut Value, path: &str) -> &'a mut Value {
    path.split('.').fold(root, member)
}

fn member<'a>(object: &'a mut Value, key: &str) -> &'a mut Value {
    if !object.is_object() {
        *object = json!({});
    }
    &mut object[key]
}

pub(super) fn merge(target: &mut Value, value: Value) {
    match value {
        Value::Object(members) if !target.is_null() => {
            members.into_iter().for_each(|(key, it)| merge(member(target, &key), it));
        }
        other => *target = other,
    }
}

/// Turns the operations of each `patch` list that set a key or append to a list into entries of the `merge` beside it.
/// The other operations depend on what the chart renders, and remain.
pub(super) fn fold_patches(section: &mut Value) {
    let Some(members) = section.as_object_mut() else { return };
    members.iter_mut().filter(|(key, _)| *key != "merge").for_each(|(_, it)| fold_patches(it));
    let Some(Value::Array(mut operations)) = members.get_mut("patch").map(Value::take) else { return };
    operations.retain(|operation| {
        let keys = operation["path"].as_str().unwrap_or_default().split('/').skip(1);
        let keys: Vec<_> = keys.map(|key| key.replace("~1", "/").replace("~0", "~")).collect();
        let (is_append, keys) = match keys.split_last() {
            Some((last, parents)) if last == "-" => (true, parents),
            _ => (false, keys.as_slice()),
        };
        let is_setting = operation["op"] == "add" || operation["op"] == "replace";
        if !is_setting || keys.is_empty() || keys.iter().any(|key| key.parse::<usize>().is_ok()) {
            return true;
        }
        match (keys.iter().fold(&mut section["merge"], |it, key| member(it, key)), operation["value"].clone())
        {
            (Value::Array(items), value) if is_append => items.push(value),
            (target, value) => *target = if is_append { json!([value]) } else { value },
        }
        false
    });
    section["patch"] = operations.into();
}

/// Removes the `<< >>` with which the chart marks unquoted text. Variables keep theirs.
pub(super) fn unquote(value: &mut Value) {
    match value {
        Value::Object(members) => members.values_mut().for_each(unquote),
        Value::Array(items) => items.iter_mut().for_each(unquote),
        _ => {
            if let Some(text) = raw(value).filter(|text| !text.starts_with('$')) {
                *value = serde_json::from_str(text).unwrap_or_else(|_| text.into());
            }
        }
    }
}

fn raw(value: &Value) -> Option<&str> {
    Some(value.as_str()?.strip_prefix("<<")?.strip_suffix(">>")?.trim())
}

/// The name in `<< $NAME >>`.
pub(super) fn variable(value: &Value) -> Option<&str> {
    raw(value)?.strip_prefix('$')
}

/// Whether a value depends on a variable or an included file.
pub(super) fn is_indirect(value: &Value) -> bool {
    match value {
        Value::Object(members) => {
            members.iter().any(|(key, it)| key.ends_with("$include") || is_indirect(it))
        }
        Value::Array(items) => items.iter().any(is_indirect),
        _ => variable(value).is_some(),
    }
}

/// A string, or a number that YAML took a string for.
pub(super) fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) if !is_indirect(value) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// A server size as a Kubernetes quantity. To the server, `1K` is 1000 and `1KB` is 1024.
pub(super) fn quantity(size: Value) -> Value {
    let parts = size.as_str().and_then(|text| text.split_at_checked(text.find(char::is_alphabetic)?));
    let Some((number, unit)) = parts else { return size };
    let unit = unit.to_ascii_uppercase();
    match ["IB", "I", "B"].iter().find_map(|suffix| unit.strip_suffix(suffix)) {
        Some("") => number.into(),
        Some(prefix) => format!("{number}{prefix}i").into(),
        None => format!("{number}{}", unit.replace('K', "k")).into(),
    }
}

/// A server duration, in which a bare number means seconds.
pub(super) fn duration(span: Value) -> Value {
    if span.is_number() { format!("{span}s").into() } else { span }
}
