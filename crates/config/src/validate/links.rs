//! Rules for leafnodes, gateways and MQTT.

use super::Checker;
use crate::decode::{check_advertise, is_public_key};
use crate::options::GLOBAL_ACCOUNT;

impl Checker<'_> {
    pub(super) fn leafnodes(&mut self) {
        let (options, block) = (self.options, &self.options.leafnodes);
        let authorization = &block.authorization;
        if options.trust.is_enabled() && !authorization.users.is_empty() {
            self.error(
                "leafnodes.authorization",
                "operator mode does not allow specifying users in leafnode config",
            );
        }
        let users = authorization.users.iter().filter_map(|user| user.account.as_ref());
        for name in authorization.account.iter().chain(users) {
            self.leafnode_account("leafnodes.authorization", "authorization", name);
        }
        for remote in &block.remotes {
            self.leafnode_account("leafnodes.remotes", "remote", &remote.account);
        }
        if let Some(Err(message)) =
            block.advertise.as_ref().map(|name| check_advertise("leafnode advertise", name))
        {
            self.error("leafnodes.advertise", message);
        }
        if block.listen.is_some() && options.gateway.is_some() && options.system_account_name().is_none() {
            let message =
                "leaf nodes and gateways (both being defined) require a system account to also be configured";
            self.error("leafnodes", message);
        }
    }

    fn leafnode_account(&mut self, path: &str, part: &str, name: &str) {
        if self.options.trust.is_enabled() {
            if !is_public_key(name, 'A') {
                let message = format!(
                    "operator mode requires account nkeys in leafnode {part}: set account to a public account key instead of {name:?}"
                );
                self.error(path, message);
            }
        } else if !self.is_configured_account(name) {
            self.error(path, format!("cannot find local account {name:?} specified in leafnode {part}"));
        }
    }

    pub(super) fn is_configured_account(&self, name: &str) -> bool {
        name == GLOBAL_ACCOUNT
            || self.options.account(name).is_some()
            || self.options.system_account_name() == Some(name)
    }

    pub(super) fn default_domains(&mut self) {
        let options = self.options;
        for (name, domain) in &options.default_js_domain {
            let has_jetstream = options.account(name).is_some_and(|account| account.jetstream.is_some());
            let message = if options.system_account_name() == Some(name) {
                format!("system account {name:?} can not be in default_js_domain")
            } else if options.trust.is_enabled() && !is_public_key(name, 'A') {
                format!(
                    "default_js_domain contains account name {name:?}, which is not a valid public account nkey"
                )
            } else if !options.trust.is_enabled() && !self.is_configured_account(name) {
                format!("in non operator mode, `default_js_domain` references non existing account {name:?}")
            } else if has_jetstream && !domain.is_empty() {
                format!("default_js_domain contains account name {name:?} with enabled JetStream")
            } else if !domain.is_empty() && !is_domain(domain) {
                format!("default_js_domain contains account {name:?} with invalid domain name {domain:?}")
            } else {
                continue;
            };
            self.error("default_js_domain", message);
        }
    }

    pub(super) fn gateway(&mut self) {
        let options = self.options;
        let Some(gateway) = &options.gateway else { return };
        if let Some(name) = options.cluster.as_ref().and_then(|cluster| cluster.name.as_ref())
            && *name != gateway.name
        {
            let message = format!(
                "cluster name conflicts between cluster and gateway definitions: {name:?} and {:?}",
                gateway.name
            );
            self.error("gateway.name", message);
        }
        if let Some(Err(message)) =
            gateway.advertise.as_ref().map(|name| check_advertise("gateway advertise", name))
        {
            self.error("gateway.advertise", message);
        }
        if options.jetstream.enabled && options.server_name.is_none() && !options.has_route_listener() {
            self.error("jetstream", "jetstream cluster requires `server_name` to be set");
        }
    }

    pub(super) fn mqtt(&mut self) {
        let options = self.options;
        let Some(mqtt) = &options.mqtt else { return };
        let is_clustered = options.has_route_listener() || options.gateway.is_some();
        if is_clustered && options.server_name.is_none() {
            self.error("mqtt", "mqtt requires server name to be explicitly set");
        }
        let has_leafnodes = options.leafnodes.listen.is_some() || !options.leafnodes.remotes.is_empty();
        if !options.jetstream.enabled && !is_clustered && !has_leafnodes {
            self.error("mqtt", "mqtt requires JetStream to be enabled if running in standalone mode");
        }
        if let Some(domain) = mqtt.js_domain.as_ref().filter(|domain| !is_domain(domain)) {
            self.error(
                "mqtt.js_domain",
                format!("invalid js_domain {domain:?}: it may not contain spaces, ., * or >"),
            );
        }
        self.listener_credentials("mqtt", &mqtt.credentials, mqtt.no_auth_user.as_deref());
    }
}

fn is_domain(name: &str) -> bool {
    subject::is_literal(name.as_bytes()) && !name.contains(['.', '*', '>'])
}
