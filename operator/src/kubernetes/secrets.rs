//! Reads the Secrets that a NatsCluster names, with errors for the user.

use k8s_openapi::api::core::v1::Secret;
use kube::Api;

use crate::error::Error;

/// Reads a Secret that must exist.
pub async fn named(api: &Api<Secret>, name: &str) -> Result<Secret, Error> {
    api.get_opt(name).await?.ok_or_else(|| absent(name))
}

/// The error for a Secret that does not exist.
#[must_use]
pub fn absent(name: &str) -> Error {
    Error::Secret {
        name: name.to_owned(),
        problem: "does not exist: create it or correct the name".to_owned(),
    }
}

/// The error for a key that a Secret lacks.
#[must_use]
pub fn missing(secret: &str, key: &str) -> Error {
    Error::Secret {
        name: secret.to_owned(),
        problem: format!("has no key `{key}`: add it or correct the name"),
    }
}

/// The error for a Secret that `suppliedSecrets` keeps the operator from generating.
#[must_use]
pub fn not_supplied(name: &str) -> Error {
    Error::Secret {
        name: name.to_owned(),
        problem: "does not exist, and suppliedSecrets is set: create it".to_owned(),
    }
}
