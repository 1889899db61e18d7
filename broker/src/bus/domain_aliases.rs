//! Finds the JetStream domains to which a user's permissions for the plain subjects extend.

use config::options::Options;
use routing::domain::{DomainAliases, Possible};

/// The domains that lead to the same JetStream as `$JS.API.` does for an account on this server.
pub fn domain_aliases(options: &Options, account: &str) -> DomainAliases {
    let jetstream = &options.jetstream;
    let has_peers = options.cluster.is_some() || options.gateway.is_some();
    let possible = match options.default_js_domain.get(account).filter(|domain| !domain.is_empty()) {
        // Its peers serve the prefix of their domain, and do not know the publisher's permissions.
        _ if has_peers && !jetstream.enabled && jetstream.domain.is_none() => Possible::Any,
        Some(domain) => Possible::Named(domain.clone()),
        None => Possible::None,
    };
    DomainAliases { own: jetstream.domain.clone(), possible }
}
