//! Operator claims: the root of trust.

use serde::{Deserialize, Serialize};

use crate::issues::split_url;
use crate::json::is_default;
use crate::{Body, Claims, Issues, KeyKind};

/// The `nats` object of an operator JWT.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Operator {
    /// Further keys that may sign accounts.
    #[serde(skip_serializing_if = "is_default")]
    pub signing_keys: Vec<String>,
    /// Where tools push and fetch account JWTs.
    #[serde(skip_serializing_if = "is_default")]
    pub account_server_url: String,
    /// Where tools connect.
    #[serde(skip_serializing_if = "is_default")]
    pub operator_service_urls: Vec<String>,
    /// Public key of the system account.
    #[serde(skip_serializing_if = "is_default")]
    pub system_account: String,
    /// Lowest server version, as `major.minor.patch`.
    #[serde(skip_serializing_if = "is_default")]
    pub assert_server_version: String,
    /// Only signing keys may sign accounts and users; identity keys may not.
    #[serde(skip_serializing_if = "is_default")]
    pub strict_signing_key_usage: bool,
    /// Labels.
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Vec<String>,
}

impl Claims<Operator> {
    /// The keys that may sign accounts.
    pub fn account_signers(&self) -> impl Iterator<Item = &str> {
        let identity = (!self.nats.strict_signing_key_usage).then_some(&self.subject);
        identity.into_iter().chain(&self.nats.signing_keys).map(String::as_str)
    }
}

impl Body for Operator {
    const TYPE: &'static str = "operator";
    const ISSUERS: &'static [KeyKind] = &[KeyKind::Operator];
    const SUBJECT: Option<KeyKind> = Some(KeyKind::Operator);

    fn check(claims: &Claims<Self>, issues: &mut Issues) {
        let operator = &claims.nats;
        if !operator.account_server_url.is_empty() && split_url(&operator.account_server_url).is_none() {
            issues.error("account_server_url must be a URL with a scheme");
        }
        for (index, url) in operator.operator_service_urls.iter().enumerate() {
            if !url.is_empty() && !is_service_url(url) {
                // The URL is not quoted, because it may hold a password.
                issues.error(format!(
                    "operator_service_urls[{index}] must be a nats, tls, ws or wss URL without credentials or a path"
                ));
            }
        }
        for key in &operator.signing_keys {
            issues.check_key("signing key", key, KeyKind::Operator);
        }
        issues.check_optional_key("system_account", &operator.system_account, KeyKind::Account);
        let version = &operator.assert_server_version;
        if !version.is_empty() && parse_version(version).is_none() {
            issues.error(format!("assert_server_version {version:?} must have the form major.minor.patch"));
        }
    }
}

/// Parses `major.minor.patch`.
pub fn parse_version(version: &str) -> Option<[u64; 3]> {
    let mut parts = version.split('.').map(|part| part.parse().ok());
    let parsed = [parts.next()??, parts.next()??, parts.next()??];
    parts.next().is_none().then_some(parsed)
}

fn is_service_url(url: &str) -> bool {
    split_url(url).is_some_and(|(scheme, authority, rest)| {
        ["nats", "tls", "ws", "wss"].iter().any(|known| known.eq_ignore_ascii_case(scheme))
            && !authority.contains('@')
            && !rest.starts_with('/')
    })
}
