//! Rules for operator mode, auth callout, OIDC and WebSocket logins.

use super::Checker;
use crate::decode::check_advertise;
use crate::options::{Credentials, GLOBAL_ACCOUNT, Resolver, TrustedOperator};

impl Checker<'_> {
    pub(super) fn operators(&mut self) {
        let (options, trust) = (self.options, &self.options.trust);
        if trust.operators.is_empty() && trust.default_sentinel.is_some() {
            self.error("default_sentinel", "default sentinel requires operators and accounts");
        }
        if !trust.is_enabled() {
            return self.resolver_without_operator();
        }
        let path = if trust.operators.is_empty() { "trusted_keys" } else { "operator" };
        let signers = trust.operators.iter().flat_map(TrustedOperator::account_signers);
        let is_stored = matches!(trust.resolver, Some(Resolver::Full(_) | Resolver::Cache(_)));
        let named: Vec<_> =
            trust.operators.iter().filter_map(|operator| operator.system_account.as_ref()).collect();
        let rules = [
            (trust.resolver.is_none(), "operators require an account resolver to be configured"),
            (!options.accounts.is_empty(), "operators do not allow Accounts to be configured directly"),
            (
                !options.authorization.users().is_empty(),
                "operators do not allow users to be configured directly",
            ),
            (
                options.authorization.callout.is_some(),
                "operators do not allow authorization callouts to be configured directly",
            ),
            (!options.oidc.is_empty(), "operators do not allow oidc: use an auth callout service instead"),
            (
                !trust.operators.is_empty() && !signers.eq(&trust.trusted_keys),
                "conflicting options for 'TrustedKeys' and 'TrustedOperators'",
            ),
            (
                options
                    .system_account
                    .as_ref()
                    .is_some_and(|name| !named.is_empty() && !named.contains(&name)),
                "system_account in config and operator JWT must be identical",
            ),
            (
                options.system_account.is_none() && is_stored,
                "using nats based account resolver - the system account needs to be specified in configuration \
                 or the operator jwt",
            ),
            (
                matches!(trust.resolver, Some(Resolver::Url(_))) && !trust.preload.is_empty(),
                "resolver preloads only available for writeable resolver types MEM/DIR/CACHE_DIR",
            ),
        ];
        for (_, message) in rules.into_iter().filter(|(is_broken, _)| *is_broken) {
            self.error(path, message);
        }
        for operator in &trust.operators {
            if let Err(message) = trust.check_algorithm(&operator.jwt) {
                self.error(path, format!("operator {}: {message}", operator.key));
            }
        }
    }

    /// Without an operator no JWT is checked, so a server that needs no other login would admit everyone.
    fn resolver_without_operator(&mut self) {
        let trust = &self.options.trust;
        let keys = [
            ("resolver", trust.resolver.is_some()),
            ("resolver_preload", !trust.preload.is_empty()),
            ("resolver_pinned_accounts", !trust.pinned_accounts.is_empty()),
        ];
        let Some((key, _)) = keys.into_iter().find(|(_, is_set)| *is_set) else { return };
        let message = format!("{key} has no effect without an operator: add \"operator\", or remove {key}");
        if self.options.is_auth_required() { self.warn(key, message) } else { self.error(key, message) }
    }

    pub(super) fn callout(&mut self) {
        let options = self.options;
        let Some(callout) = &options.authorization.callout else { return };
        if !self.is_configured_account(&callout.account) {
            let message =
                format!("auth_callout account {:?} not found in configured accounts", callout.account);
            self.error("authorization", message);
        }
        let unknown: Vec<_> =
            callout.allowed_accounts.iter().filter(|name| !self.is_configured_account(name)).collect();
        for name in unknown {
            let message = format!("auth_callout allowed account {name:?} not found in configured accounts");
            self.error("authorization", message);
        }
    }

    pub(super) fn oidc(&mut self) {
        let options = self.options;
        for (account, user) in options.users() {
            let Some(identity) = &user.oidc else { continue };
            let problem = match &identity.issuer {
                Some(name) if options.oidc.iter().any(|entry| entry.issuer == *name) => continue,
                Some(name) => format!("names oidc issuer {name:?}: add it to the top-level oidc list"),
                None if options.oidc.len() == 1 => continue,
                None if options.oidc.is_empty() => {
                    "has oidc, but the top-level oidc list has no issuer".into()
                }
                None => "must name its oidc issuer, because several are configured".into(),
            };
            let path = if account == GLOBAL_ACCOUNT { "authorization" } else { "accounts" };
            self.error(path, format!("user {:?} {problem}", user.username));
        }
    }

    /// Checks the own login settings of the `websocket` or `mqtt` block.
    pub(super) fn listener_credentials(
        &mut self,
        block: &str,
        credentials: &Credentials,
        no_auth_user: Option<&str>,
    ) {
        if let Some(name) = no_auth_user {
            self.no_auth_user(&format!("{block}.no_auth_user"), name);
        }
        let own = match credentials {
            Credentials::Single { .. } => "username",
            Credentials::Token(_) => "token",
            Credentials::Open | Credentials::Users(_) => return,
        };
        if self.options.users().next().is_some() {
            let message = format!("{block} authentication {own} not compatible with presence of users/nkeys");
            self.error(&format!("{block}.authorization"), message);
        }
    }

    pub(super) fn websocket(&mut self) {
        let options = self.options;
        let Some(websocket) = &options.websocket else { return };
        if websocket.tls.is_none() && !websocket.no_tls {
            self.error("websocket", "websocket requires TLS configuration: add a tls block, or set no_tls");
        }
        self.listener_credentials("websocket", &websocket.credentials, websocket.no_auth_user.as_deref());
        if let Some(cookie) = websocket.cookies.jwt.as_ref().filter(|_| !options.trust.is_enabled()) {
            let message = format!(
                "trusted operators or trusted keys configuration is required for JWT authentication via cookie \
                 {cookie:?}"
            );
            self.error("websocket.jwt_cookie", message);
        }
        if let Some(Err(message)) =
            websocket.advertise.as_ref().map(|name| check_advertise("websocket advertise", name))
        {
            self.error("websocket.advertise", message);
        }
    }
}
