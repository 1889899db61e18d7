//! Account claims.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::json::is_default;
use crate::{
    AccountLimits, ActivationClaims, Body, Claims, Export, Import, Issues, JetStreamLimits, KeyKind,
    NO_LIMIT, Permissions, Revocations, Severity, SigningKeys, UserClaims, exports, imports,
};

/// In `allowed_accounts`: every account.
pub const ANY_ACCOUNT: &str = "*";

/// One destination of a subject mapping.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WeightedMapping {
    /// The destination, which may use transform functions.
    pub subject: String,
    /// Share of the messages; 0 means 100.
    #[serde(skip_serializing_if = "is_default")]
    pub weight: u8,
    /// The cluster in which this destination applies, if it does not apply everywhere.
    #[serde(skip_serializing_if = "is_default")]
    pub cluster: String,
}

impl WeightedMapping {
    /// The weight with its default applied.
    pub fn percent(&self) -> u8 {
        if self.weight == 0 { 100 } else { self.weight }
    }
}

/// Auth callout settings of an account.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExternalAuthorization {
    /// Users that bypass the callout, such as the service itself.
    #[serde(skip_serializing_if = "is_default")]
    pub auth_users: Vec<String>,
    /// Accounts in which the service may place users, or only [`ANY_ACCOUNT`].
    #[serde(skip_serializing_if = "is_default")]
    pub allowed_accounts: Vec<String>,
    /// The public curve key to which requests are encrypted.
    #[serde(skip_serializing_if = "is_default")]
    pub xkey: String,
}

impl ExternalAuthorization {
    /// Whether logins to the account go to a callout service.
    pub fn is_enabled(&self) -> bool {
        !self.auth_users.is_empty()
    }

    fn check(&self, issues: &mut Issues) {
        if !self.allowed_accounts.is_empty() && !self.is_enabled() {
            issues.error("authorization has allowed_accounts but no auth_users");
        }
        self.auth_users.iter().for_each(|key| issues.check_key("auth user", key, KeyKind::User));
        if self.allowed_accounts != [ANY_ACCOUNT] {
            for key in &self.allowed_accounts {
                issues.check_key("allowed account", key, KeyKind::Account);
            }
        }
        issues.check_optional_key("xkey", &self.xkey, KeyKind::Curve);
    }
}

/// Tracing of messages that have a sampled `traceparent` header.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MessageTrace {
    /// The subject for trace events.
    pub dest: String,
    /// Share of those messages to trace; 0 means 100.
    #[serde(skip_serializing_if = "is_default")]
    pub sampling: i64,
}

/// The `nats` object of an account JWT.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Account {
    /// Imports.
    #[serde(skip_serializing_if = "is_default")]
    pub imports: Vec<Import>,
    /// Exports.
    #[serde(skip_serializing_if = "is_default")]
    pub exports: Vec<Export>,
    /// Limits.
    pub limits: AccountLimits,
    /// Further keys that may sign users and activation tokens.
    #[serde(skip_serializing_if = "is_default")]
    pub signing_keys: SigningKeys,
    /// Only the signing keys may sign; the identity key may not.
    #[serde(skip_serializing_if = "is_default")]
    pub strict_signing_key_usage: bool,
    /// Revoked users.
    #[serde(skip_serializing_if = "is_default")]
    pub revocations: Revocations,
    /// Permissions of users that have none.
    pub default_permissions: Permissions,
    /// Destinations by source subject.
    #[serde(skip_serializing_if = "is_default")]
    pub mappings: BTreeMap<String, Vec<WeightedMapping>>,
    /// Auth callout.
    pub authorization: ExternalAuthorization,
    /// Message tracing.
    #[serde(skip_serializing_if = "is_default")]
    pub trace: Option<MessageTrace>,
    /// The account that carries replication traffic in nats-server: `system` or `owner`.
    #[serde(skip_serializing_if = "is_default")]
    pub cluster_traffic: String,
    /// Free text.
    #[serde(skip_serializing_if = "is_default")]
    pub description: String,
    /// A link to documentation.
    #[serde(skip_serializing_if = "is_default")]
    pub info_url: String,
    /// Labels.
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Vec<String>,
}

impl Claims<Account> {
    /// Whether this account's identity key or one of its signing keys signed the user.
    pub fn signed_user(&self, user: &UserClaims) -> bool {
        self.signed(&user.issuer, &user.nats.issuer_account)
    }

    /// Whether this account's identity key or one of its signing keys signed the activation token. A scoped key may
    /// sign only users.
    pub fn signed_activation(&self, activation: &ActivationClaims) -> bool {
        self.signed(&activation.issuer, &activation.nats.issuer_account)
            && self.nats.signing_keys.scope(&activation.issuer).is_none()
    }

    fn signed(&self, issuer: &str, issuer_account: &str) -> bool {
        let named = if issuer_account.is_empty() { issuer } else { issuer_account };
        named == self.subject && self.is_signer(issuer)
    }

    /// Whether these claims let `key` sign for the account. A strict operator also rules out the identity key.
    pub fn is_signer(&self, key: &str) -> bool {
        if key == self.subject {
            return !self.nats.strict_signing_key_usage;
        }
        self.nats.signing_keys.contains(key)
    }
}

impl Body for Account {
    const TYPE: &'static str = "account";
    const ISSUERS: &'static [KeyKind] = &[KeyKind::Operator, KeyKind::Account];
    const SUBJECT: Option<KeyKind> = Some(KeyKind::Account);

    fn initial() -> Self {
        Self { limits: AccountLimits::unlimited(), ..Self::default() }
    }

    fn after_decode(&mut self) {
        if !self.limits.tiered_limits.is_empty() {
            self.limits.jetstream = JetStreamLimits::default();
        }
    }

    fn check(claims: &Claims<Self>, issues: &mut Issues) {
        let account = &claims.nats;
        issues.check_key("subject", &claims.subject, KeyKind::Account);
        imports::check_all(&account.imports, &claims.subject, issues);
        exports::check_all(&account.exports, issues);
        account.check_limits(issues);
        account.default_permissions.check(issues);
        for (source, destinations) in &account.mappings {
            check_mapping(source, destinations, issues);
        }
        account.authorization.check(issues);
        if let Some(MessageTrace { dest, sampling }) = &account.trace {
            issues.check_literal("trace destination", dest);
            if !(0..=100).contains(sampling) {
                issues.error(format!("trace sampling {sampling} must be from 1 to 100"));
            }
        }
        for key in account.signing_keys.0.keys() {
            issues.check_key("signing key", key, KeyKind::Account);
        }
        if account.strict_signing_key_usage && account.signing_keys.0.is_empty() {
            issues.error("strict_signing_key_usage needs a signing key");
        }
        exports::check_info(&account.description, &account.info_url, issues);
        if !["", "system", "owner"].contains(&account.cluster_traffic.as_str()) {
            issues.error(format!("cluster_traffic {:?} must be system or owner", account.cluster_traffic));
        }
        if KeyKind::Account.matches(&claims.issuer) && !is_default(&account.limits) {
            issues.add(Severity::Warning, "limits in a self-signed account need the operator's signature");
        }
    }
}

impl Account {
    fn check_limits(&self, issues: &mut Issues) {
        let limits = &self.limits;
        if !limits.tiered_limits.is_empty() && !is_default(&limits.jetstream) {
            issues.error("JetStream limits and tiered_limits exclude each other");
        }
        if limits.tiered_limits.contains_key("") {
            issues.error("tiered_limits has a tier without a name");
        }
        let counts = [
            ("imports", self.imports.len(), limits.imports),
            ("exports", self.exports.len(), limits.exports),
        ];
        for (name, count, limit) in counts {
            if limit != NO_LIMIT && usize::try_from(limit).ok().is_none_or(|limit| count > limit) {
                issues.error(format!("account has {count} {name}; its limit is {limit}"));
            }
        }
        if limits.exports != NO_LIMIT && !limits.wildcards {
            for export in self.exports.iter().filter(|one| subject::has_wildcard(one.subject.as_bytes())) {
                issues.error(format!("export {:?} has a wildcard, which the limits forbid", export.subject));
            }
        }
    }
}

fn check_mapping(source: &str, destinations: &[WeightedMapping], issues: &mut Issues) {
    issues.check_subject("mapping source", source);
    let mut totals: BTreeMap<&str, u64> = BTreeMap::new();
    for destination in destinations {
        issues.check_subject("mapping destination", &destination.subject);
        *totals.entry(&destination.cluster).or_default() += u64::from(destination.percent());
    }
    if let Some(total) = totals.values().find(|total| **total > 100) {
        issues.error(format!("weights of mapping {source:?} add up to {total}; the limit is 100"));
    }
}
