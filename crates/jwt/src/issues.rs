//! Validation results, and checks that several claim types share.

use crate::KeyKind;

/// Maximum number of issues of each severity that are kept for one token.
pub const ISSUES_MAX: usize = 32;

/// Maximum characters in one message, which may quote the token.
const MESSAGE_CHARS_MAX: usize = 400;

/// The effect of an issue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Severity {
    /// The token must be refused.
    Error,
    /// The token has expired or is not valid yet.
    Time,
    /// The token is usable.
    Warning,
}

/// One finding of validation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{description}")]
pub struct Issue {
    /// The claim, its value and the rule that it breaks.
    pub description: String,
    /// The effect.
    pub severity: Severity,
}

/// Collects the issues of one token.
#[derive(Debug, Default)]
pub struct Issues(pub(crate) Vec<Issue>);

impl Issues {
    pub(crate) fn add(&mut self, severity: Severity, description: impl Into<String>) {
        if self.0.iter().filter(|issue| issue.severity == severity).count() < ISSUES_MAX {
            self.0.push(Issue { description: shorten(description.into()), severity });
        }
    }

    pub(crate) fn error(&mut self, description: impl Into<String>) {
        self.add(Severity::Error, description);
    }

    pub(crate) fn check_key(&mut self, field: &str, key: &str, kind: KeyKind) {
        if !kind.matches(key) {
            self.error(format!("{field} {key:?} is not a public {} nkey", kind.name()));
        }
    }

    pub(crate) fn check_optional_key(&mut self, field: &str, key: &str, kind: KeyKind) {
        if !key.is_empty() {
            self.check_key(field, key, kind);
        }
    }

    /// Refuses all ASCII white space, because subjects are written to protocol lines.
    pub(crate) fn check_subject(&mut self, field: &str, subject: &str) {
        if subject.split('.').any(str::is_empty) {
            self.error(format!("{field} {subject:?} is empty or has an empty token"));
        } else if subject.bytes().any(|byte| byte.is_ascii_whitespace()) {
            self.error(format!("{field} {subject:?} contains white space"));
        }
    }

    pub(crate) fn check_literal(&mut self, field: &str, subject: &str) {
        self.check_subject(field, subject);
        if subject::has_wildcard(subject.as_bytes()) {
            self.error(format!("{field} {subject:?} must not contain wildcards"));
        }
    }
}

/// Cuts a message that quotes input.
pub(crate) fn shorten(mut message: String) -> String {
    if let Some((end, _)) = message.char_indices().nth(MESSAGE_CHARS_MAX) {
        message.truncate(end);
        message.push_str("...");
    }
    message
}

/// Splits `scheme://authority/rest` into its scheme, authority and the rest.
pub fn split_url(url: &str) -> Option<(&str, &str, &str)> {
    let (scheme, rest) = url.split_once("://")?;
    let is_scheme = scheme.starts_with(|first: char| first.is_ascii_alphabetic())
        && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
    let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let is_clean = !authority.contains(' ') && !url.contains(|c: char| c.is_ascii_control());
    (is_scheme && is_clean).then_some((scheme, authority, rest))
}
