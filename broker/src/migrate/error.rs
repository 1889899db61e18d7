//! Errors and output of the migration.

use std::io::Write as _;

use api::ApiError;
use api::error::jetstream::ErrorCode;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// A server answered with an error.
    #[error("{side}: {request}: {} (error {})", error.description, error.err_code)]
    Api { side: &'static str, request: String, error: ApiError },
    /// Anything else that another round may resolve.
    #[error("{0}")]
    Failed(String),
    /// Findings that need the user, one per line.
    #[error("{title}:\n  {}", lines.join("\n  "))]
    Report { title: String, lines: Vec<String> },
}

impl Error {
    pub(super) fn is(&self, code: ErrorCode) -> bool {
        matches!(self, Self::Api { error, .. } if code.is(error))
    }
}

/// Fails with these lines, if there are any.
pub(super) fn report(title: &str, lines: Vec<String>) -> Result<(), Error> {
    if lines.is_empty() { Ok(()) } else { Err(Error::Report { title: title.to_owned(), lines }) }
}

/// Turns one API error into `None`.
pub(super) fn unless<T>(code: ErrorCode, result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is(code) => Ok(None),
        result => result.map(Some),
    }
}

/// Prints progress. A closed terminal does not stop the migration.
pub(super) fn print(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}
