//! Operator mode: clients present a user JWT, and the account's JWT comes from the resolver.
//!
//! The chain of trust is operator, account, user, nonce. The resolver checks the first link.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use config::Secret;
use config::options::ConnectionType;
use jwt::{AccountClaims, UserClaims};

use super::account_source::Resolved;
use super::attempt::{Attempt, Grant, Refusal};
use super::user_jwt::{self, TrustedUser};
use super::{Authenticator, signature};
use crate::base::clock;

/// A verified user JWT and its account.
#[derive(Debug)]
pub(super) struct Login<'a> {
    pub(super) grant: Grant,
    pub(super) token: &'a Secret,
    pub(super) claims: Arc<UserClaims>,
    pub(super) account: Resolved,
}

impl Authenticator {
    /// Verifies the client's user JWT, or `default_sentinel` if it has none.
    pub(super) async fn check_user_jwt<'a>(&'a self, attempt: &'a Attempt) -> Result<Login<'a>, Refusal> {
        // A cookie may hold a token of another kind, which is meant for the callout service.
        let decode = |token: &'a Secret| (token, UserClaims::decode(token.expose()));
        // MQTT has no field for a JWT, so it travels as the password.
        let is_mqtt = matches!(attempt.connection_type, ConnectionType::Mqtt | ConnectionType::MqttWebsocket);
        let presented = attempt
            .credentials
            .jwt
            .as_ref()
            .or_else(|| attempt.credentials.password.as_ref().filter(|_| is_mqtt));
        let (token, claims) = match (presented.map(decode), &self.options.trust.default_sentinel) {
            (None | Some((_, Err(_))), Some(sentinel)) => decode(sentinel),
            (Some(presented), _) => presented,
            (None, None) => return Err(Refusal::token("a user JWT is required")),
        };
        let claims = user_jwt::validate(claims.map_err(Refusal::token)?)?;
        self.options.trust.check_algorithm(token.expose()).map_err(Refusal::token)?;
        let account = self.look_up(claims.account()).await?;
        let user = self.trust_user(&claims, &account, false)?;
        if !user.access.bearer_token && !signature::is_signed_by(attempt, &claims.subject) {
            return Err(Refusal::token("the nonce is not signed by the subject of the user JWT"));
        }
        if is_revoked(&claims, &account.claims) {
            return Err(Refusal::token(format_args!("user {} is revoked", claims.subject)));
        }
        let grant = user.log_in(attempt, token.expose())?;
        Ok(Login { grant, token, claims, account })
    }

    /// Resolves an account whose users may connect to this server.
    pub(super) async fn look_up(&self, key: &str) -> Result<Resolved, Refusal> {
        self.check_pinned(key)?;
        let resolver = self.shared.resolver.get().ok_or_else(|| Refusal::token("no account resolver"))?;
        let resolved = resolver
            .lookup(key)
            .await
            .map_err(|error| Refusal::token(format_args!("account {key}: {error}")))?;
        // Only logins check the operator's period, so its expiry closes no connection. The provisional system account
        // has no issuer.
        let issuer = Some(resolved.claims.issuer.as_str()).filter(|issuer| !issuer.is_empty());
        self.options.trust.check_period(issuer, clock::unix_seconds()).map_err(Refusal::token)?;
        Ok(resolved)
    }

    pub(super) fn check_pinned(&self, key: &str) -> Result<(), Refusal> {
        let pinned = &self.options.trust.pinned_accounts;
        if pinned.is_empty() || pinned.contains(key) || self.options.system_account_name() == Some(key) {
            return Ok(());
        }
        self.shared.pinned_account_fails.fetch_add(1, Relaxed);
        Err(Refusal::token(format_args!("account {key} is not in resolver_pinned_accounts")))
    }

    /// Checks that the account signed the user, and applies the scope of the signing key.
    pub(super) fn trust_user<'a>(
        &self,
        claims: &'a Arc<UserClaims>,
        resolved: &'a Resolved,
        is_from_callout: bool,
    ) -> Result<TrustedUser<'a>, Refusal> {
        let account = &resolved.claims;
        if claims.account() != account.subject || !self.is_signer(account, &claims.issuer) {
            let (issuer, account) = (&claims.issuer, &account.subject);
            return Err(Refusal::token(format_args!("key {issuer} may not sign users of account {account}")));
        }
        let access = match account.nats.signing_keys.scope(&claims.issuer) {
            None => Cow::Borrowed(&claims.nats.access),
            Some(_) if !claims.nats.access.is_empty() => {
                return Err(Refusal::token(
                    "a user of a scoped signing key must have no permissions or limits",
                ));
            }
            Some(scope) => Cow::Owned(scope.apply(claims, account).map_err(Refusal::token)?),
        };
        if access.bearer_token && account.nats.limits.disallow_bearer && !is_from_callout {
            return Err(Refusal::token(format_args!("account {} disallows bearer tokens", account.subject)));
        }
        let account = Arc::clone(&resolved.account);
        Ok(TrustedUser { claims, access, account, account_claims: Some(&resolved.claims), is_from_callout })
    }

    /// Whether `key` may sign for the account. Its identity key may not if the account or its operator is strict.
    pub(super) fn is_signer(&self, account: &AccountClaims, key: &str) -> bool {
        account.is_signer(key) && (key != account.subject || !self.options.trust.is_strict(&account.issuer))
    }
}

pub(super) fn is_revoked(user: &UserClaims, account: &AccountClaims) -> bool {
    account.nats.revocations.is_revoked(&user.subject, user.issued_at)
}
