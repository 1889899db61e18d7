//! Finds the accounts that a message reaches through service imports, without sending it.

use std::sync::Arc;

use routing::random::Random;

use super::Publisher;
use crate::bus::dispatch::imports::HOPS_MAX;
use crate::bus::rights::service_of;
use crate::bus::{Account, Subscription};

/// An account that service imports lead a message to.
#[derive(Debug)]
pub struct Exporter {
    /// The account.
    pub account: Arc<Account>,
    /// The message's subject there.
    pub subject: Vec<u8>,
    /// The account that imports from it, unless every import on the way has `share`.
    pub unshared_importer: Option<Arc<Account>>,
}

impl Publisher {
    /// The accounts that service imports lead a literal subject to.
    #[inline]
    pub fn exporters(&mut self, account: &Arc<Account>, subject: &[u8]) -> Vec<Exporter> {
        self.select(account);
        let services = &self.plans.get(&account.interest, subject).services;
        let mut search = Search { random: &mut self.random, chain: Vec::new(), found: Vec::new() };
        search.follow((account, true), services, subject);
        search.found
    }
}

/// A depth-first search. Like a delivery, it crosses each export at most once in a chain.
struct Search<'a> {
    random: &'a mut Random,
    chain: Vec<u64>,
    found: Vec<Exporter>,
}

impl Search<'_> {
    fn follow(
        &mut self,
        (importer, all_share): (&Arc<Account>, bool),
        services: &[Arc<Subscription>],
        subject: &[u8],
    ) {
        for service in services.iter().filter_map(|own| service_of(own)) {
            if self.chain.len() >= HOPS_MAX || self.chain.contains(&service.export) {
                continue;
            }
            let Some(exporter) = service.exporter() else { continue };
            let Some(subject) = service.target(&exporter, subject, self.random) else { continue };
            self.chain.push(service.export);
            let all_share = all_share && service.share;
            self.follow((&exporter, all_share), &exporter.interest.plan(&subject).1.services, &subject);
            self.chain.pop();
            let unshared_importer = (!all_share).then(|| Arc::clone(importer));
            self.found.push(Exporter { account: exporter, subject, unshared_importer });
        }
    }
}
