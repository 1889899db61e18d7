//! A stream uses its sequences again, and no lineage says so. Nobody may acknowledge the new messages unseen.

use std::fs;

use serde_json::{Value, json};
use testkit::Target;
use testkit::jetstream::{self, JetStream};

/// Creates a stream with this many messages, and delivers them.
async fn deliver(js: &mut JetStream, ack_policy: &str, count: usize) -> Vec<testkit::Message> {
    js.stream(json!({"name": "S", "retention": "interest"})).await;
    js.consumer("S", json!({"durable_name": "c", "ack_policy": ack_policy})).await;
    for _ in 0..count {
        js.publish("S", "job").await;
    }
    js.fetch("S", "c", count).await
}

#[tokio::test]
async fn late_acks_for_the_messages_of_another_volume_are_confirmed_and_remove_nothing() {
    for ack_policy in ["explicit", "all"] {
        let mut server = jetstream::server(&Target::myelin()).await;
        let (store, volume) = (server.dir().join("js"), server.dir().join("volume"));
        let own = deliver(&mut JetStream::connect(&server).await, ack_policy, 2).await;
        server.stop().await;
        fs::rename(&store, &volume).unwrap();
        server.restart().await;
        let others = deliver(&mut JetStream::connect(&server).await, ack_policy, 3).await;
        server.stop().await;
        fs::remove_dir_all(&store).unwrap();
        fs::rename(&volume, &store).unwrap();
        server.restart().await;
        let mut js = JetStream::connect(&server).await;
        for (acked, left) in [(&others[..], 2), (&own[..1], 1)] {
            for message in acked {
                js.request(jetstream::ack_subject(message), "", "+ACK").await;
            }
            assert_eq!(js.ok("STREAM.INFO.S", Value::Null).await["state"]["messages"], left, "{ack_policy}");
        }
    }
}
