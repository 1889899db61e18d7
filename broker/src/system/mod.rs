//! The system account: `$SYS` requests that the server answers and events that it publishes.

mod account_requests;
mod actions;
mod answer;
mod claims;
mod demand;
pub mod events;
mod heartbeat;
pub mod ocsp_events;
mod queue;
mod requests;
mod subscribers;
mod user;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use api::event::{ServerInfo, capability};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::auth::Refusal;
use crate::base::COMPATIBLE_VERSION;
use crate::base::convert::now;
use crate::bus::client_snapshot::Snapshot;
use crate::bus::leafnodes::Leaf;
use crate::bus::{Bus, Client};
use crate::client::ClientObserver;
use crate::leafnode::LeafObserver;
use crate::report::{Reporter, varz};

/// Requests that may wait to be answered.
const QUEUE_MAX: usize = 256;

/// Counts of subscribers over all servers that may run at one time.
const COUNTS_MAX: usize = 16;

/// A request to reload the configuration. It carries the channel for the result.
pub type ReloadRequest = oneshot::Sender<Result<(), String>>;

/// Answers system requests and publishes system events.
#[derive(Debug)]
pub struct SystemService {
    bus: Arc<Bus>,
    reporter: Arc<Reporter>,
    reloads: mpsc::Sender<ReloadRequest>,
    demand: demand::Demand,
    sequence: AtomicU64,
    counts: Arc<Semaphore>,
    /// Held from reading an account's number of connections until it is published. Peers enforce the account's limit
    /// with the last number that they have received, so an older one must not overtake it.
    connection_reports: Mutex<()>,
}

impl SystemService {
    /// Creates the service. Reload requests are forwarded to `reloads`.
    pub fn new(reporter: Arc<Reporter>, reloads: mpsc::Sender<ReloadRequest>) -> Self {
        Self {
            bus: Arc::clone(&reporter.bus),
            reporter,
            reloads,
            demand: demand::Demand::default(),
            sequence: AtomicU64::new(0),
            counts: Arc::new(Semaphore::new(COUNTS_MAX)),
            connection_reports: Mutex::new(()),
        }
    }

    /// Subscribes to requests and starts the periodic events. Does nothing without a system account.
    pub fn start(self: &Arc<Self>) {
        crate::bus::latency::start(&self.bus);
        let Some(account) = self.bus.accounts.system() else { return };
        let queue = Arc::new(queue::Queue::new(self.bus.next_id(), QUEUE_MAX));
        for subject in requests::subjects(&self.bus.identity.id) {
            let subscribed = self.bus.subscribe(&account, subject.as_bytes(), None, Arc::clone(&queue) as _);
            assert!(subscribed.is_ok(), "invalid system subject {subject:?}");
        }
        tokio::spawn(requests::serve(Arc::clone(self), queue));
        tokio::spawn(heartbeat::run(Arc::clone(self), account));
    }
}

impl ClientObserver for SystemService {
    fn connected(&self, client: &Arc<Client>) {
        events::client_connected(self, client);
    }

    fn disconnected(&self, client: &Arc<Client>) {
        events::client_disconnected(self, client);
    }

    fn auth_failed(&self, client: &Arc<Client>, refusal: &Refusal) {
        events::auth_failed(self, || Snapshot::closed(client, now()), refusal);
    }
}

impl LeafObserver for SystemService {
    fn leaf_connected(&self, leaf: &Leaf) {
        events::leaf_connected(self, leaf);
    }

    fn leaf_disconnected(&self, leaf: &Leaf, snapshot: &Snapshot) {
        events::leaf_disconnected(self, leaf, snapshot);
    }

    fn leaf_auth_failed(&self, snapshot: &Snapshot, refusal: &Refusal) {
        events::auth_failed(self, || snapshot.clone(), refusal);
    }
}

/// The `server` field of an outgoing event or response.
fn server_info(service: &SystemService) -> ServerInfo {
    let options = service.bus.options();
    let jetstream = service.reporter.jetstream.get();
    ServerInfo {
        name: service.bus.identity.name.clone(),
        host: options.listen.address.host.clone(),
        id: service.bus.identity.id.clone(),
        cluster: crate::leafnode::cluster_name(&service.bus),
        domain: jetstream.and_then(|_| options.jetstream.domain.clone()).unwrap_or_default(),
        version: COMPATIBLE_VERSION.to_owned(),
        jetstream: jetstream.is_some(),
        flags: if jetstream.is_some() { capability::JETSTREAM } else { 0 },
        tags: varz::tags(&options),
        metadata: options.server_metadata.clone(),
        feature_flags: varz::feature_flags(&options),
        seq: service.sequence.fetch_add(1, Relaxed) + 1,
        time: now(),
    }
}
