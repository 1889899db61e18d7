//! `NatsAccount`: an account of a NatsCluster, declared apart from the cluster and possibly in another namespace.
//!
//! Accounts refer to each other by namespace and resource name, never by NATS account name, so a grant cannot be
//! claimed by choosing a name.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema, ResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Duration;
use crate::jetstream::account::AllowedNamespaces;
use crate::limits::Limits;
use crate::nats_cluster::auth::Permissions;
use crate::nats_cluster::jetstream::AccountJetStream;
pub use crate::reference::{Key, Reference};
use crate::stamp::Stamp;

/// Keeps an account configured while data in it has to be deleted.
pub const FINALIZER: &str = "myelin.dev/account";

/// An account of a NatsCluster, with its own subjects, streams and limits.
#[derive(CustomResource, KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "myelin.dev",
    version = "v1alpha1",
    kind = "NatsAccount",
    plural = "natsaccounts",
    shortname = "nacct",
    category = "nats",
    namespaced,
    status = "NatsAccountStatus",
    derive = "PartialEq",
    doc = "An account of a NatsCluster, with its own subjects, streams and limits.",
    printcolumn(name = "Ready", type_ = "string", json_path = r#".status.conditions[?(@.type=="Ready")].status"#),
    printcolumn(name = "Status", type_ = "string", json_path = r#".status.conditions[?(@.type=="Ready")].reason"#),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Account", type_ = "string", json_path = ".status.accountName"),
    printcolumn(name = "File %", type_ = "integer", json_path = ".status.quotaUse.filePercent"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = r#".status.conditions[?(@.type=="Ready")].message"#),
    printcolumn(name = "Memory %", type_ = "integer", json_path = ".status.quotaUse.memoryPercent", priority = 1),
    validation = Rule::new("self.metadata.name.matches('^[a-z0-9-]{1,63}$')")
        .message("choose a metadata.name of at most 63 lower-case letters, digits and dashes: the NATS account is named after it"),
    validation = once_accepted("self.spec.clusterRef == oldSelf.spec.clusterRef")
        .message("clusterRef cannot change, because the streams would stay behind: create another NatsAccount"),
    validation = once_accepted("has(self.spec.accountName) == has(oldSelf.spec.accountName) && (!has(self.spec.accountName) || self.spec.accountName == oldSelf.spec.accountName)")
        .message("accountName cannot change, because streams are stored under it: create another NatsAccount")
)]
#[serde(rename_all = "camelCase")]
pub struct NatsAccountSpec {
    /// The NatsCluster. In another namespace, it must list this namespace in allowedNamespaces. Immutable
    /// once the cluster has accepted the account.
    pub cluster_ref: Reference,
    /// Name of the account in NATS. Defaults to `<namespace>_<name>`. Outside the cluster's namespace it must
    /// start with `<namespace>_`. Immutable once the cluster has accepted the account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128), regex(pattern = r"^[A-Za-z0-9_-]+$"))]
    pub account_name: Option<String>,
    /// JetStream limits. Unlimited if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jetstream: Option<AccountJetStream>,
    /// Connection and traffic limits. Unlimited if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    /// Subjects whose messages name their verified publisher. None if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Stamp>,
    /// Subjects offered to other accounts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub exports: Vec<Export>,
    /// Subjects taken from other accounts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub imports: Vec<Import>,
    /// Permissions of users that have none of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_permissions: Option<Permissions>,
    /// Other namespaces whose users, streams and autoscalers may use this account. None if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allowed_namespaces: Option<AllowedNamespaces>,
    /// Retain leaves the account's file streams on disk when this resource is deleted, for a later account of the same
    /// name. Delete deletes all its streams. Protect is the same as Retain.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// Whether messages flow one way or are requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ExportType {
    /// Messages flow from the exporter to the importers.
    Stream,
    /// Importers send requests, and the exporter replies.
    Service,
}

impl ExportType {
    /// The key in a server configuration.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Stream => "stream",
            Self::Service => "service",
        }
    }
}

/// How many replies a service sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ResponseType {
    /// One reply.
    Singleton,
    /// Several replies.
    Stream,
    /// One reply in several parts.
    Chunked,
}

/// A subject offered to other accounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.public != (has(self.accounts) && size(self.accounts) > 0)")
        .message("say who may import: list accounts, or set public to true, but not both"),
    validation = Rule::new("self.type == 'Service' || (!has(self.responseType) && !has(self.responseThreshold))")
        .message("responseType and responseThreshold need type Service")
)]
pub struct Export {
    /// Stream sends messages to the importers. Service receives their requests.
    #[serde(rename = "type")]
    pub type_: ExportType,
    /// The subject, with wildcards.
    #[schemars(length(min = 1, max = 512))]
    pub subject: String,
    /// NatsAccounts that may import it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub accounts: Vec<Reference>,
    /// Lets every NatsAccount of the cluster import it.
    #[serde(default)]
    pub public: bool,
    /// How many replies a request gets. Defaults to Singleton.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response_type: Option<ResponseType>,
    /// How long the service may take to reply. Defaults to 2m.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response_threshold: Option<Duration>,
}

impl Export {
    /// Whether the import's subject lies within this export.
    #[must_use]
    pub fn covers(&self, import: &Import) -> bool {
        self.type_ == import.type_
            && subject::is_valid(import.subject.as_bytes())
            && subject::is_subset(import.subject.as_bytes(), self.subject.as_bytes())
    }
}

/// A subject taken from another account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Import {
    /// The type of the export.
    #[serde(rename = "type")]
    pub type_: ExportType,
    /// The exporting NatsAccount.
    pub account_ref: Reference,
    /// The subject in the exporting account.
    #[schemars(length(min = 1, max = 512))]
    pub subject: String,
    /// The subject in this account, with `$1` for the first wildcard. Defaults to subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub to: Option<String>,
    /// Tells a service which client sent each request, and lets the stamps of verified publishers pass.
    #[serde(default)]
    pub share: bool,
}

/// What happens when a NatsAccount with streams is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPolicy {
    /// The account is removed and its streams stay on disk.
    #[default]
    Retain,
    /// Its streams are deleted.
    Delete,
    /// The same as `Retain`. It was once the stored default.
    Protect,
}

/// Observed state of the account.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NatsAccountStatus {
    /// The generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Status conditions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// Name of the account in NATS. Absent unless the cluster has accepted the account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account_name: Option<String>,
    /// The last valid spec, as JSON. It stays in effect while the spec is invalid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted_spec: Option<String>,
    /// Hash of the account's configuration when the servers last confirmed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_hash: Option<String>,
    /// Whether a cluster has ever accepted the account, so that it may have streams.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_accepted: bool,
    /// The use of its storage quotas. Absent without a quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_use: Option<QuotaUse>,
    /// Up to 100 streams and consumers of the account whose resources were deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retained: Vec<crate::jetstream::status::Retained>,
}

/// The stored bytes of all replicas, as a share of the account's limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct QuotaUse {
    /// Percent of jetstream.maxFile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_percent: Option<i64>,
    /// Percent of jetstream.maxMemory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_percent: Option<i64>,
}

/// A transition rule that is waived while the status shows that no cluster has ever accepted the account.
fn once_accepted(rule: &str) -> kube::core::Rule {
    let is_new = "has(oldSelf.status) && has(oldSelf.status.conditions) && !has(oldSelf.status.acceptedSpec) \
                  && !has(oldSelf.status.wasAccepted)";
    kube::core::Rule::new(format!("({is_new}) || {rule}"))
}

impl NatsAccount {
    /// The name of the account in NATS. Namespaces contain no underscore, so default names cannot collide.
    #[must_use]
    pub fn account_name(&self) -> String {
        let default = || format!("{}_{}", self.namespace().unwrap_or_default(), self.name_any());
        self.spec.account_name.clone().unwrap_or_else(default)
    }

    /// The cluster that the account belongs to.
    #[must_use]
    pub fn cluster(&self) -> Key {
        self.spec.cluster_ref.resolve(self)
    }
}
