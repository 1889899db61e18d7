//! Login with OIDC and Kubernetes ServiceAccount tokens.
//!
//! `pki::oidc` verifies a token. This module supplies the keys of each configured issuer, and matches verified
//! claims to configured users.

mod identity;
mod key_cache;
mod key_source;

use config::options::OidcIssuer;
use pki::oidc::{Policy, Token};

pub use self::identity::Identity;
use self::key_cache::KeyCache;
use self::key_source::KeySource;
use crate::base::clock;

/// A token is refused. The text is safe to log.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The `iss` claim names no entry of `oidc`.
    #[error("the token's issuer is not configured")]
    UnknownIssuer,
    /// The issuer's keys have never been loaded.
    #[error("the keys of OIDC issuer {0:?} are not available")]
    NoKeys(String),
    /// The token is invalid.
    #[error(transparent)]
    Token(#[from] pki::oidc::Error),
}

/// Verifies the tokens of the configured issuers. A reload creates a new one.
#[derive(Debug)]
pub struct Verifier {
    issuers: Vec<Issuer>,
}

#[derive(Debug)]
struct Issuer {
    options: OidcIssuer,
    keys: KeyCache,
}

impl Verifier {
    /// Starts loading the keys of each issuer. Meanwhile, those of `previous` apply if their source is unchanged.
    pub fn new(issuers: &[OidcIssuer], previous: Option<&Self>) -> Self {
        let start = |options: &OidcIssuer| {
            let source = KeySource::new(options);
            let old = previous.and_then(|previous| previous.issuer(&options.issuer));
            let cached =
                old.filter(|old| KeySource::new(&old.options) == source).and_then(|old| old.keys.get());
            Issuer {
                options: options.clone(),
                keys: KeyCache::start(source, options.refresh_interval, cached),
            }
        };
        Self { issuers: issuers.iter().map(start).collect() }
    }

    /// Whether the text is a JWT that claims to come from a configured issuer.
    pub fn handles(&self, token: &str) -> bool {
        !self.issuers.is_empty()
            && Token::parse(token)
                .is_ok_and(|token| token.issuer().and_then(|name| self.issuer(name)).is_some())
    }

    /// The issuer of a JWT that no entry of `oidc` names, if there are any entries.
    pub fn unknown_issuer(&self, token: &str) -> Option<String> {
        let token = Token::parse(token).ok().filter(|_| !self.issuers.is_empty())?;
        token.issuer().filter(|name| self.issuer(name).is_none()).map(str::to_owned)
    }

    /// Verifies a token. This waits, briefly, only if the token's key is not cached.
    pub async fn verify(&self, token: &str) -> Result<Identity, Error> {
        let token = Token::parse(token)?;
        let issuer = token.issuer().and_then(|name| self.issuer(name)).ok_or(Error::UnknownIssuer)?;
        match issuer.verify(&token) {
            Err(Error::NoKeys(_) | Error::Token(pki::oidc::Error::UnknownKey)) => {
                issuer.keys.refetch().await;
                issuer.verify(&token)
            }
            result => result,
        }
    }

    fn issuer(&self, name: &str) -> Option<&Issuer> {
        self.issuers.iter().find(|issuer| issuer.options.issuer == name)
    }
}

impl Issuer {
    fn verify(&self, token: &Token<'_>) -> Result<Identity, Error> {
        let OidcIssuer { issuer, audiences, clock_skew, .. } = &self.options;
        let keys = self.keys.get().ok_or_else(|| Error::NoKeys(issuer.clone()))?;
        let policy = Policy { issuer, audiences, clock_skew: *clock_skew };
        let verified = token.verify(policy, &keys, clock::unix_seconds())?;
        Ok(Identity::new(issuer.clone(), verified))
    }
}
