//! Authenticates clients and assigns their account, permissions and limits.
//!
//! An [`Attempt`] goes to exactly one backend: user JWTs in operator mode, OIDC, auth callout, or the
//! configured users. That backend's refusal is final. In operator mode, a callout follows an accepted JWT.
//! The leafnode listener may have users of its own, which replace all of these.
//! Trusted proxies, connection types and the origins of web pages are checked here, for all backends.

mod account_source;
mod attempt;
mod callout;
mod expiry;
mod leafnode;
pub mod oidc;
mod operator;
mod password;
mod permissions;
mod renew;
pub mod resolver;
mod restrictions;
mod signature;
mod user_jwt;
mod users;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub use account_source::{AccountSource, AccountUpdates, Observer, Resolved};
pub(crate) use attempt::printable;
pub use attempt::{Attempt, Grant, Library, Refusal};
use config::Secret;
use config::options::{ConnectionType, Options};
pub use expiry::Expiry;
use password::Occasion;
pub use password::Password;
pub use permissions::lower_rules;
use protocol::stamp::Login;
pub use renew::Renewal;
use users::Users;

use crate::bus::{Bus, Presented};
use crate::transport::tls::check_pins;

/// Added to the authentication timeout for the deadline of an attempt. Remote services have their own,
/// shorter timeouts; this time is for waiting until a core is free to check a bcrypt hash.
pub const QUEUE_TIME_MAX: Duration = Duration::from_secs(30);

/// The users and trust settings of one configuration. Immutable: a reload makes a new one.
#[derive(Debug)]
pub struct Authenticator {
    options: Arc<Options>,
    users: Users,
    leaf_users: Option<leafnode::LeafUsers>,
    proxies: Vec<Arc<str>>,
    oidc: oidc::Verifier,
    shared: Arc<Shared>,
}

/// State that outlives a reload.
#[derive(Debug)]
struct Shared {
    bus: Arc<Bus>,
    resolver: OnceLock<Arc<dyn AccountSource>>,
    callouts: callout::Windows,
    pinned_account_fails: AtomicU64,
}

impl Authenticator {
    /// An authenticator for the bus's options and accounts.
    pub fn new(bus: Arc<Bus>) -> Self {
        let shared = Shared {
            bus,
            resolver: OnceLock::new(),
            callouts: callout::Windows::default(),
            pinned_account_fails: AtomicU64::new(0),
        };
        Self::build(Arc::new(shared), None)
    }

    /// The successor of this authenticator, after the bus was reloaded.
    pub fn reloaded(&self) -> Self {
        Self::build(Arc::clone(&self.shared), Some(&self.oidc))
    }

    fn build(shared: Arc<Shared>, previous: Option<&oidc::Verifier>) -> Self {
        let options = shared.bus.options();
        Self {
            users: Users::new(&options, &shared.bus.accounts),
            leaf_users: leafnode::LeafUsers::new(&options.leafnodes),
            proxies: options.trusted_proxies.iter().map(|key| key.as_str().into()).collect(),
            oidc: oidc::Verifier::new(&options.oidc, previous),
            options,
            shared,
        }
    }

    /// Sets the source of account JWTs. Call it once. Operator mode admits no client before that.
    pub fn set_resolver(&self, resolver: Arc<dyn AccountSource>) {
        assert!(self.shared.resolver.set(resolver).is_ok(), "a resolver is already set");
    }

    /// Whether clients of this type must authenticate.
    pub fn is_required(&self, kind: ConnectionType) -> bool {
        self.leaf_users(kind).is_some() || !self.users.is_open(kind)
    }

    /// Whether `no_auth_user` applies to clients of this type.
    pub fn has_no_auth_user(&self, kind: ConnectionType) -> bool {
        self.users.has_no_auth_user(kind)
    }

    /// The time that a client of this type has to send CONNECT.
    pub fn timeout(&self, kind: ConnectionType) -> Duration {
        let (options, general) = (&self.options, self.options.authorization.timeout);
        let own = match kind {
            ConnectionType::Standard | ConnectionType::InProcess => None,
            ConnectionType::Websocket => {
                options.websocket.as_ref().map(|own| own.effective_auth_timeout(general))
            }
            ConnectionType::Mqtt | ConnectionType::MqttWebsocket => {
                options.mqtt.as_ref().map(|own| own.effective_auth_timeout(general))
            }
            ConnectionType::Leafnode | ConnectionType::LeafnodeWebsocket => {
                Some(options.leafnodes.auth_timeout())
            }
        };
        own.unwrap_or_else(|| options.auth_timeout())
    }

    /// The number of logins that `resolver_pinned_accounts` has refused.
    pub fn pinned_account_fails(&self) -> u64 {
        self.shared.pinned_account_fails.load(Relaxed)
    }

    /// Decides whether a client may connect.
    pub async fn authenticate(&self, attempt: &Attempt) -> Result<Grant, Refusal> {
        // A reload may have removed the pin since the handshake.
        if !self.is_pinned(attempt) {
            return Err(Refusal::Violation);
        }
        let proxy = signature::proxy(attempt, &self.proxies)?;
        self.check_proxy(attempt.connection_type, proxy.as_ref())?;
        let Presented { nkey, jwt, .. } = &*attempt.credentials;
        if attempt.credentials.is_anonymous() && nkey.is_none() && jwt.is_none() {
            refuse_foreign_page(attempt)?;
        }
        let deadline = self.options.auth_timeout().saturating_add(QUEUE_TIME_MAX);
        let decision = tokio::time::timeout(deadline, self.decide(attempt, proxy.as_ref())).await;
        let grant = decision.map_err(|_| Refusal::Timeout)??.admit(attempt, proxy)?;
        Ok(self.protect_callout(grant))
    }

    /// Applies `authorization.proxy_required` of the server, and that of the leafnode listener.
    fn check_proxy(&self, kind: ConnectionType, proxy: Option<&Arc<str>>) -> Result<(), Refusal> {
        let is_required = (self.options.authorization.proxy_required && self.leaf_users(kind).is_none())
            || (self.options.leafnodes.authorization.proxy_required && leafnode::is_leafnode(kind));
        match proxy {
            None if is_required => Err(Refusal::ProxyRequired),
            Some(key) if !self.proxies.contains(key) => Err(Refusal::ProxyNotTrusted),
            _ => Ok(()),
        }
    }

    /// Whether the `pinned_certs` of the client's listener allow its TLS session, if it has one.
    fn is_pinned(&self, attempt: &Attempt) -> bool {
        let tls = users::tls_options(
            &self.options,
            match attempt.connection_type {
                ConnectionType::MqttWebsocket | ConnectionType::LeafnodeWebsocket => {
                    ConnectionType::Websocket
                }
                other => other,
            },
        );
        let (Some(tls), Some(session)) = (tls, &attempt.tls) else { return true };
        check_pins(&tls.pinned_certs, session).is_ok()
    }

    async fn decide(&self, attempt: &Attempt, proxy: Option<&Arc<str>>) -> Result<Grant, Refusal> {
        if let Some(users) = self.leaf_users(attempt.connection_type) {
            return self.check_leaf_user(users, attempt).await;
        }
        if self.options.trust.is_enabled() {
            let login = self.check_user_jwt(attempt).await?;
            let callout = &login.account.claims.nats.authorization;
            if !callout.is_enabled() || callout.auth_users.contains(&login.claims.subject) {
                if self.options.trust.default_sentinel.as_ref() == Some(login.token) {
                    refuse_foreign_page(attempt)?;
                    return Ok(Grant { login: Login::None, ..login.grant });
                }
                return Ok(login.grant);
            }
            return self.call_out_to_account(&login, attempt, proxy).await;
        }
        if let Some(token) = self.oidc_token(attempt) {
            return self.check_oidc(token).await;
        }
        let claim = self.users.find(attempt);
        if claim.is_some_and(|claim| claim.is_proven) {
            refuse_foreign_page(attempt)?;
        }
        let verified = match (self.callout_for(attempt, claim), claim) {
            (Some(callout), _) => return self.call_out(callout, attempt, claim, proxy).await,
            (None, Some(claim)) => claim.verify(attempt, Occasion::Login).await,
            (None, None) => Err(Refusal::unknown_user(attempt)),
        };
        verified.map_err(|refusal| self.explain_unknown_issuer(attempt).unwrap_or(refusal))
    }

    /// The refusal of a client whose token or password is a JWT of an issuer that is not configured.
    fn explain_unknown_issuer(&self, attempt: &Attempt) -> Option<Refusal> {
        let mut secrets = attempt.credentials.token.iter().chain(&attempt.credentials.password);
        let issuer = secrets.find_map(|token| self.oidc.unknown_issuer(token.expose()))?;
        Some(Refusal::token(format_args!("the token's issuer {issuer:?} is not in the oidc list")))
    }

    /// The client's token or password, if it is a JWT of a configured OIDC issuer.
    fn oidc_token<'a>(&self, attempt: &'a Attempt) -> Option<&'a Secret> {
        let credentials = &attempt.credentials;
        credentials.token.iter().chain(&credentials.password).find(|token| self.oidc.handles(token.expose()))
    }

    async fn check_oidc(&self, token: &Secret) -> Result<Grant, Refusal> {
        let identity = self.oidc.verify(token.expose()).await.map_err(Refusal::token)?;
        let Some((_, grant)) = self.users.by_token.iter().find(|(rule, _)| identity.matches(rule)) else {
            let (subject, issuer) = (&identity.subject, &identity.issuer);
            return Err(Refusal::token(format_args!(
                "no user matches subject {subject:?} of issuer {issuer:?}"
            )));
        };
        let token_subject = Some(identity.subject.into());
        Ok(Grant { expires: Some(identity.expires), login: Login::Oidc, token_subject, ..grant.clone() })
    }
}

/// Guards a login that needs no credentials in CONNECT. A page of any site could otherwise use the certificate of a
/// visitor's browser, or its access to a private network.
fn refuse_foreign_page(attempt: &Attempt) -> Result<(), Refusal> {
    let Some(origin) = &attempt.library.foreign_origin else { return Ok(()) };
    Err(Refusal::token(format_args!(
        "a page of {origin:?} must log in with credentials of its own; to trust it, add it to websocket.allowed_origins"
    )))
}

#[cfg(test)]
mod tests;
