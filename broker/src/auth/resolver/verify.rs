//! Checks that an account JWT is valid and that a trusted operator signed it.

use std::sync::Arc;

use config::options::Options;
use jwt::AccountClaims;

use super::key::AccountKey;
use crate::bus::accounts::AccountSpec;

/// An account JWT is refused.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TokenError {
    /// It is not a correctly signed account JWT.
    #[error(transparent)]
    Decode(#[from] jwt::Error),
    /// It describes another account than the one that was named.
    #[error("subject does not match jwt content")]
    Subject,
    /// The identity key of an operator with strict signing key usage signed it.
    #[error("operator requires issuer to be a signing key")]
    IdentityKey,
    /// Its issuer is unknown.
    #[error("issuer {0} is not a trusted operator key")]
    Untrusted(String),
    /// The server has a JWT of the account that was issued later.
    #[error("jwt is older than the stored jwt, it must be re-issued (iat {0}, stored {1})")]
    Older(i64, i64),
    /// Its claims break a rule.
    #[error("{0}")]
    Invalid(String),
}

/// Refuses an issue time before that of the current JWT, so that an outdated copy cannot undo a revocation.
pub(super) fn check_order(issued_at: i64, current: Option<i64>) -> Result<(), TokenError> {
    current
        .filter(|current| *current > issued_at)
        .map_or(Ok(()), |current| Err(TokenError::Older(issued_at, current)))
}

/// An account JWT that passed all checks except those of time.
#[derive(Debug)]
pub(super) struct Verified {
    pub(super) key: AccountKey,
    pub(super) token: String,
    pub(super) claims: AccountClaims,
}

impl Verified {
    /// Decodes and checks the text of a JWT file for the account `key`.
    pub(super) fn decode(options: &Options, key: AccountKey, text: &str) -> Result<Self, TokenError> {
        let token = jwt::creds::jwt(text);
        Self::check(options, key.as_str(), token, AccountClaims::decode(token)?)
    }

    /// Checks the claims that were decoded from `token`. Trust comes first, because validation costs more.
    pub(super) fn check(
        options: &Options,
        name: &str,
        token: &str,
        claims: AccountClaims,
    ) -> Result<Self, TokenError> {
        if claims.subject != name {
            return Err(TokenError::Subject);
        }
        if !options.trust.trusted_keys.contains(&claims.issuer) {
            let is_identity = options.trust.operators.iter().any(|operator| operator.key == claims.issuer);
            return Err(if is_identity {
                TokenError::IdentityKey
            } else {
                TokenError::Untrusted(claims.issuer)
            });
        }
        options.trust.check_algorithm(token).map_err(|text| TokenError::Invalid(text.to_owned()))?;
        claims.validate_content().map_err(|issue| TokenError::Invalid(issue.description))?;
        let key = AccountKey::parse(name).ok_or(TokenError::Subject)?;
        Ok(Self { key, token: token.to_owned(), claims })
    }

    pub(super) fn into_spec(self, options: &Options) -> Arc<AccountSpec> {
        let mut spec = AccountSpec::from_claims(&self.token, self.claims);
        let is_system = options.system_account_name() == Some(self.key.as_str());
        if is_system {
            spec.add_system_exports();
        }
        if is_system && spec.jetstream.take().is_some() {
            tracing::warn!(
                "Ignoring the JetStream limits of {}: the system account cannot use JetStream",
                self.key
            );
        }
        Arc::new(spec)
    }
}
