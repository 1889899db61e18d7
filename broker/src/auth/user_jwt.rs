//! Turns the claims of a user JWT into a grant. Operator mode and auth callout share this.

use std::borrow::Cow;
use std::sync::Arc;

use jwt::{AccountClaims, UserAccess, UserClaims};
use protocol::stamp::Login;

use super::attempt::{Attempt, Grant, Refusal};
use super::{permissions, restrictions};
use crate::base::clock;
use crate::bus::Account;
use crate::bus::credentials::{Profile, UserJwt};

/// A user whose issuer is trusted, with the scope of its signing key applied.
#[derive(Debug)]
pub(super) struct TrustedUser<'a> {
    pub(super) claims: &'a Arc<UserClaims>,
    pub(super) access: Cow<'a, UserAccess>,
    pub(super) account: Arc<Account>,
    /// `None` outside of operator mode.
    pub(super) account_claims: Option<&'a Arc<AccountClaims>>,
    pub(super) is_from_callout: bool,
}

/// Decodes a user JWT and checks its signature, contents and validity period.
pub(super) fn decode(token: &str) -> Result<Arc<UserClaims>, Refusal> {
    validate(UserClaims::decode(token).map_err(Refusal::token)?)
}

/// Checks the contents and validity period of a decoded user JWT.
pub(super) fn validate(claims: UserClaims) -> Result<Arc<UserClaims>, Refusal> {
    claims
        .validate(clock::unix_seconds())
        .map_err(|issue| Refusal::token(format_args!("user JWT: {issue}")))?;
    Ok(Arc::new(claims))
}

impl TrustedUser<'_> {
    /// Checks the address and the time of day, and returns a grant that expires with the JWT or the period.
    pub(super) fn log_in(&self, attempt: &Attempt, token: &str) -> Result<Grant, Refusal> {
        restrictions::check_source(&self.access, attempt.peer.ip())?;
        let period_end = restrictions::check_times(&self.access, clock::unix_seconds())?;
        let expires = Some(self.claims.expires).filter(|at| *at > 0).into_iter().chain(period_end).min();
        Ok(Grant { expires, ..self.grant(token) })
    }

    /// The grant without an expiry. Monitoring shows `token` unless it is a bearer token.
    pub(super) fn grant(&self, token: &str) -> Grant {
        let (claims, access) = (self.claims, &self.access);
        let defaults = || permissions::from_claims(&self.account_claims?.nats.default_permissions);
        // nats-server ignores the limits in a callout response, so services may omit them, which means 0.
        let limit = |value: i64| Some(value).filter(|value| *value != 0 || !self.is_from_callout);
        let profile = Profile {
            jwt: if access.bearer_token || claims.nats.access.bearer_token { "" } else { token }.to_owned(),
            issuer_key: claims.issuer.clone(),
            user_name: claims.name.clone(),
            account_name: self.account_claims.map(|account| account.name.clone()).unwrap_or_default(),
            tags: claims.nats.tags.clone(),
        };
        let jwt = UserJwt {
            claims: Arc::clone(claims),
            account_claims: self.account_claims.cloned(),
            is_from_callout: self.is_from_callout,
            payload_max: limit(access.limits.payload).and_then(|max| usize::try_from(max).ok()),
            subscriptions_max: limit(access.limits.subs).and_then(|max| u32::try_from(max).ok()),
            profile: Arc::new(profile),
        };
        Grant {
            user: Some(claims.subject.clone()),
            permissions: permissions::from_claims(&access.permissions).or_else(defaults),
            connection_types: restrictions::connection_types(access),
            proxy_required: access.proxy_required,
            jwt: Some(Arc::new(jwt)),
            login: if self.is_from_callout { Login::Callout } else { Login::Jwt },
            ..Grant::new(Arc::clone(&self.account))
        }
    }
}
