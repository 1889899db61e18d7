//! An API request on its way to the server that answers it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use api::event::ClientInfo;
use api::jetstream::consumer::ConsumerConfig;
use jetstream::limits::ServerLimits;
use serde::{Deserialize, Serialize};

use crate::catalogue::Node;
use crate::directory::AccountEntry;
use crate::message::Inbound;

/// Bytes of all unanswered requests.
const UNANSWERED_BYTES_MAX: usize = 256 << 20;
/// What a request counts in addition to its message.
const OVERHEAD_BYTES: usize = 1024;

/// The work that has already been done for a request.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) enum Stage {
    #[default]
    New,
    /// The meta leader has confirmed that a catalogue at `Itinerary::meta_index` is recent enough.
    Confirmed,
    /// An update, with the stream's consumers for its validation.
    HasConsumers(Vec<Arc<ConsumerConfig>>),
    /// The catalogue has the stream, and its leader answers.
    Created { name: String },
    /// The catalogue has the update, and the stream's leader applies it and answers.
    Updated { name: String },
    /// The catalogue has the restored stream. Its leader answers once all replicas have a copy.
    Restored { name: String },
    /// The catalogue has deleted the stream. These servers must drop it before the client hears so.
    Deleted { name: String, group: u64, remaining: Vec<Node> },
    /// The catalogue has removed this server. The client hears so once its vote no longer counts.
    ServerRemoved(Node),
    /// One stream's part of a `STREAM.LIST` that runs on `node`.
    ListItem { name: String, node: Node, list: u64 },
}

/// The part of a request that travels with it between servers, apart from its message.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Itinerary {
    /// The subject after `$JS.API.`.
    pub(crate) path: String,
    pub(crate) stage: Stage,
    /// A server handles the request only after its catalogue has reached this index.
    pub(crate) meta_index: u64,
    /// Times forwarded in this stage.
    pub(crate) hops: u8,
    /// The requesting client, if it is connected to another server.
    pub(crate) client: Option<Box<ClientInfo>>,
}

#[derive(Debug)]
pub(crate) struct ApiRequest {
    pub(crate) account: Arc<AccountEntry>,
    pub(crate) itinerary: Itinerary,
    pub(crate) message: Inbound,
    /// The requesting client, if it is connected to this server.
    pub(crate) connection: Option<u64>,
    /// Monotonic time at which it began to wait for a leader on this server.
    pub(crate) waiting_since: Option<Duration>,
    pub(crate) permit: Option<[Permit; 3]>,
}

impl ApiRequest {
    pub(crate) fn new(account: Arc<AccountEntry>, itinerary: Itinerary, message: Inbound) -> Self {
        Self { account, itinerary, message, connection: None, waiting_since: None, permit: None }
    }
}

/// A counting semaphore that never waits.
#[derive(Debug, Default)]
pub(crate) struct Quota(Arc<AtomicUsize>);

/// A share of a [`Quota`], returned when dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    used: Arc<AtomicUsize>,
    amount: usize,
}

impl Quota {
    pub(crate) fn take(&self, amount: usize, max: usize) -> Option<Permit> {
        self.0.fetch_update(Relaxed, Relaxed, |used| Some(used + amount).filter(|used| *used <= max)).ok()?;
        Some(Permit { used: Arc::clone(&self.0), amount })
    }
}

/// An account's unanswered requests.
#[derive(Debug, Default)]
pub(crate) struct AccountRequests {
    count: Quota,
    memory: Quota,
}

impl AccountRequests {
    /// Admits a request whose message has this size, unless the account has `count_max` requests, or the
    /// server's memory for requests or the account's share of it is used up.
    pub(crate) fn admit(
        &self,
        server: &Quota,
        limits: &ServerLimits,
        size: usize,
        count_max: usize,
    ) -> Option<[Permit; 3]> {
        let (bytes, bytes_max) = (size + OVERHEAD_BYTES, UNANSWERED_BYTES_MAX.min(limits.queue_bytes_max));
        let share = limits.account_share(bytes_max as u64) as usize;
        Some([
            self.count.take(1, count_max)?,
            self.memory.take(bytes, share)?,
            server.take(bytes, bytes_max)?,
        ])
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.used.fetch_sub(self.amount, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_holds_its_memory_until_it_is_dropped() {
        let (server, account) = (Quota::default(), AccountRequests::default());
        let admit = || account.admit(&server, &ServerLimits::default(), 1 << 20, usize::MAX);
        let mut admitted: Vec<_> = (0..300).filter_map(|_| admit()).collect();
        assert_eq!(admitted.len(), 255);
        admitted.pop();
        assert!(admit().is_some());
    }

    #[test]
    fn requests_follow_the_memory_limit_and_the_account_share() {
        for (is_shared, count_max, expected) in [(false, 99, [8, 0]), (true, 99, [6, 2]), (true, 3, [3, 3])] {
            let limits =
                ServerLimits { queue_bytes_max: 8 * OVERHEAD_BYTES, is_shared, ..ServerLimits::default() };
            let server = Quota::default();
            let admitted = [AccountRequests::default(), AccountRequests::default()].map(|account| {
                (0..10).filter_map(|_| account.admit(&server, &limits, 0, count_max)).collect::<Vec<_>>()
            });
            assert_eq!(admitted.each_ref().map(Vec::len), expected);
        }
    }
}
