//! The metadata keys of Myelin's options, with underscores or in another letter case.

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream};
use testkit::{Server, Target};

async fn with_streams(target: &Target) -> (Server, JetStream) {
    let server = Server::start(target, CONFIG).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S", "retention": "workqueue"})).await;
    js.stream(json!({"name": "DEAD"})).await;
    (server, js)
}

/// Creates or updates the consumer `c`, and returns the answer.
async fn configure(js: &mut JetStream, metadata: Value) -> Value {
    let config = json!({"durable_name": "c", "ack_policy": "explicit", "metadata": metadata});
    js.api("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": config})).await
}

#[tokio::test]
async fn a_consumers_options_work_in_every_spelling() {
    let (_server, mut js) = with_streams(&Target::myelin()).await;
    let metadata = json!({
        "myelin.dev/dead_letter_subject": "DEAD", "Myelin.dev/Ordering-Key": "subject",
        "MYELIN.DEV/MAX_ACK_PENDING_PER_SUBJECT": "2", "myelin.dev/Unknown_Key": "kept",
    });
    let config = configure(&mut js, metadata.clone()).await["config"].take();
    assert_eq!(config["ordering_key"], "subject", "{config}");
    assert_eq!(config["max_ack_pending_per_subject"], 2);
    assert_eq!(config["metadata"]["myelin.dev/dead-letter-subject"], "DEAD");
    assert_eq!(config["metadata"]["myelin.dev/dead_letter_subject"], Value::Null);
    assert_eq!(config["metadata"]["myelin.dev/Unknown_Key"], "kept");
    assert_eq!(configure(&mut js, metadata.clone()).await["config"], config);

    js.publish("S", "job").await;
    let job = js.fetch("S", "c", 1).await.remove(0);
    js.ack_with(&job, "+TERM").await;
    js.until("STREAM.INFO.DEAD", "it has the dead letter", |info| info["state"]["messages"] == 1).await;

    let mut removal = metadata;
    removal["myelin.dev/dead_letter_subject"] = json!("");
    let config = configure(&mut js, removal).await["config"].take();
    assert!(config["ordering_key"] == "subject" && config["dead_letter_subject"].is_null(), "{config}");
}

#[tokio::test]
async fn another_spelling_is_checked_like_the_proper_one() {
    let (_server, mut js) = with_streams(&Target::myelin()).await;
    let cycle = configure(&mut js, json!({"myelin.dev/dead_letter_subject": "S"})).await;
    assert_eq!(cycle["error"]["err_code"], 20_002, "{cycle}");
    let both = json!({"myelin.dev/dead_letter_subject": "a", "myelin.dev/dead-letter-subject": "b"});
    let refusal = configure(&mut js, both).await["error"].to_string();
    assert!(refusal.contains("different values; set only myelin.dev/dead-letter-subject"), "{refusal}");
}

#[tokio::test]
async fn a_streams_option_works_in_every_spelling() {
    let (_server, mut js) = with_streams(&Target::myelin()).await;
    let stream = |value| json!({"name": "R", "metadata": {"myelin.dev/Direct_Gets": value}});
    for (request, value) in [("STREAM.CREATE.R", "replicas"), ("STREAM.UPDATE.R", "leader")] {
        let refusal = js.api(request, &stream("all")).await["error"].to_string();
        assert!(refusal.contains("myelin.dev/direct-gets is invalid"), "{refusal}");
        assert_eq!(
            js.ok(request, stream(value)).await["config"]["metadata"]["myelin.dev/direct-gets"],
            value
        );
    }
}
