//! The users of the leafnode listener's own `authorization` block.
//!
//! If the block names a user or nkey, it alone decides: the server's users, JWTs and auth callout do not apply.

use std::sync::Arc;

use config::options::{ConnectionType, GLOBAL_ACCOUNT, Leafnodes};
use hashbrown::HashMap;

use super::attempt::{Attempt, Grant, Refusal};
use super::password::{Occasion, Password};
use super::renew::Renewal;
use super::{Authenticator, signature};
use crate::bus::{Account, Binding};

/// The block's users by name or nkey.
#[derive(Debug)]
pub(super) struct LeafUsers {
    by_name: HashMap<String, LeafUser>,
    maps_certificates: bool,
}

#[derive(Debug)]
struct LeafUser {
    /// `None` for an nkey, which signs the nonce.
    password: Option<Password>,
    /// A name, because in operator mode the account is resolved at login.
    account: String,
    proxy_required: bool,
}

impl LeafUsers {
    /// `None` if the block names no user.
    pub(super) fn new(options: &Leafnodes) -> Option<Self> {
        let block = &options.authorization;
        let user = |password: Option<_>, account: &Option<String>, proxy_required: bool| LeafUser {
            password: password.map(Password::new),
            account: account.clone().unwrap_or_else(|| GLOBAL_ACCOUNT.to_owned()),
            proxy_required: proxy_required || block.proxy_required,
        };
        let by_name: HashMap<_, _> = match &block.nkey {
            _ if !block.username.is_empty() => {
                [(block.username.clone(), user(Some(&block.password), &block.account, false))].into()
            }
            Some(nkey) => [(nkey.clone(), user(None, &block.account, false))].into(),
            None => (block.users.iter())
                .map(|one| {
                    (one.username.clone(), user(Some(&one.password), &one.account, one.proxy_required))
                })
                .collect(),
        };
        let maps_certificates = !block.users.is_empty() && options.tls.as_ref().is_some_and(|tls| tls.map);
        (!by_name.is_empty()).then_some(Self { by_name, maps_certificates })
    }

    /// The user that the certificate maps to, or that the leafnode claims to be.
    fn find(&self, attempt: &Attempt) -> Option<(&String, &LeafUser)> {
        if self.maps_certificates {
            let names = self.by_name.keys().map(String::as_str);
            let name = attempt.tls.as_ref()?.user(|name| self.by_name.contains_key(name), names)?;
            return self.by_name.get_key_value(name);
        }
        let named = |name: &Option<String>, has_password: bool| {
            let entry = self.by_name.get_key_value(name.as_deref()?)?;
            (entry.1.password.is_some() == has_password).then_some(entry)
        };
        named(&attempt.credentials.user, true).or_else(|| named(&attempt.credentials.nkey, false))
    }
}

impl LeafUser {
    /// As in nats-server, a user that a certificate selected must still send its password, if it has one.
    async fn is_proven(&self, name: &str, attempt: &Attempt, occasion: Occasion) -> bool {
        match &self.password {
            Some(own) => own.check(attempt.credentials.password.clone().unwrap_or_default(), occasion).await,
            None => signature::is_signed_by(attempt, name),
        }
    }
}

impl Authenticator {
    /// The block's users, if they decide about this kind of connection.
    pub(super) fn leaf_users(&self, kind: ConnectionType) -> Option<&LeafUsers> {
        self.leaf_users.as_ref().filter(|_| is_leafnode(kind))
    }

    pub(super) async fn check_leaf_user(
        &self,
        users: &LeafUsers,
        attempt: &Attempt,
    ) -> Result<Grant, Refusal> {
        let (name, user) = users.find(attempt).ok_or_else(|| Refusal::unknown_user(attempt))?;
        if !user.is_proven(name, attempt, Occasion::Login).await {
            let reason = if user.password.is_some() { "wrong password" } else { "wrong nkey signature" };
            return Err(Refusal::Credentials(reason));
        }
        let account = self.account(&user.account).await.map_err(Refusal::token)?;
        Ok(Grant { user: Some(name.clone()), proxy_required: user.proxy_required, ..Grant::new(account) })
    }

    /// Re-authenticates a leafnode if the block decides about it, or did so before the reload.
    pub(super) async fn renew_leaf_user(
        &self,
        old: &Self,
        attempt: &Attempt,
        binding: &Binding,
    ) -> Option<Renewal> {
        let kind = attempt.connection_type;
        let Some(users) = self.leaf_users(kind) else { return old.leaf_users(kind).map(|_| Renewal::Gone) };
        let is_same = |(name, user): &(&String, &LeafUser)| {
            binding.user.as_ref() == Some(name) && user.account == binding.account.name()
        };
        let Some((name, user)) =
            users.find(attempt).filter(is_same).filter(|_| old.leaf_users(kind).is_some())
        else {
            return Some(Renewal::Gone);
        };
        Some(if !user.is_proven(name, attempt, Occasion::Reload).await {
            Renewal::Refused(Refusal::Violation)
        } else if user.proxy_required && binding.proxy.is_none() {
            Renewal::Refused(Refusal::ProxyRequired)
        } else {
            Renewal::Unchanged
        })
    }

    /// The account that the configuration names. In operator mode, this may fetch its JWT.
    pub async fn account(&self, name: &str) -> Result<Arc<Account>, String> {
        match self.shared.resolver.get().filter(|_| name != GLOBAL_ACCOUNT) {
            Some(resolver) => resolver.lookup(name).await.map(|resolved| resolved.account),
            None => self.shared.bus.accounts.get(name).ok_or_else(|| "not configured".to_owned()),
        }
        .map_err(|error| format!("account {name:?}: {error}"))
    }

    /// Whether an account still exists and has not expired.
    pub fn is_active(&self, name: &str) -> bool {
        match self.shared.resolver.get().filter(|_| name != GLOBAL_ACCOUNT) {
            Some(resolver) => resolver.current(name).is_some(),
            None => self.shared.bus.accounts.get(name).is_some(),
        }
    }
}

pub(super) const fn is_leafnode(kind: ConnectionType) -> bool {
    matches!(kind, ConnectionType::Leafnode | ConnectionType::LeafnodeWebsocket)
}
