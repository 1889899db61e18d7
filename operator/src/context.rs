//! The context that all controllers share: clients, settings and caches.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use budget::Backoff;
use k8s_openapi::api::core::v1::Namespace;
use kube::runtime::events::{Recorder, Reporter};
use kube::{Api, Client};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::config_history::ConfigHistory;
use crate::credentials::Hasher;
use crate::kubernetes::writer::{Failpoint, Writer};
use crate::metrics::Metrics;
use crate::owners::Owners;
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
    /// The resources that own streams and consumers.
    pub owners: Owners,
    /// The connections of autoscaler sources.
    sessions: Sessions,
    cluster_id: OnceCell<String>,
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
            owners: Owners::default(),
            sessions: Sessions::default(),
            cluster_id: OnceCell::new(),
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

    /// The Kubernetes cluster's id: the uid of a permanent namespace, or of the operator's own if that one cannot be
    /// read.
    ///
    /// # Errors
    /// When the API server does not answer.
    pub async fn cluster_id(&self) -> kube::Result<&str> {
        if let Some(id) = &self.settings.cluster_id {
            return Ok(id);
        }
        let id = self.cluster_id.get_or_try_init(async || {
            let namespaces: Api<Namespace> = Api::all(self.client.clone());
            let found = match namespaces.get("kube-system").await {
                Err(kube::Error::Api(status)) if status.code == 403 => {
                    namespaces.get(&self.settings.pod_namespace).await
                }
                other => other,
            };
            found.map(|namespace| namespace.metadata.uid.unwrap_or_default())
        });
        Ok(id.await?)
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
