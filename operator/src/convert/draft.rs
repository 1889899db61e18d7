//! The NatsCluster under construction, with its Secret and the notes for the user.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::values::{self, Values};

/// Adapts a value to the field that it goes into.
pub(super) type Adapter = fn(Value) -> Value;

/// The state of one conversion.
pub(super) struct Draft {
    /// The name of the NatsCluster.
    pub(super) name: String,
    pub(super) values: Values,
    pub(super) spec: Value,
    /// The data of each Secret, by name.
    pub(super) secrets: BTreeMap<String, BTreeMap<String, String>>,
    /// The environment variables that have become Secret references.
    pub(super) used_variables: BTreeSet<String>,
    pub(super) notes: Vec<String>,
}

impl Draft {
    pub(super) fn set(&mut self, field: &str, value: impl Into<Value>) {
        *values::at(&mut self.spec, field) = value.into();
    }

    /// Notes name values by their path only, because they may be secret.
    pub(super) fn note(&mut self, path: &str, text: &str) {
        self.notes.push(format!("{path}: {text}"));
    }

    /// Drops a value with a note, if it is set.
    pub(super) fn drop_with(&mut self, path: &str, text: &str) {
        if self.values.take(path).is_some() {
            self.note(path, text);
        }
    }

    /// Moves values below `from` to fields below `to`. Each prefix is empty or ends with a dot.
    pub(super) fn carry(&mut self, from: &str, to: &str, keys: &[(&str, &str)]) {
        self.carry_as(std::convert::identity, (from, to), keys);
    }

    /// Like [`Self::carry`]. A value that is a variable remains.
    pub(super) fn carry_as(&mut self, adapt: Adapter, (from, to): (&str, &str), keys: &[(&str, &str)]) {
        for (key, field) in keys {
            let path = format!("{from}{key}");
            if self.values.get(&path).is_some_and(|value| !values::is_indirect(value))
                && let Some(value) = self.values.take(&path)
            {
                self.set(&format!("{to}{field}"), adapt(value));
            }
        }
    }

    /// A reference to the Secret that holds a password or key; `None` for a variable whose source is unknown.
    pub(super) fn secret_ref(&mut self, value: &Value, key: &str) -> Option<Value> {
        let Some(name) = values::variable(value) else { return Some(self.store(key, values::text(value)?)) };
        let source = self.values.get("container.env")?.get(name)?.clone();
        let reference = match source.pointer("/valueFrom/secretKeyRef") {
            Some(reference) => json!({ "name": reference["name"], "key": reference["key"] }),
            None => self.store(key, values::text(source.get("value").unwrap_or(&source))?),
        };
        self.used_variables.insert(name.to_owned());
        Some(reference)
    }

    /// An `authSecretRef` for a literal user and password.
    pub(super) fn login_ref(&mut self, user: &Value, password: &Value, key: &str) -> Option<Value> {
        let (user, password) = (values::text(user)?, values::text(password)?);
        let (user, password) =
            (self.store(&format!("{key}-user"), user), self.store(&format!("{key}-password"), password));
        Some(json!({ "name": user["name"], "usernameKey": user["key"], "passwordKey": password["key"] }))
    }

    /// Adds a key to the Secret `<name>-credentials`.
    fn store(&mut self, key: &str, text: String) -> Value {
        let name = format!("{}-credentials", self.name);
        let data = self.secrets.entry(name.clone()).or_default();
        let mut key = key.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        while data.contains_key(&key) {
            key.push('_');
        }
        data.insert(key.clone(), text);
        json!({ "name": name, "key": key })
    }
}
