//! Errors of the migration.

use api::ApiError;
use api::error::jetstream::{ErrorCode, MAX_PAYLOAD};

/// Refusals with status 400 that can come from a repeated request, a concurrent change or a server that is down.
const RESOLVABLE: [ErrorCode; 7] = [
    ErrorCode::STREAM_WRONG_LAST_SEQUENCE,
    ErrorCode::STREAM_NAME_EXIST,
    ErrorCode::STREAM_SUBJECT_OVERLAP,
    ErrorCode::CONSUMER_ALREADY_EXISTS,
    ErrorCode::MAXIMUM_CONSUMERS_LIMIT,
    ErrorCode::ACCOUNT_RESOURCES_EXCEEDED,
    ErrorCode::CLUSTER_NO_PEERS,
];
/// Refusals with status 500 that depend only on configurations.
const MISCONFIGURED: [ErrorCode; 4] = [
    ErrorCode::STREAM_INVALID_CONFIG,
    ErrorCode::STREAM_REPLICAS_NOT_SUPPORTED,
    ErrorCode::MEMORY_RESOURCES_EXCEEDED,
    ErrorCode::STORAGE_RESOURCES_EXCEEDED,
];

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// A server answered with an error.
    #[error("{side}: {request}: {} (error {})", error.description, error.err_code)]
    Api { side: &'static str, request: String, error: ApiError },
    /// Anything else that another round may resolve.
    #[error("{0}")]
    Failed(String),
    /// A fault that lasts until the user acts.
    #[error("{0}")]
    Permanent(String),
    /// Findings that need the user, one per line.
    #[error("{title}:\n  {}", lines.join("\n  "))]
    Report { title: String, lines: Vec<String> },
}

impl Error {
    pub(super) fn is(&self, code: ErrorCode) -> bool {
        matches!(self, Self::Api { error, .. } if code.is(error))
    }

    /// Whether another round would fail in the same way.
    pub(super) fn is_permanent(&self) -> bool {
        let is_any = |codes: &[ErrorCode]| codes.iter().any(|code| self.is(*code));
        match self {
            // An import has one code for all its refusals.
            Self::Api { error, .. } if self.is(ErrorCode::STREAM_RESTORE) => {
                error.description.contains(MAX_PAYLOAD)
            }
            Self::Api { error, .. } => {
                matches!(error.code, 400 | 412) && !is_any(&RESOLVABLE) || is_any(&MISCONFIGURED)
            }
            Self::Failed(_) => false,
            Self::Permanent(_) | Self::Report { .. } => true,
        }
    }

    /// Puts the name of the affected object before the text.
    pub(super) fn of(self, object: &str) -> Self {
        let text = format!("{object}: {self}");
        if self.is_permanent() { Self::Permanent(text) } else { Self::Failed(text) }
    }
}

/// Fails with these lines, if there are any.
pub(super) fn report(title: &str, lines: Vec<String>) -> Result<(), Error> {
    if lines.is_empty() { Ok(()) } else { Err(Error::Report { title: title.to_owned(), lines }) }
}
