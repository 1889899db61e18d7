//! References between resources.

use kube::{KubeSchema, ResourceExt};
use serde::{Deserialize, Serialize};

/// A reference to a resource, possibly in another namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Reference {
    /// Name of the resource.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,
    /// Namespace of the resource. Defaults to this namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
}

/// The namespace and name of a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The namespace.
    pub namespace: String,
    /// The name.
    pub name: String,
}

impl Key {
    /// The key of an object.
    pub fn of(object: &impl ResourceExt) -> Self {
        Self { namespace: object.namespace().unwrap_or_default(), name: object.name_any() }
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl Reference {
    /// The resource that is meant when `holder` contains this reference.
    pub fn resolve(&self, holder: &impl ResourceExt) -> Key {
        let namespace = self.namespace.clone().or_else(|| holder.namespace()).unwrap_or_default();
        Key { namespace, name: self.name.clone() }
    }
}
