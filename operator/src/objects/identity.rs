//! Names, labels and the owner reference of child objects.

use std::collections::BTreeMap;

use crd::{CLUSTER_LABEL, NatsCluster};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::ObjectMeta;
use kube::{Resource, ResourceExt};

use crate::error::Error;

/// Labels by name.
pub type Labels = BTreeMap<String, String>;

/// The Argo CD annotations that `present` lacks. With label tracking, Argo CD claims every ownerless object
/// whose `app.kubernetes.io/instance` label equals an Application's name, and would prune it.
#[must_use]
pub fn prune_protection(present: &Labels) -> Labels {
    [
        ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
        ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
    ]
    .into_iter()
    .filter(|(key, _)| !present.contains_key(*key))
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .collect()
}

/// What every child object of one cluster shares.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Name of the cluster object, and of the StatefulSet and the client Service.
    pub name: String,
    /// Namespace of everything.
    pub namespace: String,
    /// Uid of the cluster object.
    pub uid: String,
    owner: OwnerReference,
    common_labels: Labels,
}

impl Identity {
    /// The identity of a cluster that the API server knows.
    ///
    /// # Errors
    /// If the object has no name, namespace or uid.
    pub fn of(cluster: &NatsCluster) -> Result<Self, Error> {
        let owner = cluster.controller_owner_ref(&()).ok_or(Error::Incomplete("name and uid"))?;
        Ok(Self {
            name: cluster.name_any(),
            namespace: cluster.namespace().ok_or(Error::Incomplete("namespace"))?,
            uid: owner.uid.clone(),
            owner: OwnerReference { block_owner_deletion: Some(true), ..owner },
            common_labels: cluster.spec.common_labels.clone(),
        })
    }

    /// Name of the configuration Secret.
    #[must_use]
    pub fn config(&self) -> String {
        format!("{}-config", self.name)
    }

    /// The Secret with the last accepted configuration, while a change is pending.
    #[must_use]
    pub fn accepted_config(&self) -> String {
        format!("{}-config-accepted", self.name)
    }

    /// Name of the CA's Secret.
    #[must_use]
    pub fn authority(&self) -> String {
        format!("{}-ca", self.name)
    }

    /// Name of the ConfigMap with the CA certificate, for clients.
    #[must_use]
    pub fn authority_bundle(&self) -> String {
        format!("{}-ca-bundle", self.name)
    }

    /// Name of the Secret with the certificate of a listener.
    #[must_use]
    pub fn certificate(&self, listener: &str) -> String {
        format!("{}-{listener}-tls", self.name)
    }

    /// Name of a listener's cert-manager Certificate, and of its Secret.
    #[must_use]
    pub fn managed_certificate(&self, listener: &str) -> String {
        format!("{}-{listener}-cert", self.name)
    }

    /// Name of the Secret with the operator's own password.
    #[must_use]
    pub fn operator(&self) -> String {
        format!("{}-operator", self.name)
    }

    /// Name of the PodDisruptionBudget of the pods that may still be catching up.
    #[must_use]
    pub fn catch_up_budget(&self) -> String {
        format!("{}-catching-up", self.name)
    }

    /// Name of the headless Service.
    #[must_use]
    pub fn headless(&self) -> String {
        format!("{}-headless", self.name)
    }

    /// Name of a pod.
    #[must_use]
    pub fn pod(&self, ordinal: i32) -> String {
        format!("{}-{ordinal}", self.name)
    }

    /// The DNS name of a pod, without the cluster domain.
    #[must_use]
    pub fn pod_host(&self, pod: &str) -> String {
        format!("{pod}.{}.{}.svc", self.headless(), self.namespace)
    }

    /// Labels that select the pods. They are immutable in a StatefulSet and never change.
    #[must_use]
    pub fn selector(&self) -> Labels {
        Self::selector_of(&self.name)
    }

    /// The labels that select the pods of the cluster `name`.
    #[must_use]
    pub fn selector_of(name: &str) -> Labels {
        [
            ("app.kubernetes.io/name", "nats"),
            ("app.kubernetes.io/instance", name),
            ("app.kubernetes.io/component", "server"),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into()
    }

    /// The selector as a text.
    #[must_use]
    pub fn selector_text(&self) -> String {
        self.selector().iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
    }

    /// The labels of a child object: the operator's, then its `own`, then the common ones.
    #[must_use]
    pub fn labels(&self, own: &Labels) -> Labels {
        let mut labels = self.common_labels.clone();
        labels.extend(own.clone());
        labels.remove(crd::CAUGHT_UP_LABEL);
        labels.extend(self.selector());
        labels.insert("app.kubernetes.io/managed-by".to_owned(), "myelin-operator".to_owned());
        labels.insert(CLUSTER_LABEL.to_owned(), self.name.clone());
        labels
    }

    /// Metadata of an object that is deleted with the cluster.
    #[must_use]
    pub fn owned(&self, name: String) -> ObjectMeta {
        ObjectMeta {
            owner_references: Some(vec![self.owner.clone()]),
            annotations: None,
            ..self.retained(name)
        }
    }

    /// Metadata of an object that outlives the cluster, unless its finalizer deletes it.
    #[must_use]
    pub fn retained(&self, name: String) -> ObjectMeta {
        ObjectMeta {
            name: Some(name),
            namespace: Some(self.namespace.clone()),
            labels: Some(self.labels(&Labels::new())),
            annotations: Some(prune_protection(&Labels::new())),
            ..ObjectMeta::default()
        }
    }
}
