//! Myelin's options as metadata: their spellings, their fields, and the official clients.

use api::jetstream::consumer::{Extension, Update};
use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream};
use testkit::{Server, Target};

use super::client_programs::{Language, Programs};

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

/// Three values of an option, as metadata and as its field. The last removes it.
type Values = [(&'static str, Value); 3];

/// The key and field of each option that an update can change.
fn changeable() -> [(&'static str, &'static str, Values); 6] {
    let seconds = |count: u64| json!(count * 1_000_000_000);
    [
        ("dead-letter-subject", "dead_letter_subject", ["a", "b", ""].map(|own| (own, json!(own)))),
        (
            "max-ack-pending-per-subject",
            "max_ack_pending_per_subject",
            [("2", json!(2)), ("3", json!(3)), ("0", json!(0))],
        ),
        ("deadline", "deadline", [("90s", seconds(90)), ("1d2h", seconds(26 * 3600)), ("", json!(0))]),
        ("fairness-key", "fairness_key", ["subject", "tokens:1", ""].map(|own| (own, json!(own)))),
        (
            "key-rules",
            "key_rules",
            ["a weight=2; > running=1", "a rate=5/s", ""].map(|own| (own, json!(own))),
        ),
        ("nak-policy", "nak_policy", ["backoff", "backoff", ""].map(|own| (own, json!(own)))),
    ]
}

/// Creates the consumer `c` with the settings that this option needs, and returns its configuration.
async fn create_for(js: &mut JetStream, field: &str, metadata: Value) -> Value {
    let mut config = json!({"durable_name": "c", "ack_policy": "explicit", "metadata": metadata});
    match field {
        "key_rules" => config["metadata"]["myelin.dev/fairness-key"] = "subject".into(),
        "nak_policy" => config["backoff"] = json!([1_000_000_000]),
        _ => {}
    }
    js.consumer("S", config).await["config"].take()
}

#[test]
fn these_tests_change_every_option_that_can_be_changed() {
    let free = Extension::ALL.into_iter().filter(|own| own.update() == Update::Free);
    assert_eq!(
        Vec::from_iter(free.map(Extension::field)),
        changeable().map(|(_, field, _)| field),
        "add the option to `changeable`"
    );
}

/// A field as consumer info shows it.
fn shown(value: &Value) -> &Value {
    if *value == "" || *value == 0 { &Value::Null } else { value }
}

#[tokio::test]
async fn the_changed_form_wins_when_a_client_echoes_the_other() {
    let (_server, mut js) = with_streams(&Target::myelin()).await;
    for ((key, field, values), by_field) in changeable().iter().flat_map(|own| [(own, false), (own, true)]) {
        let key = format!("myelin.dev/{key}");
        let mut config = create_for(&mut js, field, json!({&key: values[0].0})).await;
        for (text, value) in &values[1..] {
            match by_field {
                true => config[field] = value.clone(),
                false => config["metadata"][&key] = json!(text),
            }
            config = js.consumer("S", config).await["config"].take();
            assert_eq!(&config[field], shown(value), "{key} {by_field}");
        }
        assert_eq!(config["metadata"][&key], Value::Null);
    }
    let mut config = configure(&mut js, json!({"myelin.dev/deadline": "1m"})).await["config"].take();
    for (field, text, problem) in
        [(2_000_000_000_u64, "3s", "set only one"), (0, "5", "not a duration"), (30, "1m", "at least 1s")]
    {
        (config["deadline"], config["metadata"]["myelin.dev/deadline"]) = (json!(field), json!(text));
        let answer = js.api("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": config})).await;
        assert!(answer["error"]["err_code"] == 20_008 && answer.to_string().contains(problem), "{answer}");
    }
}

#[tokio::test]
#[ignore = "long"]
async fn long_official_clients_create_change_and_remove_every_option() {
    for language in [Language::Go, Language::Python, Language::JavaScript] {
        let (programs, (server, mut js)) =
            (Programs::install(language).await, with_streams(&Target::myelin()).await);
        let set = async |consumer: &str, key: &str, value: &str| {
            let key = format!("myelin.dev/{key}");
            let output =
                programs.command("options", &server).args([consumer, &key, value]).output().await.unwrap();
            if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
        };
        for (key, field, values) in changeable() {
            create_for(&mut js, field, json!({})).await;
            for (text, value) in &values {
                set("c", key, text).await.unwrap();
                assert_eq!(
                    &js.ok("CONSUMER.INFO.S.c", Value::Null).await["config"][field],
                    shown(value),
                    "{key}"
                );
            }
            js.ok("CONSUMER.DELETE.S.c", Value::Null).await;
        }
        for (consumer, path, key, values) in [
            ("", "STREAM.INFO.S", "direct-gets", ["replicas", "leader", ""]),
            ("", "STREAM.INFO.S", "intended-problems", ["Full", "Rejecting", ""]),
            ("c", "CONSUMER.INFO.S.c", "intended-problems", ["Stalled", "NoReaders", ""]),
        ] {
            for value in values {
                set(consumer, key, value).await.unwrap();
                let stored =
                    js.ok(path, Value::Null).await["config"]["metadata"][format!("myelin.dev/{key}")].take();
                assert_eq!(stored.as_str().unwrap_or_default(), value);
            }
        }
        for value in ["subject", "tokens:1", ""] {
            let refusal = set("c", "ordering-key", value).await.unwrap_err();
            assert!(refusal.contains("recreate the consumer"), "{refusal}");
            js.ok("CONSUMER.DELETE.S.c", Value::Null).await;
            set("c", "ordering-key", value).await.unwrap();
            assert_eq!(
                &js.ok("CONSUMER.INFO.S.c", Value::Null).await["config"]["ordering_key"],
                shown(&json!(value))
            );
        }
    }
}

#[tokio::test]
async fn a_setting_without_effect_is_a_problem() {
    let (_server, mut js) = with_streams(&Target::myelin()).await;
    let ordinary = json!({"deadline": "30s", "example.com/ordering-key": "customer", "owner": "billing"});
    for (path, metadata, expected) in [
        (
            "consumer",
            json!({"myelin.io/dead-letter-subject": "DEAD"}),
            "mean myelin.dev/dead-letter-subject?",
        ),
        ("consumer", json!({"dead-letter-subject": "DEAD"}), "mean myelin.dev/dead-letter-subject?"),
        ("consumer", ordinary.clone(), ""),
        ("STREAM.UPDATE.DEAD", ordinary, ""),
        ("STREAM.UPDATE.DEAD", json!({"myelin.dev/intended-problems": "Full,RemovedUnread"}), ""),
        (
            "STREAM.UPDATE.DEAD",
            json!({"myelin.dev/intended-problems": "Terminated"}),
            "no effect on a stream",
        ),
    ] {
        let answer = match path {
            "consumer" => configure(&mut js, metadata.clone()).await,
            _ => js.api(path, &json!({"name": "DEAD", "metadata": metadata})).await,
        };
        assert!(answer["error"].is_null(), "{answer}");
        let found = js.ok("PROBLEMS", Value::Null).await["problems"].to_string();
        let is_reported = found.contains("UnknownOption");
        assert!(is_reported != expected.is_empty() && found.contains(expected), "{metadata}: {found}");
    }
}

#[tokio::test]
async fn a_consumer_that_is_created_right_behind_a_deletion_keeps_no_option_of_the_deleted_one() {
    let server = Server::start(&Target::myelin(), CONFIG).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S"})).await;
    for name in (0..10).map(|number| format!("c{number}")) {
        js.consumer("S", json!({"durable_name": name, "ack_policy": "explicit", "ordering_key": "subject"}))
            .await;
        let create = json!({"stream_name": "S", "config": {"durable_name": name, "ack_policy": "explicit", "description": "new"}}).to_string();
        let both = format!(
            "PUB $JS.API.CONSUMER.DELETE.S.{name} unread 0\r\n\r\nPUB $JS.API.CONSUMER.CREATE.S.{name} unread {}\r\n{create}\r\n",
            create.len()
        );
        js.client.send(both).await;
        let info = js
            .until(&format!("CONSUMER.INFO.S.{name}"), "it is new", |info| {
                info["config"]["description"] == "new"
            })
            .await;
        assert!(!info["config"].to_string().contains("ordering"), "{info}");
    }
}
