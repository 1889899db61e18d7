//! Changes of operator mode, auth callout, OIDC and the WebSocket listener.

use super::links::{is_same_address, maps_users};
use super::{Differ, compare_fields};
use crate::key::ReloadClass;
use crate::options::{AuthCallout, Authorization, Resolver, Trust, TrustedOperator, WebSocket};

impl Differ {
    /// Records a change without its values, which are long or secret.
    pub(super) fn compare_hidden<T: PartialEq>(&mut self, path: &str, field: &'static str, old: &T, new: &T) {
        if old != new {
            self.push(path, field, String::new(), "changed".into());
            self.amend(|change| change.refused = Some(field));
        }
    }

    pub(super) fn amend(&mut self, change: impl FnOnce(&mut super::Change)) {
        if let Some(last) = self.changes.last_mut() {
            change(last);
        }
    }

    pub(super) fn authorization(&mut self, from: &Authorization, to: &Authorization) {
        let rest =
            |all: &Authorization| Authorization { callout: None, proxy_required: false, ..all.clone() };
        self.compare_block("authorization", "Authorization", &rest(from), &rest(to));
        self.compare_hidden("authorization.auth_callout", "AuthCallout", &from.callout, &to.callout);
        if let (Some(from), Some(to)) = (&from.callout, &to.callout)
            && from.auth_users != to.auth_users
            && *from == (AuthCallout { auth_users: from.auth_users.clone(), ..to.clone() })
        {
            self.amend(|change| change.class = ReloadClass::Hot);
        }
        self.compare(
            "authorization.proxy_required",
            "ProxyRequired",
            &from.proxy_required,
            &to.proxy_required,
        );
    }

    pub(super) fn trust(&mut self, from: &Trust, to: &Trust) {
        self.compare_hidden("operator", "TrustedOperators", &from.operators, &to.operators);
        if !from.operators.iter().map(identity).eq(to.operators.iter().map(identity)) {
            self.amend(|change| change.class = ReloadClass::Restart);
        }
        if from.operators == to.operators {
            self.compare_hidden("trusted_keys", "TrustedKeys", &from.trusted_keys, &to.trusted_keys);
        }
        self.compare_hidden("resolver", "AccountResolver", &from.resolver, &to.resolver);
        if storage(from.resolver.as_ref()) != storage(to.resolver.as_ref()) {
            self.amend(|change| change.class = ReloadClass::Restart);
        }
        compare_fields!(self, from, to, Trust {
            resolver_tls: compare_hidden("resolver_tls", "AccountResolverTLSConfig"),
            preload: compare_hidden("resolver_preload", "ResolverPreloads"),
            pinned_accounts: compare_hidden("resolver_pinned_accounts", "ResolverPinnedAccounts"),
            default_sentinel: compare_hidden("default_sentinel", "DefaultSentinel"),
            refuses_v1: compare_hidden("allowed_algorithms", "AllowedAlgorithms"),
        } except operators, trusted_keys, resolver);
    }

    /// Only the contents of the `tls` block can be reloaded.
    pub(super) fn websocket(&mut self, old: &Option<WebSocket>, new: &Option<WebSocket>) {
        let (old, new) = (old.as_ref(), new.as_ref());
        let same_address =
            old.zip(new).filter(|(old, new)| is_same_address(Some(&old.listen), Some(&new.listen)));
        let [from, to] = [old, new].map(|block| {
            block.map(|block| {
                let listen = same_address.map_or(block, |(old, _)| old).listen.clone();
                (maps_users(block.tls.as_ref()), WebSocket { listen, tls: None, ..block.clone() })
            })
        });
        self.compare_hidden("websocket", "Websocket", &from, &to);
        if from == to {
            let [from, to] = [old, new].map(|block| block.and_then(|block| block.tls.as_ref()));
            self.compare_hidden("websocket.tls", "Websocket", &from, &to);
        }
    }
}

/// The parts of an operator's JWT that a reload cannot change.
fn identity(operator: &TrustedOperator) -> impl PartialEq {
    (&operator.key, &operator.system_account, &operator.assert_server_version)
}

/// The kind and directory of a resolver, which a reload cannot change.
fn storage(resolver: Option<&Resolver>) -> Option<(std::mem::Discriminant<Resolver>, Option<&str>)> {
    let resolver = resolver?;
    let directory = match resolver {
        Resolver::Memory | Resolver::Url(_) => None,
        Resolver::Full(full) => Some(full.directory.as_str()),
        Resolver::Cache(cache) => Some(cache.directory.as_str()),
    };
    Some((std::mem::discriminant(resolver), directory))
}
