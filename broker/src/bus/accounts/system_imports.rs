//! The services of the system account that every other account imports.

use std::sync::Arc;

use config::options::RESPONSE_THRESHOLD_DEFAULT;
use routing::imports::{Request, Response, ServiceImport};
use routing::interest::Deferred;

use super::imports::service_subscription;
use crate::bus::{Account, Sink, Subscription};

/// The start of every local subject in `SERVICES`.
const PREFIX: &[u8] = b"$SYS.REQ.";

/// Local subject, subject in the system account (`*` is the account name) and response type.
const SERVICES: [(&str, &str, Response); 4] = [
    ("$SYS.REQ.ACCOUNT.PING.CONNZ", "$SYS.REQ.ACCOUNT.*.CONNZ", Response::Many),
    ("$SYS.REQ.SERVER.PING.CONNZ", "$SYS.REQ.ACCOUNT.*.CONNZ", Response::Many),
    ("$SYS.REQ.ACCOUNT.PING.STATZ", "$SYS.REQ.ACCOUNT.*.STATZ", Response::Many),
    ("$SYS.REQ.USER.INFO", "$SYS.REQ.USER.INFO", Response::Single),
];

/// Imports the services, unless the account has them. Their subscriptions are created on first use.
pub(super) fn add(importer: &Arc<Account>, system: &Arc<Account>) {
    let accounts = (Arc::downgrade(importer), Arc::downgrade(system));
    let create = move || {
        let accounts = accounts.0.upgrade().zip(accounts.1.upgrade());
        accounts.map(|(importer, system)| subscriptions(&importer, &system)).unwrap_or_default()
    };
    importer.interest.defer(Deferred { prefix: PREFIX, count: SERVICES.len(), create: Box::new(create) });
}

/// The subject of each service in the importing account, and in the system account.
pub fn subjects(importer: &str) -> impl Iterator<Item = (&'static str, String)> {
    SERVICES.iter().map(move |(local, remote, _)| (*local, remote.replace('*', importer)))
}

fn subscriptions(importer: &Arc<Account>, system: &Arc<Account>) -> Vec<Subscription> {
    let import = |((local, remote, response), export): (&(&str, &str, Response), u64)| {
        let subject = remote.replace('*', importer.name());
        let request = Request {
            importer,
            exporter: system,
            subject: subject.as_bytes(),
            local: local.as_bytes(),
            // Other exports are identified by a 64-bit hash.
            export,
            response: *response,
            threshold: RESPONSE_THRESHOLD_DEFAULT,
            share: true,
        };
        // Accounts whose names are not valid subject tokens are skipped.
        ServiceImport::new(&request, Sink::Import, rand::random()).ok().map(service_subscription)
    };
    SERVICES.iter().zip(0..).filter_map(import).collect()
}
