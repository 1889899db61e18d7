//! The copies of a QoS 1 or 2 message for the accounts that it reaches through service imports.
//!
//! They are written like the copy in the publisher's own account, so the acknowledgement waits for all of them.

use std::sync::Arc;

use jetstream::source::short_hash;
use protocol::mqtt::headers::Metadata;

use super::accounts::AccountState;
use super::message::{Owned, Publication, Stamp};
use crate::bus::{Account, Client, Exporter, Origin, Publisher, mqtt_marks, stamp};

/// The place of a copy.
#[derive(Debug)]
pub(super) struct Destination {
    pub(super) exporter: Arc<AccountState>,
    pub(super) subject: Vec<u8>,
    /// The message ID, or empty. It differs for each import, since two may lead to one stream.
    pub(super) id: String,
    unshared_importer: Option<Arc<Account>>,
}

impl Destination {
    /// The stored copy. It has no TTL, which the exporter's stream may not accept.
    pub(super) fn copy(&self, publication: Publication<'_>, (account, client): (&Account, &Client)) -> Owned {
        let sender = stamp::Sender {
            account: self.unshared_importer.as_deref().unwrap_or(account).name(),
            is_shared: self.unshared_importer.is_none(),
            origin: Origin::Client(client),
        };
        let is_covered =
            self.exporter.store.requests.account().stamps().is_some_and(|own| own.covers(&self.subject));
        let stamp = sender.stamp(publication.metadata.stamp.as_deref(), is_covered).map(Arc::from);
        let metadata = &Metadata { stamp, ..publication.metadata.clone() };
        let stamp = Stamp { id: &self.id, server: "", user: "", allows_ttl: false };
        let stored = Publication { subject: &self.subject, metadata, ..publication }.stored(&stamp);
        let mut headers = stored.headers().to_vec();
        mqtt_marks::remove_request_info(&mut headers);
        Owned::new(&[stored.subject()], &headers, stored.body())
    }
}

/// Where a message that has this subject and ID in `importer` must be stored too.
#[inline]
pub(super) fn destinations(
    importer: &AccountState,
    publisher: &mut Publisher,
    subject: &[u8],
    id: &str,
) -> Vec<Destination> {
    let account = importer.store.requests.account();
    let exporters = publisher.exporters(account, subject).into_iter().filter(|own| !own.account.is_system());
    let destinations = exporters.filter_map(|Exporter { account: exporter, subject, unshared_importer }| {
        let import = || short_hash(&format!("{} {}", account.name(), String::from_utf8_lossy(&subject)));
        let id = if id.is_empty() { String::new() } else { format!("{id}-{}", import()) };
        Some(Destination { exporter: importer.of(&exporter)?, subject, id, unshared_importer })
    });
    destinations.collect()
}
