//! Builds the monitoring documents that are served over HTTP and through the system account.

pub mod accounts;
mod cluster;
pub mod connz;
pub mod gatewayz;
pub mod health;
pub mod jsz;
pub mod leafz;
pub mod metrics;
pub mod problem_log;
mod process;
pub mod raftz;
pub mod routez;
pub mod runtime;
pub mod statsz;
pub mod subsz;
pub mod varz;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use api::monitor::OptionsError;
use api::query::QueryError;
use engine::{Engine, Health, Progress};
use parking_lot::Mutex;

use crate::base::clock;
use crate::base::convert::{count, now, signed, text, time};
use crate::bus::Bus;
use crate::client::ClientService;
use crate::gateway::GatewayService;
use crate::jetstream::JetStream;
use crate::leafnode::LeafService;
use crate::route::RouteService;
use crate::transport::ocsp::Ocsp;

/// A monitoring request failed.
#[derive(Debug, thiserror::Error)]
pub enum PageError {
    /// A value has the wrong form.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// Values make no sense.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// No such account.
    #[error("Account {0} does not exist")]
    UnknownAccount(String),
    /// JetStream is disabled.
    #[error("jetstream not enabled")]
    NoJetStream,
    /// The account of a JetStream request does not exist.
    #[error("account {0:?} not found")]
    AccountNotFound(String),
    /// JetStream is disabled for the account.
    #[error("account {0:?} not jetstream enabled")]
    AccountWithoutJetStream(String),
    /// `/metrics` knows no such detail.
    #[error("invalid value for 'jetstream': {0:?}; use accounts, streams or consumers")]
    MetricsDetail(String),
    /// The prefix would not give valid metric names.
    #[error(
        "invalid value for 'prefix': {0:?}; use up to 32 letters, digits and '_', not starting with a digit"
    )]
    MetricsPrefix(String),
    /// A thread of JetStream does not answer.
    #[error("JetStream did not answer in time")]
    Busy,
    /// The request is for the meta leader only.
    #[error("filtered response: not leader")]
    NotLeader,
    /// This server is not in a JetStream cluster.
    #[error("No Raft nodes registered")]
    NoRaftGroups,
    /// The document cannot be written.
    #[error("error encoding the response: {0}")]
    Encode(#[from] serde_json::Error),
}

/// The sources that monitoring documents are built from.
#[derive(Debug)]
pub struct Reporter {
    /// Connections, accounts and counters.
    pub bus: Arc<Bus>,
    /// JetStream, once it has recovered.
    pub jetstream: OnceLock<Arc<JetStream>>,
    /// JetStream's health, available during recovery too.
    pub health: Arc<Health>,
    /// Address of the monitoring listener, once it is bound.
    pub http_address: OnceLock<SocketAddr>,
    /// Staples and the cache of OCSP responses.
    pub ocsp: Ocsp,
    client_service: Arc<ClientService>,
    route_service: Arc<RouteService>,
    gateway_service: Arc<GatewayService>,
    leaf_service: Arc<LeafService>,
    requests: Mutex<BTreeMap<&'static str, u64>>,
    usage: process::Usage,
    config_loaded: Mutex<(i64, Option<String>)>,
    has_reload_failed: AtomicBool,
}

impl Reporter {
    /// Creates a reporter. `digest` identifies the configuration file.
    pub fn new(
        bus: Arc<Bus>,
        client_service: Arc<ClientService>,
        route_service: Arc<RouteService>,
        gateway_service: Arc<GatewayService>,
        leaf_service: Arc<LeafService>,
        digest: Option<String>,
    ) -> Self {
        Self {
            bus,
            jetstream: OnceLock::new(),
            health: Arc::default(),
            http_address: OnceLock::new(),
            ocsp: Ocsp::default(),
            client_service,
            route_service,
            gateway_service,
            leaf_service,
            requests: Mutex::default(),
            usage: process::Usage::default(),
            config_loaded: Mutex::new((clock::unix_nanos(), digest)),
            has_reload_failed: AtomicBool::new(false),
        }
    }

    /// Progress of JetStream's recovery, if JetStream is enabled.
    pub fn recovery(&self) -> Option<Progress> {
        self.bus.options().jetstream.enabled.then(|| self.health.progress())
    }

    fn engine(&self) -> Option<&Engine> {
        self.jetstream.get().map(|jetstream| jetstream.engine())
    }

    /// Counts an HTTP request for `/varz`.
    pub fn count_request(&self, path: &'static str) {
        *self.requests.lock().entry(path).or_default() += 1;
    }

    /// When the options were loaded (nanoseconds since 1970) and their digest.
    pub fn config_loaded(&self) -> (i64, Option<String>) {
        self.config_loaded.lock().clone()
    }

    /// Notes the outcome of the latest reload.
    pub fn set_reload_failed(&self, has_failed: bool) {
        self.has_reload_failed.store(has_failed, Relaxed);
    }

    /// Notes that options with this digest were loaded now.
    pub fn set_config_loaded(&self, digest: Option<String>) {
        *self.config_loaded.lock() = (clock::unix_nanos(), digest);
    }
}
