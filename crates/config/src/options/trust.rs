//! Operator mode: trusted operators and the resolver of account JWTs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::tls::Tls;
use crate::Secret;

/// Default `timeout` of a resolver. It is just below the default authentication timeout.
pub const RESOLVER_TIMEOUT_DEFAULT: Duration = Duration::from_millis(1900);
/// Default `interval` of a full resolver.
pub(crate) const RESOLVER_INTERVAL_DEFAULT: Duration = Duration::from_secs(60);
/// Default `limit` of a cache resolver.
pub(crate) const RESOLVER_CACHE_LIMIT_DEFAULT: u64 = 1000;

/// Options of operator mode.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Trust {
    /// `operator`.
    pub operators: Vec<TrustedOperator>,
    /// Keys that may sign accounts: `trusted_keys`, or those of the operators.
    pub trusted_keys: Vec<String>,
    /// `resolver`, or the account server of the only operator.
    pub resolver: Option<Resolver>,
    /// `resolver_tls`.
    pub resolver_tls: Option<Tls>,
    /// `resolver_preload`: account JWTs by public key.
    pub preload: BTreeMap<String, String>,
    /// `resolver_pinned_accounts`. If it is not empty, only their users and the system account's may connect.
    pub pinned_accounts: BTreeSet<String>,
    /// `default_sentinel`: the user JWT of clients that present none.
    pub default_sentinel: Option<Secret>,
    /// `allowed_algorithms` is set and lacks `ed25519`, the algorithm of version 1 JWTs.
    pub refuses_v1: bool,
}

impl Trust {
    /// Checks that an operator with the key `signer`, or without one any operator, is valid at `now`, in Unix
    /// seconds. The keys of the option `trusted_keys` do not expire.
    pub fn check_period(&self, signer: Option<&str>, now: i64) -> Result<(), String> {
        let has_key = |operator: &&TrustedOperator| {
            signer.is_none_or(|signer| operator.account_signers().any(|key| key == signer))
        };
        let mut result = Ok(());
        for operator in self.operators.iter().filter(has_key) {
            result = operator.check_period(now);
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// Checks the algorithm of a JWT against `allowed_algorithms`.
    pub fn check_algorithm(&self, token: &str) -> Result<(), &'static str> {
        if self.refuses_v1 && jwt::has_v1_header(token) {
            return Err(
                "the JWT's algorithm \"ed25519\" is not in allowed_algorithms: issue it again as version 2",
            );
        }
        Ok(())
    }

    /// Whether `key` is a signing key of an operator with `strict_signing_key_usage`.
    pub fn is_strict(&self, key: &str) -> bool {
        let mut strict = self.operators.iter().filter(|operator| operator.strict_signing_key_usage);
        strict.any(|operator| operator.signing_keys.iter().any(|own| own == key))
    }

    /// Whether clients must present a user JWT.
    pub fn is_enabled(&self) -> bool {
        !self.trusted_keys.is_empty() || !self.operators.is_empty()
    }
}

/// An operator whose JWT was verified.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TrustedOperator {
    /// The JWT, without decoration.
    pub jwt: String,
    /// Its decoded claims, for monitoring.
    pub claims: jwt::OperatorClaims,
    /// Its public identity key.
    pub key: String,
    /// Its signing keys.
    pub signing_keys: Vec<String>,
    /// Identity keys may not sign accounts or users.
    pub strict_signing_key_usage: bool,
    /// Public key of its system account.
    pub system_account: Option<String>,
    /// Base URL of its account server.
    pub account_server_url: Option<String>,
    /// Lowest server version that it accepts.
    pub assert_server_version: Option<String>,
}

impl TrustedOperator {
    /// Checks `exp` and `nbf` of its JWT against `now`, in Unix seconds.
    pub fn check_period(&self, now: i64) -> Result<(), String> {
        let (key, claims) = (&self.key, &self.claims);
        if claims.is_expired(now) {
            Err(format!("the JWT of operator {key} has expired (exp {}): renew it", claims.expires))
        } else if claims.not_before > now {
            Err(format!("the JWT of operator {key} is not valid yet (nbf {})", claims.not_before))
        } else {
            Ok(())
        }
    }

    /// The keys that may sign its accounts.
    pub fn account_signers(&self) -> impl Iterator<Item = &String> {
        (!self.strict_signing_key_usage).then_some(&self.key).into_iter().chain(&self.signing_keys)
    }
}

/// The source of account JWTs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resolver {
    /// Only `resolver_preload`.
    Memory,
    /// An account server. The URL ends with a slash, and the account key is appended to it.
    Url(Secret),
    /// A directory with all accounts, synchronised across the cluster.
    Full(FullResolver),
    /// A directory with recently used accounts, looked up from full resolvers.
    Cache(CacheResolver),
}

/// `resolver { type: full }`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FullResolver {
    /// `dir`.
    pub directory: String,
    /// `allow_delete`.
    pub allow_delete: bool,
    /// `hard_delete`: remove files instead of renaming them.
    pub hard_delete: bool,
    /// `interval` between synchronisations.
    pub interval: Duration,
    /// `limit` of stored JWTs. `None` is unlimited.
    pub limit: Option<u64>,
    /// `timeout` of a lookup.
    pub timeout: Duration,
}

/// `resolver { type: cache }`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CacheResolver {
    /// `dir`.
    pub directory: String,
    /// `limit` of stored JWTs.
    pub limit: u64,
    /// `ttl` of a stored JWT. `None` keeps it until it is evicted.
    pub ttl: Option<Duration>,
    /// `timeout` of a lookup.
    pub timeout: Duration,
}
