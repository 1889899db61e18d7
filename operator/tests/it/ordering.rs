//! Consumers with an ordering key: the resource, and the autoscaling of its workers.

use ::crd::jetstream::{Consumer, Stream};
use serde_json::{Value, json};

use crate::autoscaler::{Plain, address, ask, world};
use crate::jetstream::{apply, message, until_ready, until_says};
use crate::support::objects::with;
use crate::support::until;
use crate::support::world::World;

fn workers(changes: Value) -> Value {
    let spec = json!({
        "clusterRef": { "name": "demo" }, "streamName": "ORDERS", "durableName": "workers",
        "ackPolicy": "explicit", "ackWait": "1h",
    });
    with(spec, changes)
}

/// A stream of `orders.<key>.<event>`, its consumer, and a client.
async fn start(consumer: Value) -> (World, Plain) {
    let world = world().await;
    let stream = json!({ "clusterRef": { "name": "demo" }, "name": "ORDERS", "subjects": ["orders.>"] });
    apply::<Stream>(&world, "orders", stream).await.unwrap();
    apply::<Consumer>(&world, "workers", workers(consumer)).await.unwrap();
    until_ready::<Consumer>(&world, "workers").await;
    let mut client = Plain::connect(&address(&world).await).await;
    client.write("SUB inbox 1\r\n").await;
    (world, client)
}

async fn info(world: &World) -> Value {
    ask(world, "$JS.API.CONSUMER.INFO.ORDERS.workers", Value::Null).await
}

/// Pulls one message and returns the subject that acknowledges it.
async fn fetch(client: &mut Plain) -> String {
    client.write("PUB $JS.API.CONSUMER.MSG.NEXT.ORDERS.workers inbox 1\r\n1\r\n").await;
    until("a message", async || {
        let lines = client.settle().await;
        lines.iter().find_map(|line| line.strip_prefix("MSG ")?.split(' ').nth(2).map(str::to_owned))
    })
    .await
}

#[tokio::test]
async fn a_new_ordering_key_needs_recreation_which_skips_no_held_back_message() {
    let (world, mut client) = start(json!({ "orderingKey": "tokens:2" })).await;
    for subject in ["orders.a.created", "orders.a.paid", "orders.b.created"] {
        ask(&world, subject, Value::Null).await;
    }
    // The second message is held back while the first and the third are processed.
    for ack in [fetch(&mut client).await, fetch(&mut client).await] {
        client.write(&format!("PUB {ack} 0\r\n\r\n")).await;
    }
    let before =
        until("both acks", async || Some(info(&world).await).filter(|it| it["num_ack_pending"] == 0)).await;
    assert_eq!((&before["delivered"]["stream_seq"], &before["num_pending"]), (&json!(3), &json!(1)));

    for change in [json!({}), json!({ "orderingKey": "subject" })] {
        apply::<Consumer>(&world, "workers", workers(change)).await.unwrap();
        let stalled: Consumer = until_says(&world, "workers", ("Stalled", "True", "ImmutableChange")).await;
        let text = message(&stalled, "Stalled");
        assert!(text.contains("tokens:2") && text.contains("updateStrategy"), "{text}");
    }
    assert_eq!(info(&world).await["created"], before["created"]);

    let recreated = workers(json!({ "orderingKey": "header:Order-Id", "updateStrategy": "Recreate" }));
    apply::<Consumer>(&world, "workers", recreated).await.unwrap();
    until_says::<Consumer>(&world, "workers", ("Synced", "True", "")).await;
    let config = until("the new consumer", async || {
        Some(info(&world).await["config"].take()).filter(|it| it["ordering_key"] == "header:Order-Id")
    })
    .await;
    assert_eq!(config["opt_start_seq"], 2);
}
