//! The verified claims of a token, and how they match a configured user.

use config::options::OidcIdentity;
use pki::oidc::Verified;
use serde_json::Value;

/// The holder of a verified token.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The `iss` claim.
    pub issuer: String,
    /// The `sub` claim.
    pub subject: String,
    /// When the login ends, in Unix seconds: `exp` plus `clock_skew`.
    pub expires: i64,
    claims: Value,
}

impl Identity {
    pub(super) fn new(issuer: String, verified: Verified) -> Self {
        Self { issuer, subject: verified.subject, expires: verified.expires, claims: verified.claims.into() }
    }

    /// Whether the token meets all conditions of a user's `oidc` block. A block without conditions matches nothing.
    pub fn matches(&self, rule: &OidcIdentity) -> bool {
        (rule.subject.is_some() || !rule.claims.is_empty())
            && rule.issuer.as_ref().is_none_or(|issuer| *issuer == self.issuer)
            && rule.subject.as_ref().is_none_or(|subject| *subject == self.subject)
            && rule.claims.iter().all(|(name, expected)| self.has_claim(name, expected))
    }

    /// Nested claims are named by a JSON Pointer (RFC 6901), because top-level names may contain dots and slashes.
    fn has_claim(&self, name: &str, expected: &str) -> bool {
        match if name.starts_with('/') { self.claims.pointer(name) } else { self.claims.get(name) } {
            Some(Value::Array(values)) => values.iter().any(|value| equals(value, expected)),
            Some(value) => equals(value, expected),
            None => false,
        }
    }
}

fn equals(value: &Value, expected: &str) -> bool {
    match value {
        Value::String(text) => text == expected,
        Value::Bool(flag) => expected.parse() == Ok(*flag),
        Value::Number(number) => number.to_string() == expected,
        Value::Null | Value::Array(_) | Value::Object(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn identity() -> Identity {
        let claims = json!({
            "kubernetes.io": {"namespace": "shop", "serviceaccount": {"name": "web"}},
            "https://example.com/roles": ["admin"],
            "groups": ["dev", "ops", ["nested"]],
            "email_verified": true,
            "tenant": 7,
            "none": null,
        });
        Identity { issuer: "https://a".into(), subject: "web".into(), expires: 0, claims }
    }

    #[test]
    fn claims_match_by_name_pointer_or_list_membership() {
        for (name, value, expected) in [
            ("/kubernetes.io/namespace", "shop", true),
            ("/kubernetes.io/serviceaccount/name", "web", true),
            ("https://example.com/roles", "admin", true),
            ("groups", "ops", true),
            ("email_verified", "true", true),
            ("tenant", "7", true),
            ("/kubernetes.io/namespace", "sho", false),
            ("kubernetes.io.namespace", "shop", false),
            ("groups", "nested", false),
            ("groups", "*", false),
            ("none", "null", false),
            ("absent", "", false),
        ] {
            let rule =
                OidcIdentity { claims: [(name.into(), value.into())].into(), ..OidcIdentity::default() };
            assert_eq!(identity().matches(&rule), expected, "{name}: {value}");
        }
    }

    #[test]
    fn every_condition_must_hold() {
        let claims =
            |tenant: &str| [("groups".into(), "dev".into()), ("tenant".into(), tenant.into())].into();
        let rule = OidcIdentity {
            issuer: Some("https://a".into()),
            subject: Some("web".into()),
            claims: claims("7"),
        };
        assert!(identity().matches(&rule));
        assert!(!identity().matches(&OidcIdentity { issuer: Some("https://b".into()), ..rule.clone() }));
        assert!(!identity().matches(&OidcIdentity { subject: Some("db".into()), ..rule.clone() }));
        assert!(!identity().matches(&OidcIdentity { claims: claims("8"), ..rule }));
        assert!(!identity().matches(&OidcIdentity::default()));
    }
}
