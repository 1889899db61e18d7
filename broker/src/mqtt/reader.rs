//! Concurrent reads from the MQTT streams, within a budget of memory.

use std::sync::Arc;

use api::jetstream::stream::StoredMessage;
use futures::TryStreamExt;
use futures::stream::FuturesOrdered;

use super::accounts::AccountState;
use super::requests::StoreError;
use super::scan::{Cursor, Page, Position, Scan};
use super::store::Query;
use crate::bus::mqtt_memory::Share;

/// Bytes after which a reader returns. One message may exceed them.
const BYTES_MAX: usize = 1 << 20;
/// The number of requests in the first round trip, and its growth with each further one. The size of messages is
/// unknown until some have been read.
const GROWTH: usize = 8;

/// Reads from one stream.
#[derive(Debug)]
pub(super) struct Reader {
    account: Arc<AccountState>,
    stream: &'static str,
    /// The size of the messages that the last call has returned.
    held: Share,
    concurrency: usize,
}

impl Reader {
    pub(super) fn new(account: &Arc<AccountState>, stream: &'static str) -> Self {
        Self { account: Arc::clone(account), stream, held: account.memory.share(), concurrency: GROWTH }
    }

    /// The number of queries that the next round trip should have.
    pub(super) fn concurrency(&self) -> usize {
        if self.held.is_scarce() {
            1
        } else {
            self.concurrency.min(self.account.store.requests.concurrency())
        }
    }

    /// Stops counting the messages that the last call has returned.
    pub(super) fn release(&self) {
        self.held.set(0);
    }

    /// Answers the first queries, at least one, in one round trip.
    pub(super) async fn get(
        &mut self,
        queries: &[Query<'_>],
    ) -> Result<Vec<Option<StoredMessage>>, StoreError> {
        self.release();
        self.round_trip(queries).await
    }

    /// Reads up to `count_max` messages of the cursors. A page that is not the last always advances.
    pub(super) async fn page(&mut self, cursors: &[Cursor], count_max: usize) -> Result<Page, StoreError> {
        self.release();
        let mut scan = Scan::new(cursors);
        while self.held.get() < BYTES_MAX {
            let probes = scan.probes(self.concurrency().min(count_max.saturating_sub(scan.ready())));
            if probes.is_empty() {
                break;
            }
            let query = |probe: &Position| match &cursors[probe.cursor] {
                Cursor { filter, is_single: true, .. } => Query::Last(filter),
                Cursor { filter, .. } => Query::Next(filter, probe.sequence),
            };
            let queries: Vec<_> = probes.iter().map(query).collect();
            let replies = self.round_trip(&queries).await?;
            scan.record(probes.into_iter().zip(replies));
        }
        Ok(scan.finish(count_max))
    }

    async fn round_trip(&mut self, queries: &[Query<'_>]) -> Result<Vec<Option<StoredMessage>>, StoreError> {
        let mut requests = FuturesOrdered::new();
        for query in queries {
            requests.push_back(self.account.store.get(self.stream, *query));
        }
        let (mut replies, mut largest) = (Vec::with_capacity(queries.len()), 1);
        while self.held.get() < BYTES_MAX
            && let Some(reply) = requests.try_next().await?
        {
            let size = reply.as_ref().map_or(0, |own| own.subject.len() + own.hdrs.len() + own.data.len());
            self.held.set(self.held.get() + size_of_val(&reply) + size);
            largest = largest.max(size);
            replies.push(reply);
        }
        self.concurrency = self.concurrency.saturating_mul(GROWTH).min(BYTES_MAX / largest).max(1);
        Ok(replies)
    }
}
