//! The observed state of one server and its pod.

use std::collections::BTreeSet;

use api::monitor::{JetStreamFault, MetaClusterInfo, ServerFaults};
use crd::annotation;
use crd::common::quantity_bytes;
use crd::nats_cluster::overlay::CONTAINER;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::nats::links::Connections;
use crate::nats::system::{JetStreamReport, Replica, Report};
use crate::objects::files::{self, TlsFiles};
use crate::objects::services::CLIENT_PORT;

/// The waiting reasons of a container that indicate a failure.
const FAILURES: [&str; 8] = [
    "ErrImageNeverPull",
    "RunContainerError",
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
    "CrashLoopBackOff",
    "CreateContainerConfigError",
    "CreateContainerError",
];
/// The readiness probe does not wait for the first elections. They may take this much longer.
const STARTUP_GRACE: SignedDuration = SignedDuration::from_secs(30);

/// A pod, and its server's report.
#[derive(Clone, Debug, Default)]
pub struct Server {
    /// Name of the pod.
    pub pod: String,
    /// The pod's ordinal.
    pub ordinal: i32,
    /// Uid of the pod.
    pub uid: String,
    /// The pod's StatefulSet revision.
    pub revision: String,
    /// The restart hash in the pod's template.
    pub restart_hash: String,
    /// Configuration hash last written on the pod.
    pub annotated_hash: Option<String>,
    /// Address of the pod.
    pub ip: Option<String>,
    /// Node that runs it.
    pub node: Option<String>,
    /// Whether the pod has a pod anti-affinity.
    pub has_anti_affinity: bool,
    /// Image that it should run.
    pub image: String,
    /// When the pod started.
    pub started: Option<Timestamp>,
    /// When the pod was created.
    pub created: Option<Timestamp>,
    /// Since when the pod is ready.
    pub ready_since: Option<Timestamp>,
    /// Whether the pod has the [`crd::CAUGHT_UP_LABEL`].
    pub has_caught_up: bool,
    /// The value of its [`crd::SERVING_LABEL`].
    pub is_serving: Option<bool>,
    /// Whether the pod has [`annotation::SAFE_TO_EVICT_VOLUMES`].
    pub lists_scratch_volumes: bool,
    /// The value of [`annotation::RESTART_AT`] with which the pod was created.
    pub restart_at: Option<String>,
    /// Whether the pod is terminating.
    pub stopping: bool,
    /// The end of its grace period, until the kubelet confirms that it has stopped.
    pub stop_deadline: Option<Timestamp>,
    /// Whether the pod has no owner, as while the StatefulSet is recreated.
    pub orphan: bool,
    /// Why the container fails to start.
    pub failure: Option<String>,
    /// Whether the server itself keeps exiting, for another reason than its memory limit.
    pub is_crash_looping: bool,
    /// When the last process that has exited was started.
    pub last_failed_start: Option<Timestamp>,
    /// The server's report; `None` if it did not answer.
    pub report: Option<Report>,
    /// Its connected gateways and hubs; `None` if it did not answer or the cluster has no remotes.
    pub links: Option<Connections>,
    /// Why the process did not answer.
    pub request_error: Option<String>,
    /// The server name: `serverNamePrefix` followed by the pod name.
    pub name: String,
    /// The stream replicas on this server. Listed only while it is being scaled away.
    pub replicas: Option<Vec<Replica>>,
    /// The scheduler's message, while the pod cannot be scheduled.
    pub unschedulable: Option<String>,
    /// When the container was last killed for exceeding its memory limit.
    pub oom_killed: Option<Timestamp>,
    /// The zone of its node, with zone tags or more than two JetStream servers.
    pub zone: Option<String>,
    /// The per-server configuration in the pod's annotation.
    pub own_config: Option<String>,
    /// The tags that the server should have, if zone tags are enabled.
    pub wanted_tags: Option<Vec<String>>,
    /// The client port of this pod, which differs from the spec's until a rollout has replaced the pod.
    pub client_port: Option<u16>,
    /// The client listener's certificate that this pod mounts.
    pub client_tls: Option<TlsFiles>,
    /// The container's memory limit in bytes.
    pub memory_limit: Option<i64>,
    /// Whether its PVC is terminating, so that deleting the pod destroys the volume.
    pub volume_deleted: bool,
}

impl Server {
    /// Whether the pod is ready and not terminating.
    #[must_use]
    pub const fn is_ready(&self) -> bool {
        self.ready_since.is_some() && !self.stopping
    }

    /// The pod's name with that of its node, for a message about a server that may have lost it.
    #[must_use]
    pub fn pod_and_node(&self) -> String {
        self.node.as_ref().map_or_else(|| self.pod.clone(), |node| format!("{} on node {node}", self.pod))
    }

    /// The configuration hash that the server reports.
    #[must_use]
    pub fn config_hash(&self) -> Option<&str> {
        self.report.as_ref()?.config_hash.as_deref()
    }

    /// Whether the process runs the configuration with this hash and has its own tags.
    #[must_use]
    pub fn runs(&self, hash: &str) -> bool {
        let normalized = |tags: &[String]| tags.iter().map(|tag| tag.to_lowercase()).collect::<BTreeSet<_>>();
        let tags = self.wanted_tags.as_ref().zip(self.report.as_ref());
        self.config_hash() == Some(hash)
            && tags.is_none_or(|(wanted, report)| normalized(wanted) == normalized(&report.tags))
    }

    /// The JetStream part of the server's report.
    #[must_use]
    pub fn jetstream(&self) -> Option<&JetStreamReport> {
        self.report.as_ref()?.jetstream.as_ref()
    }

    /// Whether the health check fails only because the server has just started.
    #[must_use]
    pub fn is_jetstream_starting(&self, now: Timestamp) -> bool {
        let error = self.jetstream().and_then(|jetstream| jetstream.health_error.as_deref());
        error.is_some_and(JetStreamFault::is_transient)
            && self.ready_since.is_none_or(|since| now.duration_since(since) < STARTUP_GRACE)
    }

    /// The faults that the server reports.
    #[must_use]
    pub fn faults(&self) -> Option<&ServerFaults> {
        self.jetstream()?.faults.as_ref()
    }

    /// The server's view of the meta group.
    #[must_use]
    pub fn meta(&self) -> Option<&MetaClusterInfo> {
        self.jetstream()?.meta.as_ref()
    }

    /// The id of the JetStream cluster whose data the server holds; `None` until it has joined one.
    #[must_use]
    pub fn cluster_id(&self) -> Option<&str> {
        self.meta()
            .filter(|meta| meta.cluster_size > 0 && !meta.cluster_id.is_empty())
            .map(|meta| meta.cluster_id.as_str())
    }

    /// Reads a pod of the StatefulSet `owner`; `None` if its name does not match.
    #[must_use]
    pub fn of(pod: &Pod, owner: &str) -> Option<Self> {
        let name = pod.metadata.name.clone()?;
        let ordinal = name.strip_prefix(owner)?.strip_prefix('-')?.parse().ok()?;
        let label = |key: &str| pod.metadata.labels.as_ref().and_then(|l| l.get(key)).cloned();
        let annotation = |key: &str| pod.metadata.annotations.as_ref().and_then(|a| a.get(key)).cloned();
        let status = pod.status.as_ref();
        let container = status
            .and_then(|status| status.container_statuses.as_ref())
            .and_then(|statuses| statuses.iter().find(|status| status.name == CONTAINER));
        let spec = pod.spec.as_ref();
        let declared = spec.and_then(server_container);
        let image = declared.and_then(|container| container.image.clone());
        Some(Self {
            ordinal,
            uid: pod.metadata.uid.clone().unwrap_or_default(),
            revision: label("controller-revision-hash").unwrap_or_default(),
            restart_hash: annotation(annotation::RESTART_HASH).unwrap_or_default(),
            annotated_hash: annotation(annotation::CONFIG_HASH),
            ip: status.and_then(|status| status.pod_ip.clone()),
            node: spec.and_then(|spec| spec.node_name.clone()),
            has_anti_affinity: spec.is_some_and(has_anti_affinity),
            image: image.unwrap_or_default(),
            started: status.and_then(|status| status.start_time.as_ref()).map(|time| time.0),
            created: pod.metadata.creation_timestamp.as_ref().map(|time| time.0),
            ready_since: ready_since(pod),
            has_caught_up: label(crd::CAUGHT_UP_LABEL).is_some(),
            is_serving: label(crd::SERVING_LABEL).map(|value| value == "true"),
            lists_scratch_volumes: annotation(annotation::SAFE_TO_EVICT_VOLUMES).is_some(),
            restart_at: annotation(annotation::RESTART_AT),
            orphan: !pod
                .metadata
                .owner_references
                .iter()
                .flatten()
                .any(|owner| owner.controller == Some(true)),
            stopping: pod.metadata.deletion_timestamp.is_some(),
            stop_deadline: pod
                .metadata
                .deletion_timestamp
                .as_ref()
                .map(|time| time.0)
                .filter(|_| pod.metadata.deletion_grace_period_seconds != Some(0)),
            failure: container.and_then(failure).or_else(|| added_container_failure(pod)),
            is_crash_looping: container
                .and_then(failure)
                .is_some_and(|it| it.starts_with("CrashLoopBackOff")),
            last_failed_start: container.and_then(last_failed_start),
            unschedulable: unschedulable(pod),
            oom_killed: container.and_then(oom_killed),
            own_config: annotation(annotation::SERVER_CONFIG),
            client_port: declared.and_then(client_port),
            client_tls: spec.and_then(|spec| files::mounted(spec, files::CLIENTS)),
            memory_limit: declared.and_then(|container| memory_limit(container.resources.as_ref()?)),
            name: name.clone(),
            pod: name,
            ..Self::default()
        })
    }
}

/// Counts the servers that match.
#[must_use]
pub fn count(servers: &[Server], wanted: impl Fn(&Server) -> bool) -> i32 {
    i32::try_from(servers.iter().filter(|server| wanted(server)).count()).unwrap_or(i32::MAX)
}

/// The container that runs the server.
#[must_use]
pub fn server_container(pod: &PodSpec) -> Option<&Container> {
    pod.containers.iter().find(|container| container.name == CONTAINER)
}

/// Whether a pod has a pod anti-affinity.
#[must_use]
pub fn has_anti_affinity(pod: &PodSpec) -> bool {
    pod.affinity.as_ref().is_some_and(|affinity| affinity.pod_anti_affinity.is_some())
}

/// The memory limit in bytes, if there is one.
#[must_use]
pub fn memory_limit(resources: &ResourceRequirements) -> Option<i64> {
    quantity_bytes(&resources.limits.as_ref()?.get("memory")?.0)
}

fn client_port(container: &Container) -> Option<u16> {
    let port = container.ports.iter().flatten().find(|port| port.name.as_deref() == Some(CLIENT_PORT))?;
    u16::try_from(port.container_port).ok()
}

fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    let ready = conditions.iter().find(|c| c.type_ == "Ready" && c.status == "True")?;
    // Without a transition time, the pod counts as ready for long enough.
    Some(ready.last_transition_time.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0))
}

fn unschedulable(pod: &Pod) -> Option<String> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    let scheduled = conditions.iter().find(|c| c.type_ == "PodScheduled" && c.status == "False")?;
    scheduled.message.clone().or_else(|| scheduled.reason.clone())
}

fn last_failed_start(status: &ContainerStatus) -> Option<Timestamp> {
    Some(status.last_state.as_ref()?.terminated.as_ref()?.started_at.as_ref()?.0)
}

fn oom_killed(status: &ContainerStatus) -> Option<Timestamp> {
    let exit = status.state.iter().chain(&status.last_state).find_map(|state| state.terminated.as_ref())?;
    exit.finished_at.as_ref().filter(|_| exit.reason.as_deref() == Some("OOMKilled")).map(|time| time.0)
}

fn failure(status: &ContainerStatus) -> Option<String> {
    let waiting = status.state.as_ref()?.waiting.as_ref()?;
    let reason = waiting.reason.as_deref()?;
    if !FAILURES.contains(&reason) {
        return None;
    }
    if reason == "CrashLoopBackOff" && oom_killed(status).is_some() {
        return Some(
            "OOMKilled: the server exceeded its memory limit; raise resources.limits.memory".to_owned(),
        );
    }
    Some(waiting.message.as_ref().map_or_else(|| reason.to_owned(), |message| format!("{reason}: {message}")))
}

/// The failure of an init container or a sidecar, either of which keeps the pod from becoming ready.
fn added_container_failure(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    status.init_container_statuses.iter().chain(&status.container_statuses).flatten().find_map(|container| {
        let waiting = container.state.as_ref()?.waiting.as_ref()?;
        let reason = waiting.reason.as_deref().filter(|reason| FAILURES.contains(reason))?;
        Some(format!(
            "{reason}: container {}: {}",
            container.name,
            waiting.message.as_deref().unwrap_or("it cannot start")
        ))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(value: serde_json::Value) -> Pod {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn a_pod_tells_ordinal_revision_and_failure() {
        let pod = pod(json!({
            "metadata": {"name": "demo-2", "uid": "u", "labels": {"controller-revision-hash": "r1"},
                         "annotations": {"myelin.dev/restart-hash": "h"}},
            "spec": {"containers": [{"name": "nats", "image": "i:1"}]},
            "status": {"conditions": [{"type": "Ready", "status": "False"}],
                       "containerStatuses": [{"name": "nats", "image": "i:1", "imageID": "", "ready": false, "restartCount": 0,
                           "state": {"waiting": {"reason": "ImagePullBackOff", "message": "no such image"}}}]},
        }));
        let server = Server::of(&pod, "demo").unwrap();
        assert_eq!((server.ordinal, server.revision.as_str(), server.restart_hash.as_str()), (2, "r1", "h"));
        assert_eq!(server.failure.as_deref(), Some("ImagePullBackOff: no such image"));
        assert!(!server.is_ready());
        assert!(Server::of(&pod, "other").is_none());
    }

    #[test]
    fn a_failing_init_container_is_named() {
        let pod = pod(json!({
            "metadata": {"name": "demo-0"},
            "status": {"initContainerStatuses": [{"name": "setup", "state": {"waiting": {"reason": "ErrImagePull", "message": "gone"}}}]},
        }));
        assert_eq!(Server::of(&pod, "demo").unwrap().failure.unwrap(), "ErrImagePull: container setup: gone");
    }

    #[test]
    fn a_starting_container_is_no_failure() {
        let pod = pod(json!({
            "metadata": {"name": "demo-0"},
            "status": {"containerStatuses": [{"name": "nats", "image": "", "imageID": "", "ready": false, "restartCount": 0,
                           "state": {"waiting": {"reason": "ContainerCreating"}}}]},
        }));
        assert_eq!(Server::of(&pod, "demo").unwrap().failure, None);
    }
}
