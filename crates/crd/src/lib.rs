//! Custom resource types: what a person writes in a manifest and what the operator answers in `status`.
//!
//! The types carry their own schema, defaults and rules, so the API server refuses a wrong object before the
//! operator sees it. `xtask codegen` writes the definitions and the access rules from here; nothing about
//! either is kept by hand in a YAML file.

// The schema derive writes a hidden public struct next to each type.
#![allow(unreachable_pub)]

mod brief;
pub mod common;
pub mod conditions;
mod initial_status;
pub mod jetstream;
pub mod limits;
pub mod nats_account;
pub mod nats_autoscaler;
pub mod nats_backup;
pub mod nats_cluster;
pub mod nats_restore;
pub mod nats_user;
pub mod rbac;
mod reference;
pub mod stamp;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt;

pub use nats_account::NatsAccount;
pub use nats_autoscaler::{NatsAutoscaler, NatsAutoscalerSpec, NatsAutoscalerStatus};
pub use nats_backup::NatsBackup;
pub use nats_cluster::{NatsCluster, NatsClusterSpec, NatsClusterStatus};
pub use nats_restore::NatsRestore;
pub use nats_user::NatsUser;

/// API group of every kind of ours.
pub const GROUP: &str = "myelin.dev";

/// Field manager of everything the cluster controller writes.
pub const FIELD_MANAGER: &str = "myelin.dev/natscluster";

/// Field manager of what the autoscaler controller writes.
pub const AUTOSCALER_MANAGER: &str = "myelin.dev/natsautoscaler";

/// Field manager of the statuses of NatsBackups and NatsRestores.
pub const BACKUP_MANAGER: &str = "myelin.dev/backup";

/// Finalizer on a cluster: child objects that must not outlive it are removed before it goes.
pub const CLUSTER_FINALIZER: &str = "myelin.dev/cluster";

/// Label on every child object: the name of the cluster it belongs to.
pub const CLUSTER_LABEL: &str = "myelin.dev/cluster";

/// Label on the pods of a replicated cluster. One of them lacks it until the cluster can spare a server.
pub const CAUGHT_UP_LABEL: &str = "myelin.dev/caught-up";

/// Label on a pod: `false` keeps clients away from a server that has no routes.
pub const SERVING_LABEL: &str = "myelin.dev/serving";

/// The CRDs of [`GROUP`].
#[must_use]
pub fn definitions() -> Vec<CustomResourceDefinition> {
    [
        NatsCluster::crd(),
        NatsAutoscaler::crd(),
        NatsAccount::crd(),
        NatsUser::crd(),
        NatsBackup::crd(),
        NatsRestore::crd(),
    ]
    .map(initial_status::add)
    .map(brief::shorten)
    .into()
}

/// Annotations that a person sets on an object of ours, and those that we set on children.
pub mod annotation {
    /// `"true"`: no writes for this object, status only.
    pub const PAUSED: &str = "myelin.dev/paused";
    /// Any new value: reconcile now. Echoed in `status.lastHandledReconcileAt`.
    pub const RECONCILE_AT: &str = "myelin.dev/reconcile-at";
    /// Any new value: gated restart of all pods.
    pub const RESTART_AT: &str = "myelin.dev/restart-at";
    /// On a NatsUser, any new value: rotate its credentials.
    pub const ROTATE_AT: &str = "myelin.dev/rotate-at";
    /// On a NatsCluster, any new value: replace the built-in CA.
    pub const ROTATE_CA_AT: &str = "myelin.dev/rotate-ca-at";
    /// Name of one pod: restart it once without asking the gate.
    pub const FORCE_ROLLOUT: &str = "myelin.dev/force-rollout";
    /// `"true"`: say in the status what would be written, and write nothing.
    pub const DRY_RUN: &str = "myelin.dev/dry-run";
    /// Name of the object: lets `deletionPolicy: Delete` delete a protected stream or consumer.
    pub const DELETION_OVERRIDE: &str = "myelin.dev/deletion-override";
    /// The value shown in a `QuorumLost` condition: continue with the surviving servers.
    pub const UNSAFE_META_RESCUE: &str = "myelin.dev/unsafe-meta-rescue";
    /// The pinned cluster id: start an empty JetStream cluster if no server has any data.
    pub const RESET_JETSTREAM: &str = "myelin.dev/reset-jetstream";
    /// The value shown in the `DataLost` condition of a stream or NatsCluster: clear that condition.
    pub const ACKNOWLEDGE_DATA_LOSS: &str = "myelin.dev/acknowledge-data-loss";
    /// On pods: the local volumes that cluster-autoscaler may discard.
    pub const SAFE_TO_EVICT_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
    /// On pods: configuration that applies to this server only.
    pub const SERVER_CONFIG: &str = "myelin.dev/server-config";
    /// On the configuration Secret: the listeners' sections of the spec from which it was rendered.
    pub const LISTENERS: &str = "myelin.dev/listeners";
    /// On a NatsUser's Secret: a copy of `status.credentials`, for a user that is restored without its status.
    pub const CREDENTIALS: &str = "myelin.dev/credentials";
    /// On unbound PVCs: the storage class that the NatsCluster named.
    pub const STORAGE_CLASS: &str = "myelin.dev/storage-class";
    /// On unbound PVCs: the size that the NatsCluster named.
    pub const STORAGE_SIZE: &str = "myelin.dev/storage-size";
    /// Which operator instance owns the object.
    pub const CONTROLLER_CLASS: &str = "myelin.dev/controller-class";
    /// On the configuration Secret and on pods: hash of the whole configuration.
    pub const CONFIG_HASH: &str = "myelin.dev/config-hash";
    /// On the configuration Secret: the configuration that a server rejected, as JSON.
    pub const REJECTED_CONFIG: &str = "myelin.dev/rejected-config";
    /// On the configuration Secret and in the pod template: changes when a new process is needed.
    pub const RESTART_HASH: &str = "myelin.dev/restart-hash";
}
