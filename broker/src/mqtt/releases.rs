//! Finishes the QoS 2 releases that a crash or a failed connection has interrupted.
//!
//! A release stores a message in `$MQTT_msgs`, and then deletes it from `$MQTT_qos2in`. After an interruption between
//! the two, only its message ID keeps a repeated PUBREL from storing it again, and the stream forgets that after its
//! `duplicate_window`. So every server with clients looks for such messages and deletes them from `$MQTT_qos2in`.
//!
//! The IDs also expire while JetStream is down or has no clients. Nothing is published or consumed then, so the
//! messages are still at the end of `$MQTT_msgs`, where they are looked up before the next client is served.
//!
//! It only deletes. Forwarding from here would publish without a user's permissions.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::jetstream::stream::StoredMessage;
use hashbrown::HashSet;
use protocol::header;
use protocol::mqtt::headers::Metadata;

use super::accounts::AccountState;
use super::exporters;
use super::message::{self, MESSAGE_ID, Publication, release_id};
use super::reader::Reader;
use super::requests::StoreError;
use super::scan::Cursor;
use super::store::{self, Query};
use crate::base::clock;
use crate::bus::Publisher;

const INTERVAL: Duration = Duration::from_secs(10);
/// The time without a check after which IDs may have expired unseen. It is half of the default `duplicate_window`.
const GAP_MAX: Duration = Duration::from_secs(60);
/// The other messages that may follow the interrupted ones in `$MQTT_msgs`.
const TAIL_MESSAGES: u64 = 4096;
const PAGE_MESSAGES: usize = 512;

/// Checks the account while it has connections, until the server stops.
async fn run(account: Arc<AccountState>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if !account.registry.is_empty() {
            check(Arc::clone(&account)).await;
        }
    }
}

/// Waits up to `js_api_timeout` for a check, unless there was a recent one. Call it before a client is served.
/// The first call starts the periodic checks.
pub(super) async fn catch_up(account: &Arc<AccountState>) {
    if !account.releases.is_started.swap(true, Relaxed) {
        tokio::spawn(run(Arc::clone(account)));
    }
    if !account.releases.was_checked_within(GAP_MAX) {
        // A long check goes on without the client.
        let task = tokio::spawn(check(Arc::clone(account)));
        let _ = tokio::time::timeout(account.store.requests.timeout(), task).await;
    }
}

async fn check(account: Arc<AccountState>) {
    let releases = &account.releases;
    let mut seen = releases.seen.lock().await;
    if releases.was_checked_within(INTERVAL / 2) {
        return;
    }
    let outcome = finish(&account, seen.filter(|_| releases.was_checked_within(GAP_MAX))).await;
    *seen = outcome.inspect_err(|error| tracing::debug!("Cannot check the QoS 2 messages yet: {error}")).ok();
    *releases.checked_at.lock() = Some(clock::now());
}

/// Deletes the forwarded messages up to `seen`, since newer ones are usually in progress. Without it, checks all.
/// Returns the stream's last sequence.
async fn finish(account: &Arc<AccountState>, seen: Option<u64>) -> Result<u64, StoreError> {
    let store = &account.store;
    let waiting = store.summary(store::UNRELEASED).await?.state;
    if waiting.messages == 0 {
        return Ok(waiting.last_seq);
    }
    let newest = match seen {
        None => newest_ids(account, waiting.messages + TAIL_MESSAGES).await?,
        Some(_) => HashSet::new(),
    };
    let (filter, last) = (format!("{}>", message::UNRELEASED), seen.unwrap_or(waiting.last_seq));
    let mut cursors = [Cursor { filter, first: 1, last, is_single: false }];
    let mut reader = Reader::new(account, store::UNRELEASED);
    loop {
        let page = reader.page(&cursors, PAGE_MESSAGES).await?;
        let calls = page.messages.iter().map(|(_, stored)| finish_one(account, stored, &newest)).collect();
        store.requests.join(calls).await?;
        let Some(next) = page.next else { return Ok(waiting.last_seq) };
        cursors[0].first = next.sequence;
    }
}

/// The message IDs in the last `count` sequences of `$MQTT_msgs`.
async fn newest_ids(account: &Arc<AccountState>, count: u64) -> Result<HashSet<Vec<u8>>, StoreError> {
    let last = account.store.summary(store::MESSAGES).await?.state.last_seq;
    let (filter, first) = (format!("{}>", message::MESSAGES), last.saturating_sub(count) + 1);
    let mut cursors = [Cursor { filter, first, last, is_single: false }];
    let (mut reader, mut ids) = (Reader::new(account, store::MESSAGES), HashSet::new());
    loop {
        let page = reader.page(&cursors, PAGE_MESSAGES).await?;
        let found =
            page.messages.iter().filter_map(|(_, own)| header::find(&own.hdrs, MESSAGE_ID.as_bytes()));
        ids.extend(found.filter(|id| id.starts_with(b"q2-")).map(<[u8]>::to_vec));
        let Some(next) = page.next else { return Ok(ids) };
        cursors[0].first = next.sequence;
    }
}

/// Deletes a message if every write of its release is done. Otherwise the client's PUBREL has to repeat them.
async fn finish_one(
    account: &AccountState,
    unreleased: &StoredMessage,
    newest: &HashSet<Vec<u8>>,
) -> Result<(), StoreError> {
    let (store, id, metadata) = (&account.store, release_id(unreleased), Metadata::read(&unreleased.hdrs));
    let Some(publication) = Publication::from_unreleased(unreleased, &metadata) else { return Ok(()) };
    if !newest.contains(id.as_bytes()) && !store.remembers(publication.subject, &id).await? {
        return Ok(());
    }
    if let Some(retained) = super::forward::retained_subject(publication) {
        let subject = format!("{}{}", message::RETAINED, String::from_utf8_lossy(&retained));
        let latest = store.get(store::RETAINED, Query::Last(&subject)).await?;
        if !latest.map_or(publication.payload.is_empty(), |latest| latest.time >= unreleased.time) {
            return Ok(());
        }
    }
    let mut publisher = Publisher::new(Arc::clone(store.requests.bus()));
    for copy in exporters::destinations(account, &mut publisher, publication.subject, &id) {
        let exporter = &copy.exporter.store;
        // An exporter that fails must not end the check of the other messages.
        let is_done = match exporter.has_message_stream().await {
            Some(true) => exporter.remembers(&copy.subject, &copy.id).await.unwrap_or(false),
            exists => exists == Some(false),
        };
        if !is_done {
            return Ok(());
        }
    }
    store.delete(store::UNRELEASED, unreleased.seq).await
}
