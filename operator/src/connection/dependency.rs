//! The Kubernetes objects that a connection was resolved from. A change to one of them triggers a reconcile.

/// A Kubernetes object that a connection is resolved from.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Dependency {
    kind: &'static str,
    namespace: String,
    name: String,
}

impl Dependency {
    fn new(kind: &'static str, namespace: &str, name: &str) -> Self {
        Self { kind, namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// A Secret.
    #[must_use]
    pub fn secret(namespace: &str, name: &str) -> Self {
        Self::new("Secret", namespace, name)
    }

    /// A ConfigMap.
    #[must_use]
    pub fn config_map(namespace: &str, name: &str) -> Self {
        Self::new("ConfigMap", namespace, name)
    }

    /// An Account.
    #[must_use]
    pub fn account(namespace: &str, name: &str) -> Self {
        Self::new("Account", namespace, name)
    }

    /// A NatsAccount.
    #[must_use]
    pub fn nats_account(namespace: &str, name: &str) -> Self {
        Self::new("NatsAccount", namespace, name)
    }

    /// The namespace and name, if this is a NatsCluster.
    #[must_use]
    pub fn as_cluster(&self) -> Option<(&str, &str)> {
        (self.kind == "NatsCluster").then_some((&self.namespace, &self.name))
    }

    /// A NatsCluster.
    #[must_use]
    pub fn cluster(namespace: &str, name: &str) -> Self {
        Self::new("NatsCluster", namespace, name)
    }
}
