//! Pushing: deliver subjects and groups, interest, heartbeats, flow control, pace.

use serde_json::{Value, json};
use testkit::Client;
use testkit::jetstream::{self, JetStream};

use crate::target;

transcripts! { "push":
    delivers,
    queue_group,
    interest_comes_and_goes,
    interest_shown,
    already_bound,
    heartbeats,
    heartbeat_after_messages,
    flow_control,
    redelivery,
    max_ack_pending,
    ephemeral_without_interest,
    ordered,
    headers_only,
    ack_reply_shown,
    stream_deleted,
    restart,
}

/// Who listens to everything, to see what goes on, gets no consumer to deliver.
#[tokio::test]
async fn messages_are_sent_for_the_sake_of_the_very_subject_only() {
    let server = jetstream::server(&target()).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S", "subjects": ["s"]})).await;
    js.publish("s", "x").await;
    let mut monitor = Client::ready(&server).await;
    monitor.subscribe("to.>", "plain").await;
    monitor.queue_subscribe("to.*", "workers", "member").await;
    monitor.flush().await;
    js.consumer("S", json!({"durable_name": "c", "deliver_subject": "to.c", "ack_policy": "none"})).await;
    let group = json!({"durable_name": "g", "deliver_subject": "to.g", "deliver_group": "workers", "ack_policy": "none"});
    js.consumer("S", group).await;
    for name in ["c", "g"] {
        let info = js.ok(&format!("CONSUMER.INFO.S.{name}"), Value::Null).await;
        assert_eq!((&info["push_bound"], &info["num_pending"]), (&Value::Null, &json!(1)), "{info}");
    }
    let mut receiver = Client::ready(&server).await;
    receiver.subscribe("to.c", "c").await;
    assert_eq!(receiver.message().await.payload, "x");
    // Which member of the group gets the message is open, but now it is sent.
    receiver.queue_subscribe("to.g", "workers", "g").await;
    js.until("CONSUMER.INFO.S.g", "its message is sent", |info| {
        info["push_bound"] == true && info["num_pending"] == 0
    })
    .await;
}

#[tokio::test]
async fn a_new_deliver_subject_gets_the_pending_messages_first() {
    let server = jetstream::server(&target()).await;
    let (mut js, mut receiver) = (JetStream::connect(&server).await, Client::ready(&server).await);
    let config =
        |subject: &str| json!({"durable_name": "c", "ack_policy": "explicit", "deliver_subject": subject});
    js.stream(json!({"name": "S"})).await;
    receiver.subscribe("old", "1").await;
    receiver.flush().await;
    js.consumer("S", config("old")).await;
    for payload in ["1", "2", "3"] {
        js.publish("S", payload).await;
    }
    let first = [receiver.message().await, receiver.message().await, receiver.message().await];
    js.ack(&first[1]).await;
    receiver.op("UNSUB 1").await;
    receiver.subscribe("new", "2").await;
    receiver.flush().await;
    js.until("CONSUMER.INFO.S.c", "no subscriber", |info| info["push_bound"].is_null()).await;
    js.publish("S", "4").await;
    js.consumer("S", config("new")).await;
    for payload in ["1", "3", "4"] {
        assert_eq!(receiver.message().await.payload, payload);
    }
}
