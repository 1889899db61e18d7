//! Notices that `$MQTT_msgs` has begun another history, and makes the connected sessions check their consumers.
//!
//! An advisory announces a recreated or restored stream at once. The stream is also polled, which finds a rescue, and
//! serves a server that has missed the advisory.
//!
//! It also knows whether the stream exists, for the messages of importing accounts. Interest cannot tell that: a stream
//! without a leader has none, and any client may subscribe to its subjects.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::registry::Registry;
use super::store::Store;
use crate::bus::{Account, Bus, Delivery, Handler, MqttEvent};

const ADVISORY: &[u8] = b"$JS.EVENT.ADVISORY.STREAM.CREATED.$MQTT_msgs";
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The subscriber to an account's advisory.
#[derive(Debug)]
pub(super) struct StreamWatch {
    id: u64,
    due: Notify,
    exists: Mutex<Option<bool>>,
    /// Whether an importer has needed `exists` since the last poll.
    is_asked: AtomicBool,
}

impl StreamWatch {
    pub(super) fn subscribe(bus: &Bus, account: &Account) -> Arc<Self> {
        let watch = Arc::new(Self {
            id: bus.next_id(),
            due: Notify::new(),
            exists: Mutex::default(),
            is_asked: AtomicBool::new(false),
        });
        let subscribed = bus.subscribe(account, ADVISORY, None, Arc::clone(&watch) as _);
        assert!(subscribed.is_ok(), "the subject is valid");
        watch
    }

    /// Whether the account has the stream. `None` until JetStream has answered.
    pub(super) fn exists(&self) -> Option<bool> {
        self.is_asked.store(true, Relaxed);
        *self.exists.lock()
    }

    /// Asks JetStream now.
    pub(super) fn poll(&self) {
        self.due.notify_one();
    }

    /// Runs until the server stops. It sends no requests while the account has neither connections nor imported messages.
    pub(super) async fn run(&self, store: &Store, registry: &Registry) {
        loop {
            let _ = tokio::time::timeout(POLL_INTERVAL, self.due.notified()).await;
            if self.is_asked.swap(false, Relaxed) {
                let known = *self.exists.lock();
                // Without a way to JetStream, an account has no stream unless one was seen.
                let found = if store.is_reachable() {
                    store.has_message_stream().await
                } else {
                    known.or(Some(false))
                };
                if found.is_some() {
                    *self.exists.lock() = found;
                }
            }
            if registry.is_empty() {
                continue;
            }
            match store.is_message_stream_new().await {
                Ok(true) => registry.notify_all(MqttEvent::StreamCreated),
                Ok(false) => {}
                Err(error) => tracing::debug!("Cannot check the stream of MQTT messages: {error}"),
            }
        }
    }
}

impl Handler for StreamWatch {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, _: &Delivery<'_>) -> bool {
        *self.exists.lock() = None;
        self.poll();
        true
    }
}
