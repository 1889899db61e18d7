//! The signing keys of an account. In JSON they are a list of public keys and scope objects.

use std::collections::BTreeMap;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

use crate::UserAccess;
use crate::json::default_to_unlimited;

const USER_SCOPE: &str = "user_scope";

/// Fixes the permissions and limits of all users that one key signs.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct UserScope {
    /// A name for the key.
    pub role: String,
    /// Permissions and limits. Subjects may contain `{{name()}}` and similar functions.
    pub template: UserAccess,
    /// Free text.
    pub description: String,
}

impl Default for UserScope {
    fn default() -> Self {
        Self { role: String::new(), template: UserAccess::unlimited(), description: String::new() }
    }
}

/// Public keys that may sign for an account, each with its scope if it has one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SigningKeys(pub BTreeMap<String, Option<Box<UserScope>>>);

impl SigningKeys {
    /// Whether `key` is a signing key, with or without a scope.
    pub fn contains(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// The scope of `key`, if it is a scoped signing key.
    pub fn scope(&self, key: &str) -> Option<&UserScope> {
        self.0.get(key)?.as_deref()
    }

    /// Adds or replaces a key.
    pub fn insert(&mut self, key: impl Into<String>, scope: Option<UserScope>) {
        self.0.insert(key.into(), scope.map(Box::new));
    }
}

impl Serialize for SigningKeys {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|(key, scope)| match scope.as_deref() {
            None => json!(key),
            Some(UserScope { role, template, description }) => json!({
                "kind": USER_SCOPE, "key": key, "role": role, "template": template, "description": description,
            }),
        }))
    }
}

impl<'de> Deserialize<'de> for SigningKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut keys = Self::default();
        for mut entry in Vec::<Value>::deserialize(deserializer)? {
            if let Value::String(key) = entry {
                keys.insert(key, None);
                continue;
            }
            if entry["kind"] != USER_SCOPE {
                return Err(Error::custom("a signing key must be a public key or have the kind user_scope"));
            }
            if let Some(Value::Object(template)) = entry.get_mut("template") {
                default_to_unlimited(template);
            }
            let key = entry["key"].as_str().unwrap_or_default().to_owned();
            keys.insert(key, Some(serde_json::from_value(entry).map_err(Error::custom)?));
        }
        Ok(keys)
    }
}
