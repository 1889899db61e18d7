//! Queue groups and services that scale to zero, and start again on a request.

use std::process::Output;
use std::time::Duration;

use crd::nats_autoscaler::source::{Activation, QueueGroupSource};
use operator::sources::need::Sample;
use operator::sources::queue_groups::Accounts;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::autoscaler::{
    Plain, address, apply, are_refused, deploy, quick, replicas, until_condition, until_replicas, world,
};
use crate::support::broker::Broker;
use crate::support::objects::with;
use crate::support::tools::nats;
use crate::support::until;
use crate::support::world::World;

/// Sends a request with the `nats` CLI.
async fn request(address: &str, subject: &str) -> Output {
    let server = format!("nats://{address}");
    let login = ["--server", &server, "--user", "app", "--password", "x"];
    Command::new(nats())
        .args(login)
        .args(["request", subject, "work", "--timeout", "5s"])
        .output()
        .await
        .unwrap()
}

/// Sends a request and expects no responders.
async fn lost(address: &str, subject: &str) {
    let output = request(address, subject).await;
    let text =
        String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("No responders are available"), "{text}");
}

/// Answers requests of a group until it is dropped, as a pod does that begins when there is a replica.
async fn answer(address: &str, subject: &str) -> tokio::task::JoinHandle<()> {
    let mut worker = Plain::connect(address).await;
    worker.write(&format!("SUB {subject} crew 1\r\n")).await;
    worker.settle().await;
    tokio::spawn(worker.reply())
}

async fn a_request_wakes(source: Value, subject: &str) {
    let world = world().await;
    let address = address(&world).await;
    deploy(&world, 0).await;
    apply(&world, "scaler", quick(source, json!({ "cooldown": "4s" }))).await.unwrap();
    until_condition(&world, "scaler", "Active", "False", "NoWork").await;
    assert_eq!(replicas(&world).await, 0);

    lost(&address, subject).await;
    until_replicas(&world, 1).await;
    let worker = answer(&address, subject).await;
    let output = request(&address, subject).await;
    assert!(
        output.status.success() && String::from_utf8_lossy(&output.stdout).contains("done"),
        "{output:?}"
    );

    // The requests stop.
    until_replicas(&world, 0).await;
    let object = until_condition(&world, "scaler", "ScalingActive", "True", "ScaledToZero").await;
    assert_eq!(object.status.unwrap().sources[0].error, None);
    worker.abort();
    // And again: what was counted before does not count twice.
    until("the member to be gone", async || {
        let output = request(&address, subject).await;
        String::from_utf8_lossy(&output.stderr).contains("No responders").then_some(())
    })
    .await;
    until_replicas(&world, 1).await;
    until_replicas(&world, 0).await;
}

#[tokio::test]
async fn a_request_without_responders_activates_a_queue_group() {
    let group = json!({ "subject": "work.*", "queue": "crew", "messageRatePerMember": 10, "activation": "NoResponders" });
    a_request_wakes(json!({ "clusterRef": { "name": "demo" }, "queueGroup": group }), "work.now").await;
}

#[tokio::test]
async fn a_request_without_responders_activates_a_service() {
    let service = json!({ "name": "billing", "requestsPerSecond": 10, "activation": "NoResponders",
                          "subjects": ["billing.*", "refund"] });
    a_request_wakes(json!({ "clusterRef": { "name": "demo" }, "service": service }), "refund").await;
}

fn source(activation: Option<Activation>) -> QueueGroupSource {
    QueueGroupSource {
        subject: "work.*".to_owned(),
        queue: "crew".to_owned(),
        activation,
        ..QueueGroupSource::default()
    }
}

#[tokio::test]
async fn a_group_without_members_is_one_where_the_server_counts() {
    let broker = Broker::start().await;
    let (accounts, targets) = (Accounts::default(), [broker.system_target()]);
    let account = accounts.of("uid", "A");
    let look = async |activation| account.read(&targets, &source(activation), Duration::ZERO).await;
    assert_eq!(look(None).await.unwrap_err().reason().as_str(), "SourceMissing");
    let published = async || match look(Some(Activation::NoResponders)).await.unwrap().sample {
        Sample::Group { members, published, .. } if members.is_empty() => {
            published.into_values().sum::<i64>()
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(published().await, 0);
    let mut client = Plain::connect_as(&format!("127.0.0.1:{}", broker.port), "a", "secret-a").await;
    client.write("PUB work.a 1\r\nx\r\nPUB work 1\r\nx\r\n").await;
    client.settle().await;
    assert_eq!(published().await, 1);
}

#[tokio::test]
async fn activation_on_nats_server_is_reported_as_unsupported() {
    let broker = Broker::reference().await;
    let account = Accounts::default().of("uid", "A");
    let source = source(Some(Activation::NoResponders));
    let problem = account.read(&[broker.system_target()], &source, Duration::ZERO).await.unwrap_err();
    assert_eq!(problem.reason().as_str(), "ActivationUnsupported");
    assert!(problem.to_string().contains("remove activation"), "{problem}");
}

#[tokio::test]
async fn activation_that_cannot_work_is_refused_with_the_reason() {
    let group = json!({ "subject": "a", "queue": "q", "messageRatePerMember": 1, "activation": "Always" });
    let service = |more: Value| {
        let service = with(json!({ "name": "s", "requestsPerSecond": 1 }), more);
        json!({ "clusterRef": { "name": "demo" }, "service": service })
    };
    let cases = [
        (json!({ "sources": [service(json!({}))] }), "lose requests at zero replicas"),
        (json!({ "sources": [service(json!({ "activation": "NoResponders" }))] }), "must be set together"),
        (
            json!({ "minReplicas": 1, "sources": [service(json!({ "subjects": ["a"] }))] }),
            "must be set together",
        ),
        (
            json!({ "sources": [with(service(json!({ "activation": "NoResponders", "subjects": ["a"] })),
                json!({ "clusterRef": null, "account": "a" }))] }),
            "activation reads message counts through the system account",
        ),
        (
            json!({ "sources": [{ "clusterRef": { "name": "demo" }, "queueGroup": group }] }),
            "supported values: \"NoResponders\"",
        ),
    ];
    are_refused(&World::empty().await, &cases).await;
}
