//! The errors of requests to NATS accounts, classified by whether a retry helps.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use crd::conditions::Reason;

use super::files::FileProblem;
use crate::error::Error as OperatorError;
use crate::nats::address::AddressError;
use crate::nats::client::Error as NatsError;

/// The most characters from a spec or a server that go into a message.
pub const TEXT_LENGTH_MAX: usize = 500;

/// Why a reconcile or a poll ended early.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// A Kubernetes request failed, or a test stopped the operator.
    #[error(transparent)]
    Operator(#[from] OperatorError),
    /// The user has to change something.
    #[error("{message}")]
    Stalled {
        /// Reason of `Stalled`.
        reason: Reason,
        /// The cause and the remedy.
        message: String,
    },
    /// A retry may succeed.
    #[error("{message}")]
    Transient {
        /// Reason of `Reconciled`.
        reason: Reason,
        /// The cause.
        message: String,
    },
    /// The servers refuse the login. That counts as unreachable, because a reload may be about to add the user.
    #[error("{0}")]
    LoginRefused(String),
    /// The resource changed during the reconcile.
    #[error("the resource changed during the reconcile")]
    Outdated,
}

impl Problem {
    /// A problem that needs the user.
    pub fn stalled(reason: Reason, message: impl Into<String>) -> Self {
        Self::Stalled { reason, message: message.into() }
    }

    /// A problem that a retry may solve.
    pub fn transient(reason: Reason, message: impl Into<String>) -> Self {
        Self::Transient { reason, message: message.into() }
    }

    /// Appends to the message.
    #[must_use]
    pub fn and(self, more: &str) -> Self {
        match self {
            Self::Stalled { reason, message } => Self::Stalled { reason, message: message + more },
            Self::Transient { reason, message } => Self::Transient { reason, message: message + more },
            Self::LoginRefused(message) => Self::LoginRefused(message + more),
            other => other,
        }
    }

    /// The reason of `Stalled`, if the problem needs the user.
    #[must_use]
    pub const fn stalled_reason(&self) -> Option<Reason> {
        match self {
            Self::Stalled { reason, .. } => Some(*reason),
            _ => None,
        }
    }

    /// The reason of `Reconciled`.
    #[must_use]
    pub fn reason(&self) -> Reason {
        match self {
            Self::Operator(error) => error.reconciled_reason(),
            Self::Stalled { reason, .. } | Self::Transient { reason, .. } => *reason,
            Self::LoginRefused(_) => Reason::Unreachable,
            Self::Outdated => Reason::Conflict,
        }
    }

    /// Whether the servers cannot be reached or do not answer in time.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::LoginRefused(_) | Self::Transient { reason: Reason::Unreachable | Reason::Timeout, .. }
        )
    }
}

impl From<kube::Error> for Problem {
    fn from(error: kube::Error) -> Self {
        Self::Operator(error.into())
    }
}

impl From<FileProblem> for Problem {
    fn from(problem: FileProblem) -> Self {
        Self::stalled(Reason::FilePathNotAllowed, problem.to_string())
    }
}

impl From<AddressError> for Problem {
    fn from(problem: AddressError) -> Self {
        Self::stalled(Reason::InvalidSpec, format!("servers: {problem}"))
    }
}

impl From<NatsError> for Problem {
    fn from(error: NatsError) -> Self {
        let message = error.public();
        match error {
            NatsError::Denied(_) => Self::stalled(
                Reason::PermissionDenied,
                format!("{message}: allow this user to publish to that subject"),
            ),
            NatsError::Unauthorized(_) => Self::LoginRefused(message),
            NatsError::Timeout(_) => Self::transient(Reason::Timeout, message),
            NatsError::NoResponders(_) => Self::transient(
                Reason::Unreachable,
                "JetStream is not responding: it is disabled for this account or domain, or still starting",
            ),
            NatsError::Busy => Self::transient(Reason::Busy, message),
            _ => Self::transient(Reason::Unreachable, message),
        }
    }
}

/// Errors that depend on the servers' state rather than on the request.
const TRANSIENT: [ErrorCode; 13] = [
    ErrorCode::STREAM_OFFLINE,
    ErrorCode::STREAM_OFFLINE_REASON,
    ErrorCode::CONSUMER_OFFLINE,
    ErrorCode::STREAM_MOVE_IN_PROGRESS,
    ErrorCode::STREAM_RECONFIGURE_IN_PROGRESS,
    ErrorCode::CLUSTER_NOT_ACTIVE,
    ErrorCode::CLUSTER_NOT_ASSIGNED,
    ErrorCode::CLUSTER_NOT_LEADER,
    ErrorCode::CLUSTER_NOT_AVAIL,
    ErrorCode::CLUSTER_NO_PEERS,
    ErrorCode::INSUFFICIENT_RESOURCES,
    ErrorCode::NOT_ENABLED_FOR_ACCOUNT,
    ErrorCode::NOT_ENABLED,
];

/// Errors about an account or server limit.
const LIMITS: [ErrorCode; 6] = [
    ErrorCode::MAXIMUM_STREAMS_LIMIT,
    ErrorCode::MAXIMUM_CONSUMERS_LIMIT,
    ErrorCode::MEMORY_RESOURCES_EXCEEDED,
    ErrorCode::STORAGE_RESOURCES_EXCEEDED,
    ErrorCode::STREAM_MAX_STREAM_BYTES_EXCEEDED,
    ErrorCode::STREAM_MAX_BYTES_REQUIRED,
];

/// Another consumer of a work queue has the same jobs.
const OVERLAPS: [ErrorCode; 2] =
    [ErrorCode::CONSUMER_WQ_MULTIPLE_UNFILTERED, ErrorCode::CONSUMER_WQ_CONSUMER_NOT_UNIQUE];

impl From<ApiError> for Problem {
    fn from(error: ApiError) -> Self {
        let text: String =
            error.description.chars().filter(|c| !c.is_control()).take(TEXT_LENGTH_MAX).collect();
        let message = format!("server error: {text} ({})", error.err_code);
        if ErrorCode::STREAM_NOT_FOUND.is(&error) {
            return Self::transient(Reason::StreamNotFound, message);
        }
        if LIMITS.iter().any(|limit| limit.is(&error)) {
            let remedy = if ErrorCode::MEMORY_RESOURCES_EXCEEDED.is(&error) {
                "; set storage to file, or raise jetstream.memoryStore.maxSize of the NatsCluster"
            } else if ErrorCode::STORAGE_RESOURCES_EXCEEDED.is(&error) {
                "; lower maxBytes, or raise storage.volume.size of the NatsCluster"
            } else {
                ""
            };
            return Self::stalled(Reason::LimitsExceeded, message + remedy);
        }
        // A push consumer cannot be changed while a subscriber is bound, which may end.
        let known =
            TRANSIENT.iter().any(|known| known.is(&error)) || ErrorCode::CONSUMER_NAME_EXIST.is(&error);
        // Many configuration errors have status 500 too, so the status counts only without an error code.
        let unknown = error.err_code == 0 && error.code >= 500;
        if known || unknown || matches!(error.code, 408 | 503 | 504) {
            let remedy = match ErrorCode::CLUSTER_NO_PEERS.is(&error) {
                true => "; check replicas, placement and maxBytes, and that all servers run",
                false => "",
            };
            return Self::transient(Reason::NatsError, message + remedy);
        }
        let remedy = match OVERLAPS.iter().any(|overlap| overlap.is(&error)) {
            true => {
                "; change filterSubject, or delete the other consumer, which `nats consumer ls` lists even if it has no resource"
            }
            false => "",
        };
        Self::stalled(Reason::Refused, message + remedy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_servers_wait_or_ask_for_a_change() {
        let judge = |error: ApiError| {
            let problem = Problem::from(error);
            (problem.stalled_reason().is_some(), problem.reason())
        };
        assert_eq!(judge(ErrorCode::STREAM_INVALID_CONFIG.because("x")), (true, Reason::Refused));
        assert_eq!(judge(ErrorCode::STREAM_SUBJECT_OVERLAP.into()), (true, Reason::Refused));
        assert_eq!(judge(ErrorCode::MAXIMUM_STREAMS_LIMIT.into()), (true, Reason::LimitsExceeded));
        assert_eq!(judge(ErrorCode::STREAM_NOT_FOUND.into()), (false, Reason::StreamNotFound));
        assert_eq!(judge(ErrorCode::INSUFFICIENT_RESOURCES.into()), (false, Reason::NatsError));
        assert_eq!(
            judge(ErrorCode::STREAM_OFFLINE_REASON.because("quarantined")),
            (false, Reason::NatsError)
        );
        assert_eq!(judge(ErrorCode::NOT_ENABLED_FOR_ACCOUNT.into()), (false, Reason::NatsError));
        assert_eq!(judge(ApiError { code: 503, ..ApiError::default() }), (false, Reason::NatsError));
        assert!(Problem::from(NatsError::Denied("x".to_owned())).stalled_reason().is_some());
        assert!(Problem::from(NatsError::Plain).is_unreachable());
    }
}
