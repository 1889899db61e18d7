//! Re-authentication of existing connections after a reload or an account update.
//!
//! Renewal never asks a callout service or fetches an account, so an outage of either closes no connection.

use std::sync::Arc;

use super::Authenticator;
use super::attempt::{Attempt, Grant, Refusal};
use super::operator::is_revoked;
use super::password::Occasion;
use crate::bus::Binding;
use crate::bus::credentials::UserJwt;

/// Result of re-authenticating a connection.
#[derive(Debug)]
pub enum Renewal {
    /// Nothing changed.
    Unchanged,
    /// Same account and user, but different permissions or claims.
    Changed(Binding),
    /// The user was removed or moved to another account, or another backend now decides about it.
    Gone,
    /// The key that signed the user was removed, or its scope changed.
    SignerChanged,
    /// The client's certificate is no longer in `pinned_certs`.
    Unpinned,
    /// The credentials are no longer valid.
    Refused(Refusal),
}

impl Authenticator {
    /// Re-authenticates a connection that `old` accepted.
    pub async fn renew(&self, old: &Self, attempt: &Attempt, binding: &Binding) -> Renewal {
        if !self.is_pinned(attempt) {
            return Renewal::Unpinned;
        }
        if let Err(refusal) = self.check_proxy(attempt.connection_type, binding.proxy.as_ref()) {
            return Renewal::Refused(refusal);
        }
        if let Some(renewal) = self.renew_leaf_user(old, attempt, binding).await {
            return renewal;
        }
        let grant = match &binding.jwt {
            Some(jwt) if jwt.account_claims.is_some() => {
                return match self.check_pinned(binding.account.name()) {
                    Ok(()) => self.renew_account(binding),
                    Err(refusal) => Renewal::Refused(refusal),
                };
            }
            Some(jwt) => self.renew_callout(old, attempt, binding, jwt),
            None => self.renew_configured(old, attempt).await,
        };
        let is_same =
            |grant: &Grant| Arc::ptr_eq(&grant.account, &binding.account) && grant.user == binding.user;
        let is_removed = || {
            let user = binding.user.as_ref().filter(|_| binding.jwt.is_none());
            user.is_some_and(|name| !self.users.grant(attempt.connection_type, name).is_some_and(is_same))
        };
        match grant.map(|grant| grant?.admit(attempt, binding.proxy.clone())) {
            Some(Ok(grant)) if is_same(&grant) => self.protect_callout(grant).renewed(binding),
            Some(Err(refusal)) if !is_removed() => Renewal::Refused(refusal),
            _ => Renewal::Gone,
        }
    }

    /// `None` if the callout now decides about this client. Unchanged secrets are not hashed again, because
    /// each hash takes about 100 ms.
    async fn renew_configured(&self, old: &Self, attempt: &Attempt) -> Option<Result<Grant, Refusal>> {
        if let Some(token) = self.oidc_token(attempt) {
            return Some(self.check_oidc(token).await);
        }
        let claim = self.users.find(attempt);
        if self.callout_for(attempt, claim).is_some() {
            return None;
        }
        let Some(mut claim) = claim else { return Some(Err(Refusal::unknown_user(attempt))) };
        let verified =
            old.users.find(attempt).filter(|before| !before.is_proven && old.oidc_token(attempt).is_none());
        claim.is_proven |= verified.is_some_and(|before| {
            before.entry.grant.user == claim.entry.grant.user && before.has_same_proof(&claim)
        });
        Some(claim.verify(attempt, Occasion::Reload).await)
    }

    /// The service's decision stands while the same service is responsible for the client.
    fn renew_callout(
        &self,
        old: &Self,
        attempt: &Attempt,
        binding: &Binding,
        jwt: &UserJwt,
    ) -> Option<Result<Grant, Refusal>> {
        let claim = self.users.find(attempt);
        let (before, now) = (old.options.authorization.callout.as_ref()?, self.callout_for(attempt, claim)?);
        if now.issuer != jwt.claims.issuer
            || now.account != before.account
            || self.oidc_token(attempt).is_some()
        {
            return None;
        }
        let mut grant = self.configured_user(&jwt.claims).ok()?.grant("");
        grant.proxy_required |= claim.is_some_and(|claim| claim.entry.grant.proxy_required);
        Some(Ok(Grant { user: binding.user.clone(), ..grant }))
    }

    /// Checks a connection against the current JWT of its account. Other connections are unchanged.
    pub fn renew_account(&self, binding: &Binding) -> Renewal {
        let Some(jwt) = &binding.jwt else { return Renewal::Unchanged };
        let (Some(before), Some(resolver)) = (&jwt.account_claims, self.shared.resolver.get()) else {
            return Renewal::Unchanged;
        };
        let Some(now) = resolver.current(binding.account.name()) else {
            return Renewal::Refused(Refusal::AccountExpired);
        };
        let signer = &jwt.claims.issuer;
        // A reload may have made the operator strict.
        if Arc::ptr_eq(before, &now.claims) && self.is_signer(before, signer) {
            return Renewal::Unchanged;
        }
        if is_revoked(&jwt.claims, &now.claims) {
            return Renewal::Refused(Refusal::Revoked);
        }
        let [old_scope, scope] = [before, &now.claims].map(|account| account.nats.signing_keys.scope(signer));
        if !self.is_signer(&now.claims, signer) || old_scope != scope {
            return Renewal::SignerChanged;
        }
        match self.trust_user(&jwt.claims, &now, jwt.is_from_callout) {
            // Always a new binding, so that a concurrent renewal with older claims cannot replace it.
            Ok(user) => {
                Renewal::Changed(self.protect_callout(user.grant(&jwt.profile.jwt)).replacing(binding))
            }
            Err(refusal) => Renewal::Refused(refusal),
        }
    }
}

impl Grant {
    fn renewed(self, binding: &Binding) -> Renewal {
        if self.permissions == binding.permissions {
            return Renewal::Unchanged;
        }
        Renewal::Changed(self.replacing(binding))
    }

    /// The successor of a binding. Pending response permissions are kept if their limits are unchanged.
    fn replacing(self, old: &Binding) -> Binding {
        let limit =
            |binding: &Binding| binding.permissions.as_ref().and_then(|permissions| permissions.responses);
        let mut new = Binding {
            user: old.user.clone(),
            proxy: old.proxy.clone(),
            expires: old.expires,
            login: old.login,
            ..self.into_binding()
        };
        if limit(&new) == limit(old) {
            new.responses.clone_from(&old.responses);
        }
        new
    }
}
