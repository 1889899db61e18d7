//! The errors of a reconcile, and their condition reasons.

use std::time::Duration;

use crd::conditions::Reason;
use crd::nats_cluster::validate::SpecError;

/// The longest time for one reconcile. The Kubernetes client's timeout does not cover a response body.
const RECONCILE_DEADLINE: Duration = Duration::from_secs(120);

/// Runs a reconcile and cancels it at the deadline.
///
/// # Errors
/// The reconcile's own error, or [`Error::Timeout`].
pub async fn with_deadline<T>(reconcile: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::time::timeout(RECONCILE_DEADLINE, reconcile).await.unwrap_or(Err(Error::Timeout))
}

/// A Kubernetes error as text. The library's own format appends a debug dump of the response.
#[must_use]
pub fn describe(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => format!("{} (HTTP {})", status.message, status.code),
        other => other.to_string(),
    }
}

/// Why a reconcile failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API server answered with an error, or not at all.
    #[error("Kubernetes API: {}", describe(.0))]
    Kube(kube::Error),
    /// The reconcile exceeded its deadline.
    #[error("the reconcile did not finish within {} s", RECONCILE_DEADLINE.as_secs())]
    Timeout,
    /// The spec is invalid.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// The rendered configuration would be refused by a server.
    #[error("the servers would refuse this configuration: {0}")]
    Config(String),
    /// `additionalConfig` sets what the operator sets.
    #[error("additionalConfig: `{path}` is set by the operator: remove it, or set allowOverrides to true")]
    Owned {
        /// The option.
        path: String,
    },
    /// `additionalConfig` holds a value that the language cannot write.
    #[error("additionalConfig: `{path}` {problem}")]
    Additional {
        /// The option.
        path: String,
        /// What is wrong with it.
        problem: &'static str,
    },
    /// A Secret that the spec names is not there, or lacks a key.
    #[error("secret `{name}`: {problem}")]
    Secret {
        /// Name of the Secret.
        name: String,
        /// What is wrong with it.
        problem: String,
    },
    /// A referenced Secret has invalid content.
    #[error("secret `{name}` cannot be used: {problem}: correct its content")]
    BadSecret {
        /// Name of the Secret.
        name: String,
        /// What is wrong with it.
        problem: String,
    },
    /// A ConfigMap that the spec names is missing or invalid.
    #[error("ConfigMap `{name}` cannot be used: {problem}: correct it or the reference")]
    ConfigMap {
        /// Name of the ConfigMap.
        name: String,
        /// What is wrong with it.
        problem: String,
    },
    /// An object with a required name has another owner.
    #[error("{kind} `{name}` exists and belongs to {owner}: rename the cluster or remove that object")]
    OwnedByOther {
        /// Kind of the object.
        kind: String,
        /// Name of the object.
        name: String,
        /// Who owns it.
        owner: String,
    },
    /// Certificates could not be made or read.
    #[error("certificates: {0}")]
    Certificate(String),
    /// The spec asks for a cert-manager certificate, and its API is not served.
    #[error("certManager is set, but cert-manager is not installed: install it, or use builtin or secret")]
    CertManagerMissing,
    /// cert-manager has not written a Secret yet.
    #[error(
        "waiting for cert-manager to issue Certificate `{0}`: `kubectl describe certificate,certificaterequest` shows why"
    )]
    CertificatePending(String),
    /// A new cluster cannot use the remote through which it may have to join its hub's meta group.
    #[error("the first server waits for leafnode remote `{remote}` of the system account: {problem}")]
    HubPending {
        /// The name of the remote.
        remote: String,
        /// The cause and the remedy.
        problem: String,
    },
    /// The keys that sign ServiceAccount tokens are unknown.
    #[error(
        "auth.serviceAccounts: cannot read the token signing keys from the API server: {0}; the operator needs the ClusterRole system:service-account-issuer-discovery"
    )]
    TokenKeys(String),
    /// A password could not be hashed.
    #[error("password of `{user}`: {problem}")]
    Password {
        /// The user.
        user: String,
        /// What is wrong with it.
        problem: String,
    },
    /// An object came without a field that the API server always sets.
    #[error("the object has no {0}")]
    Incomplete(&'static str),
    /// The reconcile panicked.
    #[error("the reconcile panicked")]
    Panicked,
    /// A test stopped the operator here.
    #[error("stopped before write {0} by a test")]
    Stopped(u64),
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        Self::Kube(error)
    }
}

impl Error {
    /// Whether a Secret or a certificate is missing or unusable.
    #[must_use]
    pub const fn is_missing_input(&self) -> bool {
        matches!(
            self,
            Self::Secret { .. }
                | Self::BadSecret { .. }
                | Self::CertManagerMissing
                | Self::CertificatePending(_)
        )
    }

    /// The reason of `Stalled`, if a retry cannot help.
    #[must_use]
    pub const fn stalled_reason(&self) -> Option<Reason> {
        match self {
            Self::Spec(_)
            | Self::Config(_)
            | Self::Owned { .. }
            | Self::Additional { .. }
            | Self::Password { .. } => Some(Reason::InvalidSpec),
            Self::Secret { .. } => Some(Reason::SecretMissing),
            Self::BadSecret { .. } => Some(Reason::SecretInvalid),
            Self::ConfigMap { .. } => Some(Reason::ConfigMapMissing),
            Self::OwnedByOther { .. } => Some(Reason::OwnedByOther),
            Self::CertManagerMissing => Some(Reason::CertManagerMissing),
            Self::Kube(_)
            | Self::CertificatePending(_)
            | Self::HubPending { .. }
            | Self::TokenKeys(_)
            | Self::Certificate(_)
            | Self::Incomplete(_)
            | Self::Timeout
            | Self::Panicked
            | Self::Stopped(_) => None,
        }
    }

    /// The reason of `Reconciled` when the reconcile ended with this error.
    #[must_use]
    pub fn reconciled_reason(&self) -> Reason {
        match self {
            Self::Kube(kube::Error::Api(status)) if status.code == 409 => Reason::Conflict,
            Self::Kube(_) => Reason::ApiError,
            Self::Timeout => Reason::Timeout,
            Self::CertificatePending(_) => Reason::CertificatePending,
            Self::HubPending { .. } => Reason::HubPending,
            _ => self.stalled_reason().unwrap_or(Reason::Failed),
        }
    }
}
