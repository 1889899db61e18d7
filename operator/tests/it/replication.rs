//! Replicated JetStream clusters of real servers: growth, rollouts, scale-down, lost volumes and zones.

use std::collections::BTreeSet;

use ::crd::NatsCluster;
use ::crd::annotation::{RESET_JETSTREAM, RESTART_AT, UNSAFE_META_RESCUE};
use ::crd::jetstream::{Account, Stream};
use ::crd::nats_cluster::status::MetaGroup;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use kube::api::DeleteParams;
use serde_json::{Value, json};

use crate::evictions::until_allowed;
use crate::jetstream::{apply, until_says};
use crate::lifecycle::event_reasons;
use crate::storage::connect;
use crate::support::objects::{spec, with};
use crate::support::until;
use crate::support::world::{World, message};

pub(crate) fn servers(replicas: i32) -> Value {
    with(spec(replicas), json!({ "jetstream": {}, "lameDuck": { "gracePeriod": "100ms" } }))
}

pub(crate) async fn start(spec: Value) -> (World, MetaGroup) {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    let meta = converge(&world, spec).await;
    (world, meta)
}

async fn converge(world: &World, spec: Value) -> MetaGroup {
    world.apply("demo", spec).await.unwrap();
    meta(world.until_ready("demo").await)
}

fn meta(cluster: NatsCluster) -> MetaGroup {
    cluster.status.unwrap().meta_group.unwrap_or_default()
}

/// Applies the Stream `orders` and waits until its status shows that many healthy replicas. Returns their servers.
pub(crate) async fn orders(world: &World, replicas: usize, tags: &[&str]) -> BTreeSet<String> {
    let mut spec = json!({ "clusterRef": { "name": "demo" }, "name": "orders", "storage": "file" });
    spec["replicas"] = json!(replicas);
    if !tags.is_empty() {
        spec["placement"] = json!({ "tags": tags });
    }
    apply::<Stream>(world, "orders", spec).await.unwrap();
    until("the stream's replicas", async || {
        until_says::<Stream>(world, "orders", ("Synced", "True", "InSync")).await;
        let stream: Stream = until_says(world, "orders", ("Healthy", "True", "Healthy")).await;
        let cluster = stream.status?.cluster?;
        let names: BTreeSet<_> =
            cluster.peers.into_iter().map(|peer| peer.name).chain([cluster.leader]).collect();
        (names.len() == replicas).then_some(names)
    })
    .await
}

/// Sends a request once the stream has a leader.
pub(crate) async fn request(world: &World, subject: &str, body: &str) -> Value {
    let mut connection = connect(world).await;
    until("the stream's leader", async || {
        let reply: Value =
            serde_json::from_slice(&connection.request(subject, body.as_bytes()).await.ok()?).unwrap();
        (reply["error"]["code"] != 503).then_some(reply)
    })
    .await
}

pub(crate) async fn publish(world: &World) {
    assert_eq!(request(world, "orders", "kept").await["stream"], "orders");
}

pub(crate) async fn assert_message_is_kept(world: &World) {
    let reply = request(world, "$JS.API.STREAM.MSG.GET.orders", r#"{"seq":1}"#).await;
    assert_eq!(reply["message"]["data"], "a2VwdA==", "{reply}");
}

#[tokio::test]
async fn a_rollout_adds_a_domain_unless_other_clusters_may_share_it() {
    let (world, _) = start(servers(3)).await;
    orders(&world, 3, &[]).await;
    publish(&world).await;
    let in_domain = |domain: &str| with(servers(3), json!({ "jetstream": { "domain": domain } }));
    let before: Vec<_> = world.pods().await.iter().map(ResourceExt::uid).collect();
    assert_eq!(converge(&world, in_domain("hub")).await.members.len(), 3);
    assert!(world.pods().await.iter().all(|pod| !before.contains(&pod.uid())));
    assert_message_is_kept(&world).await;

    let remote = json!({ "name": "hub", "account": "SYS", "urls": ["nats-leaf://127.0.0.1:1"] });
    for link in [json!({ "leafnodes": { "remotes": [remote] } }), json!({ "gateway": {} })] {
        world.apply("demo", with(in_domain("hub"), link.clone())).await.unwrap();
        let refusal = world.apply("demo", with(in_domain("other"), link)).await.unwrap_err();
        assert!(refusal.to_string().contains("jetstream.domain cannot change"), "{refusal}");
    }
}

#[tokio::test]
async fn a_populated_server_grows_to_three_and_shrinks_once_its_streams_fit() {
    let (world, _) = start(servers(1)).await;
    orders(&world, 1, &[]).await;
    publish(&world).await;
    let pod = world.pods().await[0].uid();
    assert_eq!(converge(&world, servers(3)).await.members, ["demo-0", "demo-1", "demo-2"]);
    until_allowed(&world, 1).await;
    orders(&world, 3, &[]).await;
    let renamed = world.apply("demo", with(servers(3), json!({ "serverNamePrefix": "x" }))).await;
    assert!(renamed.unwrap_err().to_string().contains("serverNamePrefix cannot change"));

    world.apply("demo", servers(1)).await.unwrap();
    let blocked = world.until_condition("demo", "Stalled", "True", "ScaleDownBlocked").await;
    assert!(message(&blocked, "Stalled").contains("APP/orders (3 replicas)"));
    assert_eq!(world.pods().await.len(), 3);
    orders(&world, 1, &[]).await;
    world.until_ready("demo").await;
    assert_eq!(world.pods().await.iter().map(ResourceExt::uid).collect::<Vec<_>>(), [pod]);
    assert_message_is_kept(&world).await;
}

#[tokio::test]
async fn a_rollout_and_a_change_of_storage_class_proceed_one_server_at_a_time() {
    let (world, before) = start(servers(3)).await;
    orders(&world, 3, &[]).await;
    publish(&world).await;
    let upgraded = with(servers(3), json!({ "image": { "repository": "r", "tag": "2" } }));
    converge(&world, upgraded.clone()).await;
    assert_eq!(world.cluster("demo").await.status.unwrap().image.running, ["r:2"]);

    let pods = async || Vec::from_iter(world.pods().await.iter().map(ResourceExt::uid));
    let running = pods().await;
    converge(&world, with(upgraded, json!({ "storage": { "volume": { "storageClassName": "fast" } } })))
        .await;
    let waiting = world.until_condition("demo", "StorageExpanded", "False", "OtherStorageClass").await;
    assert!(message(&waiting, "StorageExpanded").contains("js-demo-0, js-demo-1, js-demo-2"));
    assert_eq!(pods().await, running);

    let claims = world.api::<PersistentVolumeClaim>();
    let all = kube::api::ListParams::default();
    claims.delete_collection(&DeleteParams::default(), &all).await.unwrap();
    for count in 1..=3 {
        until("another new PVC", async || {
            let claims = claims.list(&all).await.unwrap();
            (claims.iter().filter(|claim| claim.metadata.deletion_timestamp.is_none()).count() >= count)
                .then_some(())
        })
        .await;
    }
    for claim in claims.list(&all).await.unwrap() {
        assert_eq!(claim.spec.unwrap().storage_class_name.unwrap(), "fast");
    }
    world.until_condition("demo", "StorageExpanded", "True", "UpToDate").await;
    assert_eq!(meta(world.until_ready("demo").await).cluster_id, before.cluster_id);
    assert_message_is_kept(&world).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_cluster_recreated_with_fewer_replicas_scales_down_from_its_retained_volumes() {
    let (world, _) = start(servers(3)).await;
    orders(&world, 3, &[]).await;
    publish(&world).await;
    crate::jetstream::delete::<NatsCluster>(&world, "demo").await;
    until("the pods to stop", async || world.pods().await.is_empty().then_some(())).await;
    world.apply("demo", servers(1)).await.unwrap();
    world.until_condition("demo", "Stalled", "True", "ScaleDownBlocked").await;
    orders(&world, 1, &[]).await;
    world.until_ready("demo").await;
    assert_eq!(world.pods().await.len(), 1);
    assert_message_is_kept(&world).await;
}

/// Stops the cluster, deletes some PVCs and starts it again.
async fn lose_volumes(world: &World, ordinals: &[i32]) {
    lose_volumes_with(world, ordinals, json!({})).await;
}

async fn lose_volumes_with(world: &World, ordinals: &[i32], annotations: Value) {
    let hibernated = with(servers(3), json!({ "hibernate": true }));
    world.apply_with("demo", hibernated, annotations.clone()).await.unwrap();
    world.until_condition("demo", "Ready", "True", "Hibernating").await;
    for ordinal in ordinals {
        crate::jetstream::delete::<PersistentVolumeClaim>(world, &format!("js-demo-{ordinal}")).await;
    }
    world.apply_with("demo", servers(3), annotations).await.unwrap();
}

/// Waits for `reason`, tries a wrong annotation, and sets the annotation that its message ends with.
async fn follow_advice(world: &World, reason: &str) -> MetaGroup {
    world.until_condition("demo", "Stalled", "True", reason).await;
    let wrong = json!({ UNSAFE_META_RESCUE: reason, RESET_JETSTREAM: reason });
    world.apply_with("demo", servers(3), wrong).await.unwrap();
    let cluster = until("the wrong value to be reported", async || {
        let cluster = world.until_condition("demo", "Stalled", "True", reason).await;
        message(&cluster, "Stalled").contains(&format!("`{reason}` does not match")).then_some(cluster)
    })
    .await;
    until("its event", async || {
        event_reasons(world, "demo").await.iter().any(|it| it == "AnnotationIgnored").then_some(())
    })
    .await;
    until_allowed(world, 0).await;
    let advice = message(&cluster, "JetStreamHealthy");
    let (key, value) = advice.rsplit(' ').next().unwrap().split_once('=').unwrap();
    world.apply_with("demo", servers(3), json!({ key: value })).await.unwrap();
    meta(world.until_ready("demo").await)
}

#[tokio::test]
async fn the_status_gives_the_way_out_of_losing_most_or_all_volumes() {
    let (world, before) = start(servers(3)).await;
    orders(&world, 3, &[]).await;
    publish(&world).await;
    // The ack needed only the two servers that lose their volumes.
    until("the survivor's copy", async || {
        let info = request(&world, "$JS.API.STREAM.INFO.orders", "").await;
        let has_all =
            |replica: &Value| replica["current"] == true && replica["lag"].as_u64().unwrap_or(0) == 0;
        info["cluster"]["replicas"].as_array()?.iter().all(has_all).then_some(())
    })
    .await;
    lose_volumes(&world, &[0, 1]).await;
    assert_eq!(follow_advice(&world, "QuorumLost").await.cluster_id, before.cluster_id);
    assert_message_is_kept(&world).await;

    // The annotation has been used, and is no failed attempt to end the next outage.
    let used = json!(world.cluster("demo").await.annotations());
    lose_volumes_with(&world, &[0, 1], used).await;
    let advice = message(&world.until_condition("demo", "Stalled", "True", "QuorumLost").await, "Stalled");
    assert!(!advice.contains("ignored"), "{advice}");

    lose_volumes(&world, &[0, 1, 2]).await;
    let after = follow_advice(&world, "DataLost").await;
    assert!(after.cluster_id.is_some() && after.cluster_id != before.cluster_id);
}

#[tokio::test]
async fn two_servers_get_a_warning_but_their_rollout_suggests_no_rescue() {
    let (world, _) = start(servers(2)).await;
    world.until_condition("demo", "FaultTolerant", "False", "TwoServers").await;
    world.apply_with("demo", servers(2), json!({ RESTART_AT: "now" })).await.unwrap();
    // Each step gets its own time limit.
    for (reason, count) in [("PodRestarting", 1), ("PodRestarting", 2), ("RolloutFinished", 1)] {
        until(reason, async || {
            let status = json!(world.cluster("demo").await.status).to_string();
            assert!(!status.contains(UNSAFE_META_RESCUE) && !status.contains("QuorumLost"), "{status}");
            let reasons = event_reasons(&world, "demo").await;
            (reasons.iter().filter(|it| *it == reason).count() >= count).then_some(())
        })
        .await;
    }
    let reasons = event_reasons(&world, "demo").await;
    assert!(
        reasons.iter().any(|it| it == "TwoServers") && reasons.iter().all(|it| it != "QuorumLost"),
        "{reasons:?}"
    );
}

#[tokio::test]
async fn zone_tags_place_a_stream_and_scale_down_evacuates_it() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    let node = |ordinal: i32| {
        let labels = json!({ "topology.kubernetes.io/zone": format!("z{ordinal}") });
        let metadata =
            json!({ "name": format!("{}-node-of-demo-{ordinal}", world.namespace), "labels": labels });
        json!({ "apiVersion": "v1", "kind": "Node", "metadata": metadata })
    };
    crate::rights::install(&world.client, (0..3).map(node).collect()).await;
    let zoned = |replicas| with(spec(replicas), json!({ "jetstream": { "zoneTag": {} } }));
    converge(&world, zoned(3)).await;
    assert!(orders(&world, 1, &["az:z1"]).await.contains("demo-1"));
    publish(&world).await;
    until("the move", async || orders(&world, 1, &["az:z2"]).await.contains("demo-2").then_some(())).await;

    world.apply("demo", zoned(2)).await.unwrap();
    let blocked = world.until_condition("demo", "Stalled", "True", "ScaleDownBlocked").await;
    assert!(message(&blocked, "Stalled").contains("APP/orders (placement tags az:z2)"));
    orders(&world, 1, &[]).await;
    assert_eq!(meta(world.until_ready("demo").await).members, ["demo-0", "demo-1"]);
    assert_message_is_kept(&world).await;
}

#[tokio::test]
async fn streams_that_precede_their_cluster_are_spread_over_all_its_servers() {
    let world = World::with_servers().await;
    let names = ["a", "b", "c"];
    for name in names {
        let spec = json!({ "clusterRef": { "name": "demo" }, "name": name, "replicas": 1 });
        apply::<Stream>(&world, name, spec).await.unwrap();
    }
    // A failed first reconcile must not end the creation.
    world.apply("demo", servers(3)).await.unwrap();
    world.until_condition("demo", "Stalled", "True", "SecretMissing").await;
    world.secret("users", &[("app", "x")]).await;
    let mut leaders = BTreeSet::new();
    for name in names {
        let stream: Stream = until_says(&world, name, ("Healthy", "True", "Healthy")).await;
        leaders.insert(stream.status.unwrap().cluster.unwrap().leader);
    }
    assert_eq!(leaders.len(), 3, "{leaders:?}");
}

#[tokio::test]
async fn a_stream_that_names_the_service_of_a_new_cluster_waits_for_it_too() {
    // Without a node, the cluster never forms.
    let mut world = World::empty().await;
    world.apply("demo", servers(3)).await.unwrap();
    world.start_operator().await;
    let url = format!("nats://demo.{}.svc:4222", world.namespace);
    apply::<Stream>(&world, "a", json!({ "name": "a", "servers": [url] })).await.unwrap();
    apply::<Account>(&world, "main", json!({ "name": "main", "servers": [url] })).await.unwrap();
    apply::<Stream>(&world, "b", json!({ "name": "b", "account": "main" })).await.unwrap();
    for name in ["a", "b"] {
        until_says::<Stream>(&world, name, ("Reconciled", "False", "ClusterNotReady")).await;
    }
}

#[tokio::test]
async fn jetstream_can_be_enabled_on_a_running_cluster() {
    let (world, _) = start(spec(3)).await;
    assert_eq!(converge(&world, servers(3)).await.size, 3);
    orders(&world, 3, &[]).await;
    publish(&world).await;
}
