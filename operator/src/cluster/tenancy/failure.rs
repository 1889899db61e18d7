//! Why one account or user is not configured as its spec says.

use crd::conditions::Reason;
use crd::nats_account::Key;
use crd::nats_cluster::validate::SpecError;

use crate::error::Error;

/// A condition reason and its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The reason.
    pub reason: Reason,
    /// The cause and the remedy.
    pub message: String,
}

impl Failure {
    /// A failure with this reason.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }

    /// A referenced object is missing or denies `namespace`. Across namespaces both read the same, so that the
    /// status does not reveal what exists elsewhere.
    #[must_use]
    pub fn unavailable(kind: &str, target: &Key, namespace: &str) -> Self {
        if target.namespace == namespace {
            let reason = if kind == "NatsCluster" { Reason::ClusterMissing } else { Reason::AccountMissing };
            return Self::new(
                reason,
                format!("{kind} `{}` not found: create it or correct the name", target.name),
            );
        }
        let message = format!(
            "{kind} `{target}` does not exist or does not allow namespace `{namespace}`: list it in allowedNamespaces there"
        );
        Self::new(Reason::GrantMissing, message)
    }

    /// A user's account is not configured.
    #[must_use]
    pub fn account_not_ready(account: &Key) -> Self {
        Self::new(
            Reason::AccountNotReady,
            format!("NatsAccount `{account}` is not configured: see its Ready condition"),
        )
    }

    /// Whether somebody has to change something.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        !matches!(
            self.reason,
            Reason::Progressing
                | Reason::Deleting
                | Reason::ClusterNotReady
                | Reason::AccountNotReady
                | Reason::ApiError
        )
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Kube(_) => Self::new(Reason::ApiError, error.to_string()),
            // The field paths of shared types are those of an inline account.
            _ => Self::new(Reason::InvalidSpec, error.to_string().replace("auth.accounts.", "")),
        }
    }
}

impl From<SpecError> for Failure {
    fn from(error: SpecError) -> Self {
        Error::from(error).into()
    }
}
