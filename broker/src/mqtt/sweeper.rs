//! Deletes the markers of cleared retained messages that `$MQTT_rmsgs` has copied from its sources.
//!
//! A connection deletes the marker that it has written, but a source does not pass deletions on. While the stream
//! has sources, a task therefore reads its new messages.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::accounts::AccountState;
use super::message;
use super::reader::Reader;
use super::requests::StoreError;
use super::scan::Cursor;
use super::store;

const INTERVAL: Duration = Duration::from_secs(1);
const PAGE_MESSAGES: usize = 512;

/// Starts the task unless it runs. Call it on evidence that the stream has sources.
pub(super) fn start(account: &Arc<AccountState>) {
    if account.is_sweeping.swap(true, Relaxed) {
        return;
    }
    let account = Arc::clone(account);
    tokio::spawn(async move {
        let (mut history, mut next) = (String::new(), 1);
        loop {
            match sweep(&account, &mut history, &mut next).await {
                Ok(true) => {}
                Ok(false) => break,
                Err(error @ StoreError::Refused { .. }) if !error.is_transient() => {
                    tracing::warn!("Cannot delete cleared retained messages: {error}");
                    break;
                }
                Err(error) => tracing::debug!("Cannot delete cleared retained messages yet: {error}"),
            }
            tokio::time::sleep(INTERVAL).await;
        }
        account.is_sweeping.store(false, Relaxed);
    });
}

/// Deletes the markers from `next` on, and advances it. Returns whether the stream still has sources.
async fn sweep(
    account: &Arc<AccountState>,
    history: &mut String,
    next: &mut u64,
) -> Result<bool, StoreError> {
    let (store, mut reader) = (&account.store, Reader::new(account, store::RETAINED));
    let summary = store.summary(store::RETAINED).await?;
    let last = summary.state.last_seq;
    if std::mem::replace(history, summary.history()) != *history || *next > last.saturating_add(1) {
        *next = 1;
    }
    while summary.has_sources() && *next <= last {
        let all = Cursor { filter: format!("{}>", message::RETAINED), first: *next, last, is_single: false };
        let page = reader.page(&[all], PAGE_MESSAGES).await?;
        let markers = page.messages.iter().filter(|(_, stored)| stored.data.is_empty());
        let deletions = markers.map(|(_, stored)| store.delete(store::RETAINED, stored.seq)).collect();
        store.requests.join(deletions).await?;
        *next = page.next.map_or_else(|| last.saturating_add(1), |position| position.sequence);
    }
    Ok(summary.has_sources())
}
