//! Everything that a reconcile knows about a cluster: the input of every plan.

pub mod health;
pub mod rejection;
pub mod remote;

use std::time::Duration;

use api::jetstream::backup::Info;
use crd::NatsCluster;
use crd::conditions::{self, ConditionType, Reason};
use crd::jetstream::status::Retained;
use crd::nats_cluster::jetstream::Volume;
use health::Health;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use remote::Remotes;

use crate::error::Error;
use crate::live::access::Access;
use crate::live::resources::{Resources, StoredConfig};
use crate::live::server::Server;
use crate::objects::identity::Identity;

/// The spec and the state of a cluster.
pub struct Observed<'a> {
    /// The NatsCluster, with the status of the previous reconcile.
    pub cluster: &'a NatsCluster,
    /// The names and labels of its objects.
    pub identity: &'a Identity,
    /// When the reconcile began.
    pub now: Timestamp,
    /// Its objects and servers. An `apply` records the responses to its writes here, for the plans that follow.
    pub live: Resources,
    /// Raft health; `None` without JetStream, and for a cluster that is and stays a single server.
    pub raft: Option<Health>,
    /// The last accepted configuration. Read only after a server has rejected a newer one, or while one crash-loops.
    pub accepted_config: Option<StoredConfig>,
    /// The resolved gateways and leafnode remotes.
    pub remotes: Remotes,
    /// Why the StatefulSet controller cannot create a missing pod.
    pub rejection: Option<String>,
    /// The meta leader's report on the backup, or why there is none; `None` if it was not asked.
    pub backup: Option<Result<Info, String>>,
    /// The streams whose resources were deleted; `None` if this reconcile has not listed them.
    pub retained: Option<Vec<Retained>>,
}

impl<'a> Observed<'a> {
    /// A cluster of which only the Kubernetes objects are known.
    #[must_use]
    pub fn new(cluster: &'a NatsCluster, identity: &'a Identity, live: Resources, now: Timestamp) -> Self {
        Self {
            cluster,
            identity,
            now,
            live,
            raft: None,
            accepted_config: None,
            remotes: Remotes::default(),
            rejection: None,
            backup: None,
            retained: None,
        }
    }

    /// The PVC settings, if the servers use PVCs.
    #[must_use]
    pub fn volume(&self) -> Option<Volume> {
        self.cluster.jetstream()?;
        self.cluster.spec.storage.wanted_volume()
    }

    /// Access to the servers; `None` before the operator's login and the certificates exist.
    ///
    /// # Errors
    /// If a certificate is invalid.
    pub fn access(&self) -> Result<Option<Access>, Error> {
        Access::new(self.identity, self.cluster, &self.live)
    }

    /// A server that can pass a request to the meta leader, preferably the leader itself.
    #[must_use]
    pub fn informed_server(&self) -> Option<&Server> {
        let sees_leader = |server: &&Server| {
            server.jetstream().is_some()
                && server.meta().is_none_or(|meta| meta.cluster_size <= 1 || !meta.leader.is_empty())
        };
        let servers = self.live.servers.iter().filter(sees_leader);
        servers.max_by_key(|server| server.meta().is_some_and(|meta| meta.leader == server.name))
    }

    /// The reason that the previous reconcile gave a condition.
    #[must_use]
    pub fn previous(&self, type_: ConditionType) -> Option<Reason> {
        conditions::reason(&self.cluster.status.as_ref()?.conditions, type_)
    }

    /// A condition as the previous reconcile left it.
    #[must_use]
    pub fn previous_condition(&self, type_: ConditionType) -> Option<&'a Condition> {
        conditions::find(&self.cluster.status.as_ref()?.conditions, type_)
    }

    /// Whether a step that should take seconds has been due for too long to end by itself.
    #[must_use]
    pub fn is_overdue(&self, due: Timestamp) -> bool {
        const PATIENCE: Duration = Duration::from_secs(120);
        due + self.cluster.spec.update.ready_timeout.parse().map_or(PATIENCE, |limit| limit.min(PATIENCE))
            < self.now
    }
}
