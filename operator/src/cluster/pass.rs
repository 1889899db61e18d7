//! The input and the result of one reconcile of a NatsCluster.

use std::collections::BTreeMap;

use crd::NatsCluster;
use crd::nats_cluster::jetstream::Volume;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::jiff::Timestamp;
use kube::runtime::events::EventType;

use super::config::reload;
use super::membership::changes::Change;
use super::membership::scale::Scale;
use super::rollout::plan::Step;
use super::storage::expansion;
use crate::context::Context;
use crate::error::Error;
use crate::events;
use crate::objects::identity::Identity;

/// The input of one reconcile.
pub struct Pass<'a> {
    /// The cluster.
    pub cluster: &'a NatsCluster,
    /// Names and labels of its objects.
    pub identity: &'a Identity,
    /// Clients and settings.
    pub context: &'a Context,
    /// When the reconcile began.
    pub now: Timestamp,
}

impl Pass<'_> {
    /// The PVC settings, if the servers use PVCs.
    #[must_use]
    pub fn volume(&self) -> Option<Volume> {
        self.cluster.jetstream()?;
        self.cluster.spec.storage.wanted_volume()
    }

    /// Publishes an event on the cluster. Naming the pod keeps events about different pods from being merged.
    pub async fn pod_event(&self, type_: EventType, reason: &str, pod: &str, note: String) {
        let mut event = events::event(type_, reason, "Rollout", note);
        event.secondary = Some(ObjectReference {
            kind: Some("Pod".to_owned()),
            api_version: Some("v1".to_owned()),
            namespace: Some(self.identity.namespace.clone()),
            name: Some(pod.to_owned()),
            ..ObjectReference::default()
        });
        events::publish(self.context, self.cluster, &event).await;
    }
}

/// The configuration that the servers should run.
#[derive(Clone, Debug)]
pub struct Wanted {
    /// Hash of the whole configuration.
    pub hash: String,
    /// Changes when the servers need a restart.
    pub restart_hash: String,
    /// The options that changed `restart_hash` in this reconcile.
    pub restart_fields: Vec<String>,
    /// The server tags that all servers share.
    pub tags: Vec<String>,
}

/// The decisions and results of one reconcile, as far as it got.
#[derive(Default)]
pub struct Outcome {
    /// The rendered configuration.
    pub config: Option<Wanted>,
    /// The size of the StatefulSet.
    pub scale: Option<Scale>,
    /// The pending change of JetStream membership.
    pub membership: Option<Change>,
    /// The error of a membership or rescue request.
    pub request_error: Option<String>,
    /// The progress of a PVC replacement.
    pub recovering: Option<String>,
    /// Why a server has no zone tag.
    pub zone_problem: Option<String>,
    /// The rollout step.
    pub step: Option<Step>,
    /// The StatefulSet revision that pods should have.
    pub revision: Option<String>,
    /// The progress of the configuration reload.
    pub reload: Option<reload::Progress>,
    /// The pod that rejected the reload, and its error.
    pub refused: Option<(String, String)>,
    /// Whether a server reloaded its configuration.
    pub reloaded: bool,
    /// The progress of volume expansion; `None` without PVCs.
    pub growth: Option<expansion::Growth>,
    /// Whether the StatefulSet is being recreated.
    pub recreating: bool,
    /// The NatsAccounts in the configuration that was written, by NATS account name.
    pub accounts: Option<BTreeMap<String, String>>,
    /// When a credential rotation needs the next reconcile.
    pub wake_at: Option<Timestamp>,
    /// Why the reconcile ended early.
    pub error: Option<Error>,
}
