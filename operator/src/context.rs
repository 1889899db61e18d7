//! The context that all controllers share: clients, settings and caches.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use budget::Backoff;
use kube::Client;
use kube::runtime::events::{Recorder, Reporter};
use parking_lot::Mutex;

use crate::config_history::ConfigHistory;
use crate::credentials::Hasher;
use crate::kubernetes::writer::{Failpoint, Writer};
use crate::metrics::Metrics;
use crate::settings::Settings;
use crate::sources::read::{Reader, Sessions};

/// The delay after a failed reconcile.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

/// The context of every reconcile.
pub struct Context {
    /// The Kubernetes client.
    pub client: Client,
    /// All writes to the API server.
    pub writer: Writer,
    /// The event recorder.
    pub recorder: Recorder,
    /// The operator's settings.
    pub settings: Settings,
    /// The operator's metrics.
    pub metrics: Metrics,
    /// Password hashes already computed.
    pub hasher: Arc<Hasher>,
    /// By uid, the history of each NatsCluster whose servers lack its newest configuration.
    pub config_histories: Mutex<HashMap<String, ConfigHistory>>,
    /// The connections of autoscaler sources.
    sessions: Sessions,
    failures: Mutex<HashMap<String, u32>>,
}

impl Context {
    /// A context with empty caches.
    #[must_use]
    pub fn new(
        client: Client,
        settings: Settings,
        metrics: Metrics,
        failpoint: Option<Arc<Failpoint>>,
    ) -> Self {
        let reporter =
            Reporter { controller: crd::FIELD_MANAGER.to_owned(), instance: Some(settings.pod_name.clone()) };
        Self {
            writer: Writer::new(client.clone(), failpoint),
            recorder: Recorder::new(client.clone(), reporter),
            client,
            settings,
            metrics,
            hasher: Arc::default(),
            config_histories: Mutex::default(),
            sessions: Sessions::default(),
            failures: Mutex::default(),
        }
    }

    /// The reader of autoscaler sources.
    #[must_use]
    pub const fn sources(&self) -> Reader<'_> {
        Reader {
            client: &self.client,
            settings: &self.settings,
            metrics: &self.metrics,
            sessions: &self.sessions,
        }
    }

    /// The delay before retrying `object`: exponential, with jitter.
    #[must_use]
    pub fn backoff(&self, object: &str) -> Duration {
        let mut failures = self.failures.lock();
        let count = failures.entry(object.to_owned()).or_insert(0);
        *count = count.saturating_add(1);
        BACKOFF.after(*count).mul_f64(rand::random_range(0.8..1.2))
    }

    /// Resets an object's backoff.
    pub fn succeeded(&self, object: &str) {
        self.failures.lock().remove(object);
    }
}
