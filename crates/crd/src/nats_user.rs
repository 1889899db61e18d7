//! `NatsUser`: a user of a NatsAccount, with generated credentials or a ServiceAccount login.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema, ResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Duration;
use crate::limits::RateLimit;
use crate::nats_account::{Key, Reference};
use crate::nats_cluster::auth::{ConnectionType, Permissions};

/// Label on a credentials Secret: the name of its NatsUser.
pub const USER_LABEL: &str = "myelin.dev/user";

/// A user of a NatsAccount.
#[derive(CustomResource, KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "myelin.dev",
    version = "v1alpha1",
    kind = "NatsUser",
    plural = "natsusers",
    shortname = "nuser",
    category = "nats",
    namespaced,
    status = "NatsUserStatus",
    derive = "PartialEq",
    doc = "A user of a NatsAccount.",
    printcolumn(name = "Ready", type_ = "string", json_path = r#".status.conditions[?(@.type=="Ready")].status"#),
    printcolumn(name = "Status", type_ = "string", json_path = r#".status.conditions[?(@.type=="Ready")].reason"#),
    printcolumn(name = "Account", type_ = "string", json_path = ".spec.accountRef.name"),
    printcolumn(name = "Auth", type_ = "string", json_path = ".spec.auth"),
    printcolumn(name = "Secret", type_ = "string", json_path = ".status.secretName"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = r#".status.conditions[?(@.type=="Ready")].message"#),
    validation = Rule::new("self.metadata.name.matches('^[a-z0-9-]{1,63}$')")
        .message("choose a metadata.name of at most 63 lower-case letters, digits and dashes: the NATS user is named after it"),
    validation = once_accepted("self.spec.accountRef == oldSelf.spec.accountRef && self.spec.auth == oldSelf.spec.auth")
        .message("accountRef and auth cannot change: create another NatsUser"),
    validation = once_accepted("has(self.spec.secretName) == has(oldSelf.spec.secretName) && (!has(self.spec.secretName) || self.spec.secretName == oldSelf.spec.secretName)")
        .message("secretName cannot change: create another NatsUser"),
    validation = once_accepted("has(self.spec.publicKey) == has(oldSelf.spec.publicKey) && (!has(self.spec.publicKey) || self.spec.publicKey == oldSelf.spec.publicKey)")
        .message("publicKey cannot change: create another NatsUser")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(self.auth == 'ServiceAccount') == has(self.serviceAccountName)")
        .message("auth: ServiceAccount and serviceAccountName go together: set both or neither"),
    validation = Rule::new("!has(self.publicKey) || (self.auth == 'NKey' && !has(self.rotation))")
        .message("publicKey needs auth: NKey, and cannot be rotated by the operator: set auth, and remove rotation"),
    validation = Rule::new("self.auth != 'ServiceAccount' || !has(self.rotation)")
        .message("Kubernetes rotates ServiceAccount tokens itself: remove rotation")
)]
pub struct NatsUserSpec {
    /// The NatsAccount. In another namespace, it and its cluster must list this namespace in allowedNamespaces.
    /// Immutable once the user is configured.
    pub account_ref: Reference,
    /// How the user logs in: with a generated Password, a generated NKey, or the token of a ServiceAccount.
    /// Immutable once the user is configured.
    #[serde(default)]
    pub auth: AuthType,
    /// With auth NKey: an existing public NKey to admit instead of a generated one. Immutable once the user is configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 56), regex(pattern = r"^U[A-Z2-7]{55}$"))]
    pub public_key: Option<String>,
    /// The ServiceAccount in this namespace whose tokens log in as this user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub service_account_name: Option<String>,
    /// Name of the generated Secret. Defaults to `<name>-nats`. A user with a ServiceAccount or a publicKey
    /// gets one, with only the URL and the CA, if this is set. Immutable once the user is configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub secret_name: Option<String>,
    /// Permissions of the user. Defaults to the account's defaultPermissions, or else unrestricted within the
    /// account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permissions: Option<Permissions>,
    /// Listeners that the user may connect to. If omitted, all except Leafnode and LeafnodeWebSocket.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub connection_types: Vec<ConnectionType>,
    /// Publish rate of the user, on each server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
    /// Credential rotation. A new value of the annotation `myelin.dev/rotate-at` also starts one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<Rotation>,
}

/// How a user logs in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AuthType {
    /// With a generated user name and password.
    #[default]
    Password,
    /// With a generated NKey.
    NKey,
    /// With a projected ServiceAccount token.
    ServiceAccount,
}

/// When credentials are replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rotation {
    /// Interval between rotations, at least 1m. No scheduled rotation if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<Duration>,
    /// How long the old credentials stay valid after the Secret has changed. Defaults to 24h. The next rotation
    /// ends it early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Duration>,
}

/// Observed state of the user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NatsUserStatus {
    /// The generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Status conditions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// Client URL inside the Kubernetes cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Name of the generated Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_name: Option<String>,
    /// The audience that a ServiceAccount token must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audience: Option<String>,
    /// The generated credentials that the servers accept.
    #[serde(default)]
    pub credentials: Credentials,
    /// The last valid spec, as JSON. It stays in effect while the spec is invalid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted_spec: Option<String>,
    /// Hash of the user's configuration when the servers last confirmed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_hash: Option<String>,
}

/// A transition rule that is waived while the status shows that the user is not configured, and has no credentials.
fn once_accepted(rule: &str) -> kube::core::Rule {
    let is_new = "has(oldSelf.status) && has(oldSelf.status.conditions) && !has(oldSelf.status.acceptedSpec) \
                  && !(has(oldSelf.status.credentials) && has(oldSelf.status.credentials.current))";
    kube::core::Rule::new(format!("({is_new}) || {rule}"))
}

/// The ids of a user's credentials. An id is not secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Credentials {
    /// The credentials in the Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    /// When they were written to the Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issued_at: Option<Time>,
    /// New credentials, which go into the Secret once the servers accept them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<String>,
    /// The replaced credentials, valid until the overlap ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<String>,
    /// The last value of the annotation `myelin.dev/rotate-at` that was acted on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_handled_rotate_at: Option<String>,
    /// The uid that the credentials were first issued to, signed by the operator. It keeps them valid after a restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
}

impl NatsUserSpec {
    /// Whether the operator issues the user's credentials.
    #[must_use]
    pub fn has_generated_credentials(&self) -> bool {
        self.auth != AuthType::ServiceAccount && self.public_key.is_none()
    }
}

impl NatsUser {
    /// The account that the user belongs to.
    #[must_use]
    pub fn account(&self) -> Key {
        self.spec.account_ref.resolve(self)
    }

    /// The name of the generated Secret, if the user has one.
    #[must_use]
    pub fn secret_name(&self) -> Option<String> {
        let default = || self.spec.has_generated_credentials().then(|| format!("{}-nats", self.name_any()));
        self.spec.secret_name.clone().or_else(default)
    }

    /// The value of the annotation that asks for a rotation.
    #[must_use]
    pub fn rotate_at(&self) -> Option<&String> {
        self.annotations().get(crate::annotation::ROTATE_AT)
    }
}
