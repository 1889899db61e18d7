//! Queue groups while a server is down.

use std::time::Duration;

use crd::nats_autoscaler::source::{Activation, QueueGroupSource};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, Patch, PatchParams};
use operator::nats::client::Target;
use operator::sources::need::Sample;
use operator::sources::queue_groups::Accounts;
use serde_json::{Value, json};

use crate::autoscaler::{
    Plain, address, apply, deploy, quick, replicas, stays, until_condition, until_replicas,
};
use crate::replication::{servers, start};
use crate::support::broker::Broker;
use crate::support::kubelet::UNREACHABLE;
use crate::support::reserve_port;

#[tokio::test]
async fn a_reading_has_the_servers_that_answer_and_says_that_it_lacks_the_others() {
    let (broker, (_reserved, closed)) = (Broker::start().await, reserve_port("127.0.0.1"));
    let mut member = Plain::connect_as(&format!("127.0.0.1:{}", broker.port), "a", "secret-a").await;
    member.write("SUB work crew 1\r\n").await;
    member.settle().await;
    let source = QueueGroupSource {
        subject: "work".to_owned(),
        queue: "crew".to_owned(),
        activation: Some(Activation::NoResponders),
        ..QueueGroupSource::default()
    };
    let account = Accounts::default().of("uid", "A");
    let targets = [broker.system_target(), Target { address: closed, ..broker.system_target() }];
    let partial = account.read(&targets, &source, Duration::ZERO).await.unwrap();
    assert!(matches!(&partial.sample, Sample::Group { members, .. } if members.len() == 1), "{partial:?}");
    assert!(partial.gap.unwrap().starts_with("1 of 2 servers did not answer"));
    assert_eq!(account.read(&targets[..1], &source, Duration::ZERO).await.unwrap().gap, None);
    assert!(account.read(&targets[1..], &source, Duration::ZERO).await.unwrap_err().is_unreachable());
}

#[tokio::test]
async fn a_queue_group_scales_up_from_zero_while_a_server_is_down_and_down_once_it_is_back() {
    let (world, _) = start(servers(3)).await;
    let set_unreachable = async |value: Value| {
        let patch = Patch::Merge(json!({ "metadata": { "annotations": { UNREACHABLE: value } } }));
        world
            .api::<PersistentVolumeClaim>()
            .patch("js-demo-2", &PatchParams::default(), &patch)
            .await
            .unwrap();
    };
    set_unreachable(json!("")).await;
    world.api::<Pod>().delete("demo-2", &DeleteParams::default()).await.unwrap();
    deploy(&world, 0).await;
    let group = json!({ "subject": "work", "queue": "crew", "messageRatePerMember": 10, "activation": "NoResponders" });
    let source = json!({ "clusterRef": { "name": "demo" }, "queueGroup": group });
    apply(&world, "scaler", quick(source, json!({}))).await.unwrap();
    let status = until_condition(&world, "scaler", "ScalingActive", "True", "Hold").await.status.unwrap();
    assert!(status.sources[0].error.as_ref().unwrap().contains("1 of 3 servers"), "{status:?}");
    assert_eq!(replicas(&world).await, 0);
    until_condition(&world, "scaler", "Ready", "True", "Ready").await;

    let mut publisher = Plain::connect(&address(&world).await).await;
    publisher.write("PUB work 1\r\nx\r\n").await;
    publisher.settle().await;
    until_replicas(&world, 1).await;
    stays(&world, 1).await;
    set_unreachable(Value::Null).await;
    until_replicas(&world, 0).await;
}
