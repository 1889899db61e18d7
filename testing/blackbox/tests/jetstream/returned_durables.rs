//! A durable that has returned empty gives way to a program that creates it differently, until it is used.

use serde_json::{Value, json};
use testkit::jetstream::{self, JetStream};
use testkit::{Server, Target};

/// A restarted server whose stream `S` had the durable `c`.
async fn restarted(mut stream: Value, consumer: &Value) -> (Server, JetStream) {
    let mut server = jetstream::server(&Target::myelin()).await;
    let mut js = JetStream::connect(&server).await;
    (stream["name"], stream["subjects"]) = (json!("S"), json!(["s.*"]));
    js.stream(stream).await;
    assert_eq!(declare(&mut js, "create", consumer).await, 0);
    server.stop().await;
    server.restart().await;
    let js = JetStream::connect(&server).await;
    (server, js)
}

/// Returns the error code, or zero.
async fn declare(js: &mut JetStream, action: &str, config: &Value) -> u64 {
    let mut config = config.clone();
    (config["durable_name"], config["ack_policy"]) = (json!("c"), json!("explicit"));
    let request = json!({"stream_name": "S", "action": action, "config": config});
    js.api("CONSUMER.CREATE.S.c", &request).await["error"]["err_code"].as_u64().unwrap_or(0)
}

#[tokio::test]
async fn the_first_request_may_have_a_new_inbox_or_start() {
    let push = |inbox: &str| json!({"deliver_subject": inbox, "mem_storage": true});
    let from = |sequence: u64| json!({"deliver_policy": "by_start_sequence", "opt_start_seq": sequence});
    for (stream, action, [old, new], left) in [
        (
            json!({"storage": "memory", "retention": "workqueue", "max_consumers": 1}),
            "create",
            ["a", "b"].map(push),
            2,
        ),
        (json!({"storage": "file"}), "create", ["a", "b"].map(push), 2),
        (json!({"storage": "memory", "retention": "interest"}), "", [1, 2].map(from), 1),
    ] {
        let (_server, mut js) = restarted(stream.clone(), &old).await;
        for subject in ["s.a", "s.b"] {
            js.publish(subject, "early").await;
        }
        assert_eq!(declare(&mut js, action, &new).await, 0, "{stream}");
        assert_eq!(js.ok("CONSUMER.INFO.S.c", Value::Null).await["num_pending"], left, "{stream}");
        assert_eq!(js.ok("STREAM.INFO.S", Value::Null).await["state"]["messages"], 2, "{stream}");
        assert_eq!(declare(&mut js, "create", &old).await, 10_148, "{stream}");
    }
}

#[tokio::test]
async fn a_durable_stays_once_it_is_declared_or_used() {
    for is_declared in [true, false] {
        let (_server, mut js) = restarted(json!({"storage": "memory"}), &json!({})).await;
        if is_declared {
            assert_eq!(declare(&mut js, "create", &json!({})).await, 0);
        } else {
            js.publish("s.a", "job").await;
            assert_eq!(js.fetch_wait("S", "c", 1).await.len(), 1);
        }
        assert_eq!(declare(&mut js, "create", &json!({"description": "other"})).await, 10_148);
    }
}

#[tokio::test]
async fn a_durable_keeps_its_options_and_the_subjects_that_are_held_for_it() {
    let stream = json!({"storage": "memory", "retention": "interest"});
    let (_server, mut js) = restarted(stream, &json!({"dead_letter_subject": "dead"})).await;
    let narrower = json!({"dead_letter_subject": "dead", "filter_subject": "s.a"});
    assert_eq!(declare(&mut js, "create", &narrower).await, 10_148);
    let later = json!({"dead_letter_subject": "dead", "deliver_policy": "new"});
    assert_eq!(declare(&mut js, "update", &later).await, 10_012);
    assert_eq!(declare(&mut js, "create", &later).await, 0);
    assert_eq!(declare(&mut js, "", &json!({"deliver_policy": "new"})).await, 0);
    let names = js.ok("CONSUMER.LIST.S", Value::Null).await;
    assert_eq!(names["consumers"][0]["config"]["dead_letter_subject"], "dead");
}
