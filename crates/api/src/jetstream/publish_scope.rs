//! The subjects that a requester may publish to, as a header of its `STREAM.RESTORE`, `PROBLEMS` or replay request,
//! or of a message whose headers reach beyond its subject.
//!
//! Only the server where the request enters knows the requester's permissions, and only the server that unpacks the
//! backup sees its dead-letter subjects. Each client connection, leafnode and service import on the way adds a header,
//! and a subject must be within all of them. A header that a client sets itself can therefore only narrow the scope.

use serde::{Deserialize, Serialize};

const VERSION: &[u8] = b"NATS/1.0\r\n";
/// The name of the header.
pub const NAME: &[u8] = b"Myelin-Publish-Scope";
const HEADER: &[u8] = b"Myelin-Publish-Scope: ";

/// Subject patterns. The default permits nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishScope {
    /// One of these must match.
    pub allow: Vec<String>,
    /// None of these may match.
    pub deny: Vec<String>,
    /// For `PROBLEMS`: the one or two prefixes that stand for the API in these patterns, such as `$JS.hub.API.`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub api_prefixes: Vec<String>,
}

impl PublishScope {
    /// The scope that permits every subject.
    pub fn all() -> Self {
        Self { allow: vec![">".to_owned()], ..Self::default() }
    }

    /// Whether a literal subject is within the scope.
    pub fn permits(&self, literal: &str) -> bool {
        self.permits_aliases(&[literal.into()])
    }

    /// Whether all subjects that a pattern matches are within the scope.
    pub fn covers(&self, pattern: &[u8]) -> bool {
        self.allow.iter().any(|own| subject::is_subset(pattern, own.as_bytes()))
            && !self.deny.iter().any(|own| subject::overlaps(pattern, own.as_bytes()))
    }

    /// Whether an API request, such as `STREAM.LIST`, is within the scope.
    pub fn permits_request(&self, path: &str) -> bool {
        self.permits_aliases(&Vec::from_iter(
            self.api_prefixes.iter().take(2).map(|prefix| format!("{prefix}{path}")),
        ))
    }

    fn permits_aliases(&self, literals: &[String]) -> bool {
        let matches = |pattern: &String| {
            literals.iter().any(|own| subject::matches(own.as_bytes(), pattern.as_bytes()))
        };
        self.allow.iter().any(matches) && !self.deny.iter().any(matches)
    }

    /// A header block with this scope added. It comes first, so that no malformed line can hide it.
    pub fn add_to(&self, block: &[u8]) -> Vec<u8> {
        let Ok(json) = serde_json::to_vec(self) else { unreachable!("plain data has a JSON form") };
        let lines = block.splitn(2, |byte| *byte == b'\n').nth(1).filter(|lines| !lines.is_empty());
        [VERSION, HEADER, &json, b"\r\n", lines.unwrap_or(b"\r\n")].concat()
    }

    /// The scopes in a header block. An unreadable one permits nothing.
    pub fn read_all(block: &[u8]) -> Vec<Self> {
        let values = block.split(|byte| *byte == b'\n').filter_map(|line| line.strip_prefix(HEADER));
        values.map(|value| serde_json::from_slice(value).unwrap_or_default()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_is_found_whatever_the_block_held() {
        let scope =
            PublishScope { allow: vec!["a.>".into()], deny: vec!["a.b".into()], ..Default::default() };
        assert_eq!(["a.a", "a.b", "b"].map(|subject| scope.permits(subject)), [true, false, false]);
        for block in ["", "NATS/1.0\r\n\r\n", "NATS/1.0\r\n\r\nA: b\r\n\r\n", "no block"] {
            assert_eq!(PublishScope::read_all(&scope.add_to(block.as_bytes())), std::slice::from_ref(&scope));
        }
        let forged = scope.add_to(b"NATS/1.0\r\nMyelin-Publish-Scope: {\r\n\r\n");
        assert_eq!(PublishScope::read_all(&forged), [scope, PublishScope::default()]);
    }
}
