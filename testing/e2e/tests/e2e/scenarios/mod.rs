//! The list of scenarios and the NatsClusters they use. Each scenario can also run alone.

mod autoscaling;
mod backup;
mod ca;
mod example;
mod external_metrics;
mod fair_autoscaling;
mod gitops;
mod image;
mod install;
mod links;
mod memory;
mod nodes;
mod ordered;
mod readme;
mod rebalance;
mod refuse;
mod release;
mod reload;
mod remove;
mod replicated;
mod roll;
mod scale;
mod shared_subscription;
mod stored;
mod tenants;
mod upgrade;
mod walkthrough;
mod watches;
mod work_queue;
mod workers;

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};

use crate::cluster::NatsCluster;
use crate::kubernetes::Kubernetes;

/// Where the operator is installed.
pub(crate) const OPERATOR_NAMESPACE: &str = "myelin-system";
/// The definitions that the charts bring.
pub(crate) const DEFINITIONS: [&str; 11] = [
    "natsclusters.myelin.dev",
    "natsautoscalers.myelin.dev",
    "natsaccounts.myelin.dev",
    "natsusers.myelin.dev",
    "natsbackups.myelin.dev",
    "natsrestores.myelin.dev",
    "streams.jetstream.nats.io",
    "consumers.jetstream.nats.io",
    "keyvalues.jetstream.nats.io",
    "objectstores.jetstream.nats.io",
    "accounts.jetstream.nats.io",
];
/// The image of the broker, and another name for it.
pub(crate) const BROKER_IMAGE: &str = "myelin/broker:dev";
/// A cluster that starts or changes must be ready within this time.
pub(crate) const READY_LIMIT: Duration = Duration::from_secs(240);
/// The user and password of the JetStream clusters.
const LOGIN: (&str, &str) = ("load", "load-password");

/// What scenarios share.
pub(crate) struct World {
    pub(crate) kubernetes: Kubernetes,
    /// Every object that there was before the operator was installed.
    pub(crate) before: OnceLock<BTreeSet<String>>,
}

/// One test.
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) run: fn(&World) -> Result<()>,
}

/// The first: everything else needs the operator.
pub(crate) const INSTALL: Scenario = Scenario { name: "helm_installs_the_operator", run: install::install };

/// Lanes run at the same time, each with its own NatsClusters. The scenarios of a lane run in order.
pub(crate) const LANES: [&[Scenario]; 4] = [
    &[
        Scenario { name: "a_wrong_spec_is_refused_with_a_sentence", run: refuse::by_the_api_server },
        Scenario { name: "the_example_becomes_ready_and_shows_true_columns", run: example::becomes_ready },
        Scenario { name: "the_console_is_reached_by_port_forward_only", run: example::serves_the_console },
        Scenario { name: "a_message_crosses_pods", run: example::message_crosses },
        Scenario { name: "a_request_is_answered_across_pods", run: example::request_is_answered },
        Scenario { name: "a_bad_value_stalls_and_touches_nothing", run: refuse::by_the_operator },
        Scenario { name: "a_new_password_is_reloaded_without_a_restart", run: reload::password },
        Scenario { name: "new_permissions_are_reloaded_without_a_restart", run: reload::permissions },
        Scenario { name: "the_image_replaces_the_official_one", run: image::replaces_the_official_one },
        Scenario { name: "long_a_rollout_loses_no_acknowledged_message", run: replicated::rollout },
        Scenario {
            name: "long_the_watches_notice_a_warning_and_a_refused_publisher",
            run: watches::notice_faults,
        },
    ],
    &[
        Scenario { name: "a_stored_message_outlives_its_pod", run: stored::outlives_its_pod },
        Scenario { name: "a_stream_deleted_by_hand_is_back_within_seconds", run: stored::is_put_back },
        Scenario {
            name: "deleting_the_leader_loses_no_acknowledged_message",
            run: replicated::leader_deleted,
        },
        Scenario {
            name: "long_a_deleted_pvc_loses_no_acknowledged_message",
            run: replicated::volume_deleted,
        },
    ],
    &[
        Scenario { name: "scales_from_three_to_five_to_three", run: scale::up_and_down },
        Scenario { name: "a_new_image_rolls_without_losing_a_message", run: roll::new_image },
        Scenario { name: "a_broken_image_stops_the_rollout_at_one_server", run: roll::broken_image },
        Scenario { name: "long_an_option_that_stops_the_server_is_rolled_back", run: roll::broken_option },
        Scenario { name: "long_replacing_the_ca_keeps_the_routes", run: ca::is_replaced },
        Scenario { name: "long_resizing_1_3_5_3_loses_no_acknowledged_message", run: replicated::resize },
    ],
    &[
        Scenario { name: "the_walkthrough_prints_what_is_documented", run: walkthrough::as_documented },
        Scenario {
            name: "tenants_share_a_service_rotate_and_log_in_with_tokens",
            run: tenants::share_a_cluster,
        },
        Scenario {
            name: "long_a_leaf_mirrors_a_stream_of_two_clusters_joined_by_gateways",
            run: links::leaf_mirrors_a_stream_of_a_super_cluster,
        },
    ],
];

/// These run alone, after the lanes: they use all CPU time, or restart or remove the operator.
pub(crate) const SERIAL: &[Scenario] = &[
    Scenario {
        name: "long_memory_loads_on_one_pod_of_128mi",
        run: |world| memory::survives(world, "e2e-memory-1x128", 1, "128Mi"),
    },
    Scenario {
        name: "long_memory_loads_on_one_pod_of_256mi",
        run: |world| memory::survives(world, "e2e-memory-1x256", 1, "256Mi"),
    },
    Scenario {
        name: "long_memory_loads_on_three_pods_of_128mi",
        run: |world| memory::survives(world, "e2e-memory-3x128", 3, "128Mi"),
    },
    Scenario {
        name: "long_memory_loads_on_three_pods_of_256mi",
        run: |world| memory::survives(world, "e2e-memory-3x256", 3, "256Mi"),
    },
    Scenario {
        name: "long_the_backup_guide_restores_a_stream_and_a_cluster_lost_under_load",
        run: backup::as_documented,
    },
    Scenario { name: "long_ordered_workers_scale_0_10_0_while_a_leader_is_deleted", run: ordered::many_keys },
    Scenario { name: "long_the_work_queue_guide_alerts_replays_and_scales", run: work_queue::as_documented },
    Scenario {
        name: "long_fair_workers_follow_only_the_jobs_that_can_run",
        run: fair_autoscaling::one_tenant_fails,
    },
    Scenario { name: "long_ordered_workers_settle_at_two_for_one_key", run: ordered::one_key },
    Scenario {
        name: "long_mqtt_shared_subscribers_scale_from_zero_and_back",
        run: shared_subscription::as_documented,
    },
    Scenario {
        name: "long_rebalancing_evens_out_sixty_streams_on_five_servers",
        run: rebalance::three_to_five,
    },
    Scenario { name: "long_uninstalling_can_release_the_finalizers", run: remove::release_finalizers },
    Scenario {
        name: "long_four_nodes_scale_for_mixed_jobs_and_cut_none_short",
        run: autoscaling::mixed_jobs,
    },
    Scenario { name: "long_four_nodes_are_drained_with_and_without_the_operator", run: nodes::drained },
    Scenario {
        name: "long_four_nodes_keep_data_and_logins_through_renames_and_lost_namespaces",
        run: gitops::renamed_and_lost_twice,
    },
    Scenario {
        name: "long_four_nodes_lose_no_job_of_the_readme_in_any_accident",
        run: readme::loses_nothing,
    },
    Scenario {
        name: "long_four_nodes_upgrade_from_the_last_release_and_roll_back",
        run: upgrade::from_the_last_release,
    },
    // The last with several nodes: a kubelet that was killed with its pods does not start once its Node is deleted.
    Scenario { name: "long_four_nodes_lose_one_with_its_volumes", run: nodes::one_is_lost },
    Scenario { name: "a_controller_may_ask_for_external_metrics", run: external_metrics::are_served },
    Scenario { name: "uninstalling_stops_while_clusters_exist", run: remove::uninstall_is_refused },
    Scenario { name: "deleting_a_cluster_removes_its_objects", run: remove::delete },
    Scenario { name: "uninstalling_leaves_nothing", run: remove::uninstall },
];

/// The cluster of the manifest that the documentation shows, in a namespace that admits restricted pods only.
pub(crate) fn example(world: &World) -> Result<NatsCluster<'_>> {
    let (namespace, name) = ("e2e-example", "demo");
    world.kubernetes.create_namespace(namespace)?;
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/examples/manifests/nats-cluster.yaml");
    let exists =
        world.kubernetes.kubectl(&["get", "natscluster", "--namespace", namespace, "--output=name"])?;
    if exists.is_empty() {
        world.kubernetes.kubectl(&["apply", "--namespace", namespace, "--filename", manifest])?;
    }
    let template = "--output=go-template={{.data.app | base64decode}}";
    let password =
        world.kubernetes.kubectl(&["get", "secret", "demo-users", "--namespace", namespace, template])?;
    let cluster =
        NatsCluster { kubernetes: &world.kubernetes, namespace, name, user: "app".to_owned(), password };
    let condition = ["wait", "natscluster/demo", "--for=condition=Ready", "--timeout=240s"];
    cluster.kubectl(&condition)?;
    Ok(cluster)
}

/// A cluster for what takes servers away: its clients have less time to leave, so that this takes less.
pub(crate) fn changing(world: &World) -> Result<NatsCluster<'_>> {
    let (namespace, name) = ("e2e-changing", "nats");
    let cluster = NatsCluster {
        kubernetes: &world.kubernetes,
        namespace,
        name,
        user: "load".to_owned(),
        password: "secret of the load".to_owned(),
    };
    world.kubernetes.create_namespace(namespace)?;
    let exists = cluster.kubectl(&["get", "natscluster", "--output=name"])?;
    if exists.is_empty() {
        world.kubernetes.apply(namespace, &users(&[("load", &cluster.password)]))?;
        world.kubernetes.apply(namespace, &changing_object())?;
    } else {
        // An earlier scenario may have failed at another size.
        cluster.patch(&json!({"replicas": 3}))?;
    }
    cluster.await_ready(3, READY_LIMIT)?;
    Ok(cluster)
}

/// Runs a test on a new JetStream cluster and checks that no server crashed. The cluster is removed unless the
/// test fails.
fn with_jetstream_cluster(
    world: &World,
    namespace: &'static str,
    servers: i64,
    memory: &str,
    test: impl FnOnce(&NatsCluster<'_>) -> Result<()>,
) -> Result<()> {
    with_cluster(world, namespace, &jetstream_object(servers, memory), test)
}

fn jetstream_object(servers: i64, memory: &str) -> Value {
    let mut object = changing_object();
    object["spec"]["replicas"] = json!(servers);
    object["spec"]["jetstream"] = json!({});
    object["spec"]["storage"] = json!({"volume": {"size": "2Gi"}});
    object["spec"]["resources"]["limits"]["memory"] = json!(memory);
    object
}

/// Like [`with_jetstream_cluster`], for a changed [`jetstream_object`].
fn with_cluster(
    world: &World,
    namespace: &'static str,
    object: &Value,
    test: impl FnOnce(&NatsCluster<'_>) -> Result<()>,
) -> Result<()> {
    let kubernetes = &world.kubernetes;
    let (user, password) = (LOGIN.0.to_owned(), LOGIN.1.to_owned());
    let cluster = NatsCluster { kubernetes, namespace, name: "nats", user, password };
    kubernetes.create_namespace(namespace)?;
    kubernetes.apply(namespace, &users(&[LOGIN]))?;
    kubernetes.apply(namespace, object)?;
    cluster.await_ready(serde_json::from_value(object["spec"]["replicas"].clone())?, READY_LIMIT)?;
    test(&cluster)?;
    cluster.check_no_restarts()?;
    kubernetes.kubectl(&["delete", "namespace", namespace, "--timeout=240s"]).map(drop)
}

fn changing_object() -> Value {
    json!({
        "apiVersion": "myelin.dev/v1alpha1",
        "kind": "NatsCluster",
        "metadata": {"name": "nats"},
        "spec": {
            "replicas": 3,
            "auth": {"accounts": [{"name": "LOAD", "users": [user("load")]}]},
            "lameDuck": {"gracePeriod": "3s"},
            "update": {"settle": "4s"},
            "resources": {"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": {"memory": "256Mi"}},
        },
    })
}

/// A user whose password lies in the Secret that [`users`] makes.
pub(crate) fn user(name: &str) -> Value {
    json!({"name": name, "passwordSecretRef": {"name": "users", "key": name}})
}

/// The Secret with passwords of users.
pub(crate) fn users(passwords: &[(&str, &str)]) -> Value {
    let data: Value = passwords.iter().map(|(user, password)| (*user, Value::from(*password))).collect();
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "users"}, "stringData": data})
}
