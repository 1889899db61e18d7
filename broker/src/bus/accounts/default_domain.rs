//! `default_js_domain`: mappings that send the plain JetStream API of an account to another domain.

use std::collections::BTreeMap;

use config::options::{Destination, Mapping, Options};

/// The subjects below `$JS.API.` that a domain serves.
const API: [&str; 8] =
    ["INFO", "PROBLEMS", "STREAM.>", "CONSUMER.>", "DIRECT.>", "META.>", "SERVER.>", "ACCOUNT.>"];
/// Subjects that keep their first token below a domain's prefix.
const BUCKETS: [&str; 2] = ["$KV.>", "$OBJ.>"];

/// The domains by account name.
#[derive(Debug, Default)]
pub(super) struct DefaultDomains {
    domains: BTreeMap<String, String>,
    server_has_jetstream: bool,
}

impl DefaultDomains {
    pub(super) fn new(options: &Options) -> Self {
        Self { domains: options.default_js_domain.clone(), server_has_jetstream: options.jetstream.enabled }
    }

    /// The mappings of one account. An account that has JetStream on this server gets none.
    pub(super) fn mappings(&self, account: &str, has_jetstream: bool) -> Vec<Mapping> {
        let Some(domain) = self.domains.get(account).filter(|domain| !domain.is_empty()) else {
            return Vec::new();
        };
        if has_jetstream && self.server_has_jetstream {
            tracing::warn!(
                "Ignoring default_js_domain {domain:?} of account {account:?}, which has JetStream"
            );
            return Vec::new();
        }
        let mapping = |prefix: &str, rest: &str| Mapping {
            source: format!("{prefix}{rest}"),
            destinations: vec![Destination {
                subject: format!("$JS.{domain}.API.{rest}"),
                weight: 100,
                cluster: None,
            }],
        };
        API.map(|rest| mapping("$JS.API.", rest))
            .into_iter()
            .chain(BUCKETS.map(|rest| mapping("", rest)))
            .collect()
    }
}
