//! Auth callout: a service on the bus decides whether a client may connect (NATS ADR-26).
//!
//! Each request names a one-time user key, so a response cannot be replayed. Only a valid response in time
//! admits the client.
//!
//! The service is not asked about a configured user with a valid password whose account has reached
//! `max_connections`. An admitted user who lacks a required proxy also causes an `AUTH.ERR` event.

mod exchange;
mod request;
mod service;
mod window;

use std::borrow::Cow;
use std::sync::Arc;

use config::Secret;
use config::options::{AuthCallout, ConnectionType};
use jwt::{AuthorizationResponseClaims, UserClaims};
use protocol::error::CloseReason;

use exchange::SUBJECT;
use service::Service;
pub(super) use window::Windows;

use super::attempt::{Attempt, Grant, Refusal, printable};
use super::leafnode::is_leafnode;
use super::operator::{Login, is_revoked};
use super::password::Occasion;
use super::user_jwt::{self, TrustedUser};
use super::users::Claim;
use super::{Authenticator, permissions};
use crate::base::clock;
use crate::bus::{Account, Presented};

impl Authenticator {
    /// The configured callout, unless the claimed user bypasses it. Leafnodes ignore `allowed_accounts`.
    pub(super) fn callout_for(&self, attempt: &Attempt, claim: Option<Claim<'_>>) -> Option<&AuthCallout> {
        let callout = self.options.authorization.callout.as_ref()?;
        let bypasses = |grant: &Grant| {
            let account = grant.account.name();
            let is_delegated = account == config::options::GLOBAL_ACCOUNT
                || is_leafnode(attempt.connection_type)
                || callout.allowed_accounts.is_empty()
                || callout.allowed_accounts.iter().any(|name| name == account);
            !is_delegated || grant.user.as_ref().is_some_and(|user| callout.auth_users.contains(user))
        };
        (!claim.is_some_and(|claim| bypasses(&claim.entry.grant))).then_some(callout)
    }

    /// Asks the configured service.
    pub(super) async fn call_out(
        &self,
        callout: &AuthCallout,
        attempt: &Attempt,
        claim: Option<Claim<'_>>,
        proxy: Option<&Arc<str>>,
    ) -> Result<Grant, Refusal> {
        // The password is checked first, so that only the account's users learn that it is full.
        if let Some(claim) = claim.filter(|claim| is_full(&claim.entry.grant.account))
            && !is_leafnode(attempt.connection_type)
            && claim.verify(attempt, Occasion::Login).await.is_ok()
        {
            return Err(Refusal::AccountFull);
        }
        let account = self.shared.bus.accounts.get(&callout.account).ok_or(Refusal::Violation)?;
        // MQTT has no field for a JWT. Nothing here trusts its issuer; the service decides.
        let is_mqtt = matches!(attempt.connection_type, ConnectionType::Mqtt | ConnectionType::MqttWebsocket);
        let is_jwt = |password: &Secret| is_mqtt && UserClaims::decode(password.expose()).is_ok();
        let jwt = attempt.credentials.password.clone().filter(is_jwt);
        let mut credentials = Presented { jwt, ..Presented::clone(&attempt.credentials) };
        // The service learns the user that a certificate or `no_auth_user` selected.
        if let Some(claim) = claim.filter(|claim| claim.is_proven) {
            claim.describe(&mut credentials);
        }
        let mut grant = self.ask(Service::Configured(callout), &account, attempt, &credentials).await?;
        grant.proxy_required |= claim.is_some_and(|claim| claim.entry.grant.proxy_required);
        admit(grant, &account, attempt, proxy)
    }

    /// Asks the service of the account that a verified user JWT belongs to.
    pub(super) async fn call_out_to_account(
        &self,
        login: &Login<'_>,
        attempt: &Attempt,
        proxy: Option<&Arc<str>>,
    ) -> Result<Grant, Refusal> {
        let account = &login.account.account;
        admit(login.grant.clone(), account, attempt, proxy)?;
        let credentials =
            Presented { jwt: Some(login.token.clone()), ..Presented::clone(&attempt.credentials) };
        let grant = self.ask(Service::Account(login), account, attempt, &credentials).await?;
        admit(grant, account, attempt, proxy)
    }

    async fn ask(
        &self,
        service: Service<'_>,
        account: &Arc<Account>,
        attempt: &Attempt,
        credentials: &Presented,
    ) -> Result<Grant, Refusal> {
        let answer = async {
            let claims = self.fetch_user(service, account, attempt, credentials).await?;
            let mut grant = self.place(service, &claims, attempt).await.map_err(describe)?;
            let claimed = credentials.user().or_else(|| Some(&service.user()?.subject));
            grant.user =
                Some(claims.name.as_str()).filter(|name| !name.is_empty()).or(claimed).map(str::to_owned);
            Ok(grant)
        };
        answer.await.map_err(|reason: String| Refusal::Callout {
            account: account.name().to_owned(),
            reason: printable(&reason),
            close: CloseReason::AuthenticationFailure,
        })
    }

    /// Sends the request, and returns the user claims of a valid response.
    async fn fetch_user(
        &self,
        service: Service<'_>,
        account: &Arc<Account>,
        attempt: &Attempt,
        credentials: &Presented,
    ) -> Result<Arc<UserClaims>, String> {
        let (bus, timeout) = (&self.shared.bus, self.options.auth_timeout());
        let exchange =
            self.shared.callouts.get(account.name()).run(timeout, || {
                let user_key = nkeys::KeyPair::new_user().public_key();
                let request = request::encode(bus, service, attempt, credentials, &user_key, timeout)?;
                let (bus, account, xkey) =
                    (Arc::clone(bus), Arc::clone(account), service.xkey().map(str::to_owned));
                Ok(
                    async move {
                        Ok((user_key, exchange::send(&bus, &account, &request, xkey.as_deref()).await?))
                    },
                )
            });
        let outcome = tokio::time::timeout(timeout, exchange).await.ok().flatten();
        let (user_key, response) = outcome.ok_or_else(|| {
            format!("Auth callout service did not respond within {} ms", timeout.as_millis())
        })??;

        let invalid = |reason: &dyn std::fmt::Display| format!("Auth callout response is invalid: {reason}");
        let claims = AuthorizationResponseClaims::decode(&response.jwt).map_err(|error| invalid(&error))?;
        claims.validate(clock::unix_seconds()).map_err(|issue| invalid(&issue))?;
        let violation =
            |text: &str| Err(format!("Auth callout violation: auth callout response is not for {text}"));
        if claims.subject != user_key {
            return violation("expected user: sub must be the request's user_nkey");
        }
        if claims.audience != bus.identity.id {
            return violation("server: aud must be the request's server ID");
        }
        // Decryption has already proved the sender.
        if !response.was_encrypted && !self.is_service_key(service, &claims) {
            return Err("Auth callout signing key is unknown".to_owned());
        }
        if !claims.nats.error.is_empty() {
            return Err(format!("Auth callout service returned an error: {}", claims.nats.error));
        }
        let user = user_jwt::decode(&claims.nats.jwt).map_err(describe)?;
        if user.subject != user_key {
            return Err(invalid(&"sub of the user JWT must be the request's user_nkey"));
        }
        Ok(user)
    }

    fn is_service_key(&self, service: Service<'_>, response: &AuthorizationResponseClaims) -> bool {
        match service {
            Service::Configured(callout) => response.issuer == callout.issuer,
            // A scoped key may sign only users.
            Service::Account(login)
                if login.account.claims.nats.signing_keys.scope(&response.issuer).is_some() =>
            {
                false
            }
            Service::Account(login) => {
                let (account, named) = (&login.account.claims, &response.nats.issuer_account);
                (named.is_empty() || *named == account.subject) && self.is_signer(account, &response.issuer)
            }
        }
    }

    /// Checks that the service may issue this user, and finds the user's account.
    async fn place(
        &self,
        service: Service<'_>,
        claims: &Arc<UserClaims>,
        attempt: &Attempt,
    ) -> Result<Grant, Refusal> {
        let login = match service {
            Service::Configured(callout) => {
                if claims.issuer != callout.issuer || !claims.nats.issuer_account.is_empty() {
                    let issuer = &callout.issuer;
                    return Err(Refusal::token(format_args!(
                        "the user JWT must be signed by {issuer} and have no issuer_account"
                    )));
                }
                return self.configured_user(claims)?.log_in(attempt, "");
            }
            Service::Account(login) => login,
        };
        let (own, target) = (&login.account.claims, claims.account());
        let allowed = &own.nats.authorization.allowed_accounts;
        if target != own.subject && !allowed.iter().any(|key| key == target || key == jwt::ANY_ACCOUNT) {
            return Err(Refusal::token(format_args!("account {target} is not in allowed_accounts")));
        }
        let account = self.look_up(target).await?;
        if is_revoked(claims, &account.claims) {
            return Err(Refusal::token(format_args!("account {target} has revoked the user")));
        }
        self.trust_user(claims, &account, true)?.log_in(attempt, "")
    }

    /// A user that the configured service issued. Its audience names the account.
    pub(super) fn configured_user<'a>(
        &self,
        claims: &'a Arc<UserClaims>,
    ) -> Result<TrustedUser<'a>, Refusal> {
        let name = &claims.audience;
        let account = self.shared.bus.accounts.get(name).ok_or_else(|| {
            Refusal::token(format_args!("aud {name:?} of the user JWT is not a configured account"))
        })?;
        let access = Cow::Borrowed(&claims.nats.access);
        Ok(TrustedUser { claims, access, account, account_claims: None, is_from_callout: true })
    }

    /// Stops the users of a callout account from forging requests.
    pub(super) fn protect_callout(&self, mut grant: Grant) -> Grant {
        let configured = self.options.authorization.callout.as_ref();
        let claims = grant.jwt.as_ref().and_then(|jwt| jwt.account_claims.as_ref());
        if configured.is_some_and(|callout| callout.account == grant.account.name())
            || claims.is_some_and(|account| account.nats.authorization.is_enabled())
        {
            permissions::deny_publish(&mut grant.permissions, SUBJECT);
        }
        grant
    }
}

fn is_full(account: &Account) -> bool {
    account.limits().connections_max.is_some_and(|max| account.connections() >= max)
}

/// Applies the checks of all backends, so that a refusal is reported in the `account` of the service.
fn admit(
    grant: Grant,
    account: &Account,
    attempt: &Attempt,
    proxy: Option<&Arc<str>>,
) -> Result<Grant, Refusal> {
    grant.admit(attempt, proxy.cloned()).map_err(|refusal| {
        let mut reason = refusal.to_string();
        reason.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
        Refusal::Callout { account: account.name().to_owned(), reason, close: refusal.outcome().1 }
    })
}

fn describe(refusal: Refusal) -> String {
    match refusal {
        Refusal::Token(reason) => format!("Auth callout response is invalid: {reason}"),
        other => other.to_string(),
    }
}
