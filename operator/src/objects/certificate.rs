//! The cert-manager Certificate of a listener.

use crd::nats_cluster::listeners::{CertManager, IssuerRef};
use kube::CustomResource;
use serde::{Deserialize, Serialize};

use super::identity::Identity;

/// The fields of a Certificate that the operator sets.
#[derive(CustomResource, Clone, Debug, Serialize, Deserialize)]
#[kube(group = "cert-manager.io", version = "v1", kind = "Certificate", namespaced, schema = "disabled")]
#[serde(rename_all = "camelCase")]
pub struct CertificateSpec {
    /// The Secret that cert-manager writes.
    pub secret_name: String,
    /// The issuer.
    pub issuer_ref: IssuerRef,
    /// The common name of the subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub common_name: Option<String>,
    /// The subject alternative names.
    #[serde(default)]
    pub dns_names: Vec<String>,
    /// The key usages.
    #[serde(default)]
    pub usages: Vec<String>,
}

/// The Certificate of a listener. `is_mutual` adds the usage that client certificates need.
#[must_use]
pub fn build(
    identity: &Identity,
    listener: &str,
    settings: &CertManager,
    dns_names: Vec<String>,
    is_mutual: bool,
) -> Certificate {
    let name = identity.managed_certificate(listener);
    let usages = ["digital signature", "key encipherment", "server auth"];
    let usages = usages.into_iter().chain(is_mutual.then_some("client auth")).map(str::to_owned).collect();
    Certificate {
        metadata: identity.owned(name.clone()),
        spec: CertificateSpec {
            secret_name: name,
            issuer_ref: settings.issuer_ref.clone(),
            common_name: settings.common_name.clone(),
            dns_names,
            usages,
        },
    }
}
