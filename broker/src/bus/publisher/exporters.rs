//! Finds the accounts that a message reaches through service imports, without sending it.

use std::sync::Arc;

use routing::random::Random;

use super::Publisher;
use crate::bus::dispatch::imports::HOPS_MAX;
use crate::bus::rights::service_of;
use crate::bus::{Account, Subscription};

impl Publisher {
    /// The accounts that service imports lead a literal subject to, with the subject that it has in each.
    #[inline]
    pub fn exporters(&mut self, account: &Arc<Account>, subject: &[u8]) -> Vec<(Arc<Account>, Vec<u8>)> {
        self.select(account);
        let services = &self.plans.get(&account.interest, subject).services;
        let mut search = Search { random: &mut self.random, chain: Vec::new(), found: Vec::new() };
        search.follow(services, subject);
        search.found
    }
}

/// A depth-first search. Like a delivery, it crosses each export at most once in a chain.
struct Search<'a> {
    random: &'a mut Random,
    chain: Vec<u64>,
    found: Vec<(Arc<Account>, Vec<u8>)>,
}

impl Search<'_> {
    fn follow(&mut self, services: &[Arc<Subscription>], subject: &[u8]) {
        for service in services.iter().filter_map(|own| service_of(own)) {
            if self.chain.len() >= HOPS_MAX || self.chain.contains(&service.export) {
                continue;
            }
            let Some(exporter) = service.exporter() else { continue };
            let Some(subject) = service.target(&exporter, subject, self.random) else { continue };
            self.chain.push(service.export);
            self.follow(&exporter.interest.plan(&subject).1.services, &subject);
            self.chain.pop();
            self.found.push((exporter, subject));
        }
    }
}
