//! Dead letters are stored, and `myelin dead-letters` works, at every stage of an upgrade, whichever server leads or is asked.

use serde_json::{Value, json};
use testkit::Target;
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::JetStreamCluster;

use crate::jetstream::replay::{expect, fail};

#[tokio::test]
#[ignore = "long"]
async fn long_letters_are_listed_replayed_and_discarded_during_a_rollout() {
    let Some(last) = Target::last_release() else { return };
    let mut cluster = JetStreamCluster::start(&last, 3).await;
    cluster
        .api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3, "retention": "workqueue"}))
        .await;
    cluster.api(0, "STREAM.CREATE.DEAD", &json!({"name": "DEAD", "num_replicas": 3})).await;
    let worker = json!({
        "durable_name": "w", "ack_policy": "explicit", "dead_letter_subject": "DEAD", "fairness_key": "subject",
    });
    JetStream::connect(&cluster[0]).await.consumer("S", worker).await;
    // The servers to upgrade, the leaders of `S` and `DEAD`, and the server that is asked.
    for (upgraded, leaders, asked) in [
        (0..0, [0, 0], 0),
        (0..1, [0, 0], 0),
        (1..1, [0, 2], 2),
        (1..1, [2, 0], 0),
        (1..1, [2, 2], 0),
        (1..3, [0, 1], 2),
    ] {
        cluster.upgrade(upgraded, &Target::myelin()).await;
        for (name, leader) in ["S", "DEAD"].into_iter().zip(leaders) {
            cluster.await_replicas(0, name).await;
            cluster.move_leader(name, leader).await;
        }
        let (server, mut js) = (&cluster[asked], JetStream::connect(&cluster[asked]).await);
        for job in ["a", "b", "c", "d", "e"] {
            js.publish_with("S", &[("Trace", job)], job).await;
            fail(&mut js, "S", 1).await;
        }
        expect(
            server,
            "list DEAD --contains b",
            0,
            "S/w  key=S  S  terminated no database\n1 dead letter listed",
        )
        .await;
        expect(server, "discard DEAD --limit 1 --force", 0, "1 dead letter discarded").await;
        expect(server, "replay DEAD --fairness-key S", 0, "4 dead letters replayed").await;
        for job in ["b", "c", "d", "e"] {
            let message = js.fetch_wait("S", "w", 1).await.remove(0);
            assert!(
                message.payload == job && message.headers.contains(&format!("Trace: {job}")),
                "{message:?}"
            );
            js.ack(&message).await;
        }
        for name in ["S", "DEAD"] {
            assert_eq!(js.ok(&format!("STREAM.INFO.{name}"), Value::Null).await["state"]["messages"], 0);
        }
    }
}
