//! The StatefulSet and its pods.
//!
//! The template is a pure function of the spec: no operator version is in it, so that upgrading the operator does
//! not restart servers.

use std::collections::BTreeMap;

use crd::nats_cluster::overlay::{self, CONTAINER};
use crd::nats_cluster::pod::PullPolicy;
use crd::{NatsCluster, annotation, common};
use k8s_openapi::DeepMerge;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy};
use k8s_openapi::api::core::v1::{
    Capabilities, Container, ContainerPort, DownwardAPIProjection, DownwardAPIVolumeFile,
    EmptyDirVolumeSource, EnvVar, EnvVarSource, HTTPGetAction, KeyToPath, ObjectFieldSelector,
    PodAffinityTerm, PodAntiAffinity, PodSecurityContext, PodSpec, PodTemplateSpec, Probe,
    ProjectedVolumeSource, ResourceRequirements, SeccompProfile, SecretProjection, SecurityContext,
    TopologySpreadConstraint, Volume, VolumeMount, VolumeProjection, WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::ObjectMeta;

use super::files::{self, TlsFiles};
use super::identity::Identity;
use super::secrets::CONFIG_KEY;
use super::services::{self, CLIENT_PORT, CLUSTER_PORT, MONITOR_PORT, WEBSOCKET_PORT, service_account_name};
use super::storage;

/// The `emptyDir` volumes that hold nothing of value.
pub const SCRATCH_VOLUMES: [&str; 2] = ["run", "tmp"];
/// The user id, group id and `fsGroup`. No image or node uses this number for anything else.
const USER: i64 = 65_532;
/// Seconds between the end of lame duck and the kill.
const GRACE_AFTER_LAME_DUCK: i64 = 30;
/// Shortest termination grace period.
const GRACE_MIN: i64 = 60;
/// Mode of mounted files: owner and group may read.
const FILE_MODE: i32 = 0o440;

/// What the StatefulSet depends on beside the spec.
#[derive(Clone, Debug)]
pub struct Inputs<'a> {
    /// Replicas to write, which may differ from the spec while the cluster shrinks.
    pub replicas: i32,
    /// Image of the server.
    pub image: &'a str,
    /// Changes when the configuration needs a restart.
    pub restart_hash: &'a str,
    /// Where each listener's certificate comes from.
    pub tls: &'a [TlsFiles],
    /// The size of the PVCs, if it differs from the spec's.
    pub claim_size: Option<&'a str>,
    /// Whether to leave the user and group ids to OpenShift.
    pub openshift: bool,
}

/// The StatefulSet of a cluster.
#[must_use]
pub fn build(identity: &Identity, cluster: &NatsCluster, inputs: &Inputs<'_>) -> StatefulSet {
    StatefulSet {
        metadata: identity.owned(identity.name.clone()),
        spec: StatefulSetSpec {
            service_name: Some(identity.headless()),
            replicas: Some(inputs.replicas),
            // Servers need each other to become ready, so an ordered start would deadlock.
            pod_management_policy: Some("Parallel".to_owned()),
            // The operator replaces pods itself, each when the others can spare it.
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".to_owned()),
                rolling_update: None,
            }),
            revision_history_limit: Some(5),
            selector: LabelSelector { match_labels: Some(identity.selector()), ..LabelSelector::default() },
            template: template(identity, cluster, inputs),
            volume_claim_templates: storage::claim_templates(identity, cluster, inputs.claim_size),
            persistent_volume_claim_retention_policy: storage::retention(cluster),
            ..StatefulSetSpec::default()
        },
        ..StatefulSet::default()
    }
}

fn template(identity: &Identity, cluster: &NatsCluster, inputs: &Inputs<'_>) -> PodTemplateSpec {
    let extra = &cluster.spec.pod_template;
    let mut annotations = extra.annotations.clone();
    annotations.insert(annotation::RESTART_HASH.to_owned(), inputs.restart_hash.to_owned());
    if let Some(at) = cluster.annotation(annotation::RESTART_AT) {
        annotations.insert(annotation::RESTART_AT.to_owned(), at.to_owned());
    }
    let mut pod = pod(identity, cluster, inputs);
    // Validation has ended the reconcile of a cluster with a faulty overlay.
    if let Some(Ok(overlay)) = extra.spec.as_ref().map(overlay::parse) {
        pod.merge_from(overlay);
    }
    PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(identity.labels(&extra.labels)),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        }),
        spec: Some(pod),
    }
}

fn pod(identity: &Identity, cluster: &NatsCluster, inputs: &Inputs<'_>) -> PodSpec {
    let spec = &cluster.spec;
    let none_if_empty = |map: &BTreeMap<String, String>| (!map.is_empty()).then(|| map.clone());
    let pull_secrets = spec.image.as_ref().map(|image| image.pull_secrets.clone()).unwrap_or_default();
    PodSpec {
        containers: vec![container(cluster, inputs)],
        volumes: Some(volumes(identity, cluster, inputs.tls)),
        service_account_name: Some(service_account_name(identity, cluster)),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        termination_grace_period_seconds: Some(grace_period(cluster)),
        security_context: Some(
            spec.pod_security_context.clone().unwrap_or_else(|| restricted_pod(inputs.openshift)),
        ),
        image_pull_secrets: (!pull_secrets.is_empty()).then_some(pull_secrets),
        affinity: spec.affinity.clone(),
        node_selector: none_if_empty(&spec.node_selector),
        tolerations: (!spec.tolerations.is_empty()).then(|| spec.tolerations.clone()),
        topology_spread_constraints: Some(
            spec.topology_spread_constraints.clone().unwrap_or_else(|| default_spread(identity)),
        ),
        priority_class_name: spec.priority_class_name.clone(),
        runtime_class_name: spec.runtime_class_name.clone(),
        ..PodSpec::default()
    }
}

/// Long enough for lame duck to end by itself.
fn grace_period(cluster: &NatsCluster) -> i64 {
    let lame_duck = cluster.spec.lame_duck.duration.parse().map_or(0, |d| d.as_secs());
    let derived =
        i64::try_from(lame_duck).unwrap_or(i64::MAX).saturating_add(GRACE_AFTER_LAME_DUCK).max(GRACE_MIN);
    cluster.spec.termination_grace_period_seconds.unwrap_or(derived)
}

fn container(cluster: &NatsCluster, inputs: &Inputs<'_>) -> Container {
    let spec = &cluster.spec;
    let field = |name: &str, path: &str| EnvVar {
        name: name.to_owned(),
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector {
                field_path: path.to_owned(),
                api_version: Some("v1".to_owned()),
            }),
            ..EnvVarSource::default()
        }),
        ..EnvVar::default()
    };
    let mount = |name: &str, path: &str, read_only: bool| VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        read_only: read_only.then_some(true),
        ..VolumeMount::default()
    };
    let pull_policy =
        spec.image.as_ref().and_then(|image| image.pull_policy).unwrap_or(PullPolicy::IfNotPresent);
    Container {
        name: CONTAINER.to_owned(),
        image: Some(inputs.image.to_owned()),
        image_pull_policy: Some(pull_policy.as_str().to_owned()),
        args: Some(arguments(cluster)),
        env: Some(vec![
            field("POD_NAME", "metadata.name"),
            field("POD_NAMESPACE", "metadata.namespace"),
            field("POD_IP", "status.podIP"),
        ]),
        ports: Some(ports(cluster)),
        // An hour to start: recovery may take long and must not end in a restart loop.
        startup_probe: Some(probe("/healthz?js-server-only=true", (5, 720, 3))),
        readiness_probe: Some(probe("/healthz?js-enabled-only=true", (5, 3, 3))),
        liveness_probe: Some(probe("/healthz?js-server-only=true", (30, 6, 5))),
        resources: Some(resources(cluster)),
        security_context: Some(spec.container_security_context.clone().unwrap_or_else(restricted_container)),
        volume_mounts: Some(
            [
                mount("config", files::FOLDER, true),
                mount("run", "/var/run/nats", false),
                mount("tmp", "/tmp", false),
            ]
            .into_iter()
            .chain(storage::mount(cluster))
            .collect(),
        ),
        ..Container::default()
    }
}

fn arguments(cluster: &NatsCluster) -> Vec<String> {
    let spec = &cluster.spec;
    let name = format!("{}$(POD_NAME)", spec.server_name_prefix);
    let mut arguments = vec!["--config".to_owned(), files::CONFIG_PATH.to_owned(), "--name".to_owned(), name];
    if let Some(external) = &spec.external_access {
        let address = format!("$(POD_NAME).{}:{}", external.domain, spec.clients.port);
        arguments.extend(["--client_advertise".to_owned(), address]);
    }
    arguments
}

fn ports(cluster: &NatsCluster) -> Vec<ContainerPort> {
    let spec = &cluster.spec;
    [(CLIENT_PORT, spec.clients.port), (CLUSTER_PORT, spec.routes.port), (MONITOR_PORT, spec.monitoring.port)]
        .into_iter()
        .chain(spec.websocket.as_ref().map(|websocket| (WEBSOCKET_PORT, websocket.port)))
        .chain(services::dedicated(cluster).map(|it| (it.name, it.port)))
        .map(|(name, container_port)| ContainerPort {
            name: Some(name.to_owned()),
            container_port,
            protocol: Some("TCP".to_owned()),
            ..ContainerPort::default()
        })
        .collect()
}

/// A probe of the monitoring port, with its period, failure threshold and timeout.
fn probe(path: &str, (period, failures, timeout): (i32, i32, i32)) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String(MONITOR_PORT.to_owned()),
            scheme: Some("HTTP".to_owned()),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period),
        failure_threshold: Some(failures),
        timeout_seconds: Some(timeout),
        ..Probe::default()
    }
}

/// The requests and limits of the server's container.
#[must_use]
pub fn resources(cluster: &NatsCluster) -> ResourceRequirements {
    let Some(wanted) = &cluster.spec.resources else {
        let amounts: BTreeMap<String, Quantity> =
            [("cpu", "1"), ("memory", "1Gi")].map(|(k, v)| (k.to_owned(), Quantity(v.to_owned()))).into();
        return ResourceRequirements {
            requests: Some(amounts.clone()),
            limits: Some(amounts),
            ..ResourceRequirements::default()
        };
    };
    let amounts = |map| (!BTreeMap::is_empty(map)).then(|| common::quantities(map));
    ResourceRequirements {
        requests: amounts(&wanted.requests),
        limits: amounts(&wanted.limits),
        ..ResourceRequirements::default()
    }
}

/// One projected volume for configuration and certificates, so that a pod sees them change together.
fn volumes(identity: &Identity, cluster: &NatsCluster, tls: &[TlsFiles]) -> Vec<Volume> {
    let secret = |name: String, items: Vec<(String, String)>| VolumeProjection {
        secret: Some(SecretProjection {
            name,
            items: Some(
                items
                    .into_iter()
                    .map(|(key, path)| KeyToPath { key, path, ..KeyToPath::default() })
                    .collect(),
            ),
            optional: None,
        }),
        ..VolumeProjection::default()
    };
    let keys = [CONFIG_KEY].into_iter().chain(cluster.token_audience().map(|_| files::TOKEN_KEYS));
    let mut sources =
        vec![secret(identity.config(), keys.map(|key| (key.to_owned(), key.to_owned())).collect())];
    if let Some(config) = sources[0].secret.as_mut().filter(|_| files::mounts_all_keys(cluster)) {
        config.items = None;
    }
    sources.extend(tls.iter().map(|listener| secret(listener.secret.clone(), listener.items())));
    sources.extend(cluster.zone_tag().map(|_| server_config()));
    let empty = |name: &str| Volume {
        name: name.to_owned(),
        empty_dir: Some(EmptyDirVolumeSource::default()),
        ..Volume::default()
    };
    let mut volumes = vec![Volume {
        name: "config".to_owned(),
        projected: Some(ProjectedVolumeSource {
            default_mode: Some(FILE_MODE),
            sources: Some(sources),
            ..ProjectedVolumeSource::default()
        }),
        ..Volume::default()
    }];
    volumes.extend(SCRATCH_VOLUMES.map(empty));
    volumes.extend(storage::ephemeral_volume(cluster));
    volumes
}

/// Projects the pod's own configuration annotation into a file, which is empty until the annotation is set.
fn server_config() -> VolumeProjection {
    let field_path = format!("metadata.annotations['{}']", annotation::SERVER_CONFIG);
    let file = DownwardAPIVolumeFile {
        path: files::SERVER_CONFIG.to_owned(),
        field_ref: Some(ObjectFieldSelector { field_path, api_version: Some("v1".to_owned()) }),
        ..DownwardAPIVolumeFile::default()
    };
    VolumeProjection {
        downward_api: Some(DownwardAPIProjection { items: Some(vec![file]) }),
        ..VolumeProjection::default()
    }
}

fn restricted_pod(openshift: bool) -> PodSecurityContext {
    // OpenShift's restricted-v2 SCC assigns ids from the namespace's range and rejects any others.
    let id = (!openshift).then_some(USER);
    PodSecurityContext {
        run_as_non_root: Some(true),
        run_as_user: id,
        run_as_group: id,
        fs_group: id,
        fs_group_change_policy: Some("OnRootMismatch".to_owned()),
        seccomp_profile: Some(SeccompProfile { type_: "RuntimeDefault".to_owned(), localhost_profile: None }),
        ..PodSecurityContext::default()
    }
}

fn restricted_container() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        read_only_root_filesystem: Some(true),
        capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), add: None }),
        ..SecurityContext::default()
    }
}

/// Spreads the pods over nodes and zones if possible, without preventing scheduling.
fn default_spread(identity: &Identity) -> Vec<TopologySpreadConstraint> {
    ["kubernetes.io/hostname", "topology.kubernetes.io/zone"]
        .map(|key| TopologySpreadConstraint {
            max_skew: 1,
            topology_key: key.to_owned(),
            when_unsatisfiable: "ScheduleAnyway".to_owned(),
            label_selector: Some(LabelSelector {
                match_labels: Some(identity.selector()),
                ..LabelSelector::default()
            }),
            ..TopologySpreadConstraint::default()
        })
        .into()
}

/// Adds a preference for a node without another server, unless the pods have an anti-affinity. The scheduler ignores
/// both default spread constraints on nodes without a zone label.
pub fn prefer_separate_nodes(set: &mut StatefulSet) {
    let spec = &mut set.spec;
    let pod_affinity_term = PodAffinityTerm {
        label_selector: Some(spec.selector.clone()),
        topology_key: "kubernetes.io/hostname".to_owned(),
        ..PodAffinityTerm::default()
    };
    let terms = vec![WeightedPodAffinityTerm { weight: 100, pod_affinity_term }];
    let affinity = spec.template.spec.get_or_insert_default().affinity.get_or_insert_default();
    affinity.pod_anti_affinity.get_or_insert_with(|| PodAntiAffinity {
        preferred_during_scheduling_ignored_during_execution: Some(terms),
        ..PodAntiAffinity::default()
    });
}
