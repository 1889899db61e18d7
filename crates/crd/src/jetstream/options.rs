//! What the four kinds that live on a server share: how to reach it, and what may be done there.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::span::Span;

/// A list of servers at most; a manifest with more is a mistake.
pub const SERVERS_MAX: usize = 64;

/// A transition rule that is waived while the status shows that the resource failed without ever being created.
pub(super) fn once_created(rule: &str) -> kube::core::Rule {
    let never_created = "has(oldSelf.status) && !has(oldSelf.status.created) && !has(oldSelf.status.lastAppliedHash) \
                         && (has(oldSelf.status.lastError) || has(oldSelf.status.plan))";
    kube::core::Rule::new(format!("({never_created}) || {rule}"))
}

/// A transition rule for a field that the operator itself never changes in place. It is waived while the status shows
/// that the old spec is not applied, so that a refused change can be reverted.
pub(super) fn once_applied(rule: &str) -> kube::core::Rule {
    let is_unapplied = "has(oldSelf.status) && (has(oldSelf.status.lastError) || has(oldSelf.status.plan))";
    once_created(&format!("({is_unapplied} && {IS_IN_PLACE}) || {rule}"))
}

const IS_IN_PLACE: &str = "(!has(self.spec.updateStrategy) || self.spec.updateStrategy == 'InPlace')";

/// Connection settings and management policies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct AssetOptions {
    /// Name of an Account in this namespace to connect with.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(regex(pattern = r"^[^.*>]*$"))]
    pub account: String,
    /// Account or NatsAccount to connect with, possibly in another namespace that allows it. Alternative to
    /// account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account_ref: Option<AccountRef>,
    /// NatsCluster to connect to. Alternative to servers and credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_ref: Option<ClusterRef>,
    /// Path of a credentials file in the operator pod, inside this namespace's directory of a credential
    /// root.
    #[serde(default)]
    pub creds: String,
    /// Path of an NKey seed file in the operator pod, inside this namespace's directory of a credential root.
    #[serde(default)]
    pub nkey: String,
    /// Server URLs, such as `nats://nats.my-namespace.svc:4222`.
    #[serde(default)]
    pub servers: Vec<String>,
    /// TLS certificate files in the operator pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsFiles>,
    /// Performs the TLS handshake before the server sends INFO.
    #[serde(default)]
    pub tls_first: bool,
    /// JetStream domain to manage.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub js_domain: String,
    /// Keeps the stream or consumer on the server when this resource is deleted.
    #[serde(default)]
    pub prevent_delete: bool,
    /// Never updates the stream or consumer after creating it.
    #[serde(default)]
    pub prevent_update: bool,
    /// Retain or Delete the stream or consumer when this resource is deleted. Defaults to the chart value
    /// defaults.deletionPolicy, which is Retain. preventDelete forces Retain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_policy: Option<DeletionPolicy>,
    /// NonEmpty blocks deletionPolicy Delete and updateStrategy Recreate while a stream has messages or a consumer has
    /// pending messages.
    #[serde(default)]
    pub deletion_protection: DeletionProtection,
    /// Whether to take over an existing, unmanaged stream or consumer of this name: Adopt, IfMatching (only
    /// if it matches the spec) or Never.
    #[serde(default)]
    pub adoption_policy: AdoptionPolicy,
    /// How to handle changes made directly on the server: Correct (the default), Report or Ignore.
    /// preventUpdate turns Correct into Report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drift_policy: Option<DriftPolicy>,
    /// Whether to create a stream or consumer again after it has vanished from the server: Always (the default) or
    /// Never. A recreated stream is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recreate_policy: Option<RecreatePolicy>,
    /// How to apply changes to immutable settings. InPlace refuses them. Recreate deletes and recreates the
    /// stream or consumer, losing its data. RecreateIfEmpty does so only if it is empty.
    #[serde(default)]
    pub update_strategy: UpdateStrategy,
    /// Manage applies the spec to the server. Observe only reports status.
    #[serde(default)]
    pub mode: Mode,
    /// Connection timeout. Defaults to 5s.
    #[serde(default, skip_serializing_if = "Span::is_empty")]
    pub connect_timeout: Span,
    /// Timeout of JetStream API requests. Defaults to 10s.
    #[serde(default, skip_serializing_if = "Span::is_empty")]
    pub request_timeout: Span,
}

/// A reference to an Account or a NatsAccount.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccountRef {
    /// Account or NatsAccount. Defaults to Account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<AccountKind>,
    /// Name of the resource.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Namespace of the referenced resource. Defaults to this namespace.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 63))]
    pub namespace: String,
}

impl AccountRef {
    /// Whether the reference is to a NatsAccount.
    #[must_use]
    pub fn is_nats_account(&self) -> bool {
        self.kind == Some(AccountKind::NatsAccount)
    }
}

/// The kind of resource that an account reference names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AccountKind {
    /// Connection settings and credentials.
    Account,
    /// An account of a NatsCluster.
    NatsAccount,
}

/// A reference to a NatsCluster and one of its accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterRef {
    /// Name of the NatsCluster.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Namespace of the referenced resource. Defaults to this namespace.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 63))]
    pub namespace: String,
    /// Account in the NatsCluster: one of auth.accounts, the status.accountName of a NatsAccount, or an account
    /// in the auth.jwt Secret. Optional if auth.accounts has only one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 128))]
    pub account: String,
}

/// TLS certificate files in the operator pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TlsFiles {
    /// Path of the client certificate.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub client_cert: String,
    /// Path of the private key.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub client_key: String,
    /// Paths of CA certificates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub root_cas: Vec<String>,
}

macro_rules! choice {
    ($(#[$doc:meta])* $name:ident { $(#[$first_doc:meta])* $first:ident, $($(#[$other_doc:meta])* $other:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        pub enum $name {
            $(#[$first_doc])*
            #[default]
            $first,
            $($(#[$other_doc])* $other,)*
        }
    };
}

choice! {
    /// Retain or Delete the stream or consumer when this resource is deleted. Defaults to the chart value
    /// defaults.deletionPolicy, which is Retain. preventDelete forces Retain.
    DeletionPolicy {
        /// It stays.
        Retain,
        /// It is deleted.
        Delete,
    }
}

choice! {
    /// What stands against deletion.
    DeletionProtection {
        /// Nothing.
        None,
        /// Messages.
        NonEmpty,
    }
}

choice! {
    /// What to do with something that exists and that nobody manages.
    AdoptionPolicy {
        /// Manage it from now on.
        Adopt,
        /// Manage it if it is as asked for.
        IfMatching,
        /// Leave it alone.
        Never,
    }
}

choice! {
    /// How to handle changes made directly on the server: Correct (the default), Report or Ignore.
    /// preventUpdate turns Correct into Report.
    DriftPolicy {
        /// Undo them.
        Correct,
        /// Tell of them.
        Report,
        /// Nothing.
        Ignore,
    }
}

choice! {
    /// Whether to create a stream or consumer again after it has vanished from the server: Always (the default) or
    /// Never. A recreated stream is empty.
    RecreatePolicy {
        /// Create it again.
        Always,
        /// Report it and wait for the user.
        Never,
    }
}

choice! {
    /// What to do about changes that cannot be made in place.
    UpdateStrategy {
        /// Tell of them.
        InPlace,
        /// Delete and make anew, messages and positions included.
        Recreate,
        /// The same, when nothing is lost by it.
        RecreateIfEmpty,
    }
}

choice! {
    /// Whether to manage or to look.
    Mode {
        /// Make it as the spec says.
        Manage,
        /// Write nothing to the server.
        Observe,
    }
}

impl AssetOptions {
    /// The policy that applies, with the installation's `default`.
    #[must_use]
    pub fn deletion(&self, default: DeletionPolicy) -> DeletionPolicy {
        if self.prevent_delete { DeletionPolicy::Retain } else { self.deletion_policy.unwrap_or(default) }
    }

    /// Whether deleting the resource deletes its stream or consumer. Only such a resource needs a finalizer.
    #[must_use]
    pub fn deletes_data(&self, default: DeletionPolicy) -> bool {
        self.deletion(default) == DeletionPolicy::Delete && self.mode == Mode::Manage
    }

    /// What to do about changes by others.
    #[must_use]
    pub fn drift(&self) -> DriftPolicy {
        let asked = self.drift_policy.unwrap_or_default();
        if self.prevent_update && asked == DriftPolicy::Correct { DriftPolicy::Report } else { asked }
    }
}
