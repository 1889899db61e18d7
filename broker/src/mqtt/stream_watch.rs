//! Notices that `$MQTT_msgs` has begun another history, and makes the connected sessions check their consumers.
//!
//! An advisory announces a recreated or restored stream at once. The stream is also polled, which finds a rescue, and
//! serves a server that has missed the advisory.

use std::sync::Arc;
use std::time::Duration;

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
    announced: Notify,
}

impl StreamWatch {
    pub(super) fn subscribe(bus: &Bus, account: &Account) -> Arc<Self> {
        let watch = Arc::new(Self { id: bus.next_id(), announced: Notify::new() });
        let subscribed = bus.subscribe(account, ADVISORY, None, Arc::clone(&watch) as _);
        assert!(subscribed.is_ok(), "the subject is valid");
        watch
    }

    /// Runs until the server stops. It sends no requests while the account has no connections.
    pub(super) async fn run(&self, store: &Store, registry: &Registry) {
        loop {
            let _ = tokio::time::timeout(POLL_INTERVAL, self.announced.notified()).await;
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
        self.announced.notify_one();
        true
    }
}
