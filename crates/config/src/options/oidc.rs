//! Login with OIDC and Kubernetes ServiceAccount tokens. A Myelin extension.

use std::collections::BTreeMap;
use std::time::Duration;

/// An entry of `oidc`: an issuer whose tokens are trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OidcIssuer {
    /// `issuer`: the exact `iss` claim, and the base URL for discovery.
    pub issuer: String,
    /// `audiences`. A token's `aud` must contain one. Never empty.
    pub audiences: Vec<String>,
    /// `jwks_url`, instead of discovery.
    pub jwks_url: Option<String>,
    /// `jwks_file`, instead of discovery.
    pub jwks_file: Option<String>,
    /// `ca_file`, instead of the system's CA certificates.
    pub ca_file: Option<String>,
    /// `token_file`: a bearer token for discovery and key requests.
    pub token_file: Option<String>,
    /// `clock_skew` allowed when checking a token's times.
    pub clock_skew: Duration,
    /// `refresh_interval` of the keys.
    pub refresh_interval: Duration,
}

impl Default for OidcIssuer {
    fn default() -> Self {
        Self {
            issuer: String::new(),
            audiences: Vec::new(),
            jwks_url: None,
            jwks_file: None,
            ca_file: None,
            token_file: None,
            clock_skew: Duration::from_secs(30),
            refresh_interval: Duration::from_secs(300),
        }
    }
}

/// `oidc` of a user: the tokens that log in as this user.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OidcIdentity {
    /// `issuer`. It may be omitted only if one issuer is configured.
    pub issuer: Option<String>,
    /// `subject`: the exact `sub` claim.
    pub subject: Option<String>,
    /// `claims` that must all match, by name. There is at least one, or a `subject`.
    pub claims: BTreeMap<String, String>,
}
