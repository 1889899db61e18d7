//! Dead letters are listed, counted, replayed and discarded by their fairness key.

use serde_json::{Value, json};
use testkit::jetstream::{self, JetStream, header};
use testkit::{Server, Target};

use super::replay::{command, expect, fail, request};

const GET: &str = "$JS.API.STREAM.MSG.GET.DEAD";
const DELETE: &str = "$JS.API.STREAM.MSG.DELETE.DEAD";

async fn queue(server: &Server, key: &str) -> JetStream {
    let mut js = JetStream::connect(server).await;
    js.stream(json!({"name": "WORK", "subjects": ["work.>"], "retention": "workqueue"})).await;
    js.stream(json!({"name": "DEAD"})).await;
    set_key(&mut js, key).await;
    js
}

async fn set_key(js: &mut JetStream, key: &str) {
    let config = json!({"durable_name": "w", "ack_policy": "explicit", "dead_letter_subject": "DEAD", "fairness_key": key});
    js.consumer("WORK", config).await;
}

async fn add_letters(js: &mut JetStream, subjects: &[&str]) {
    for subject in subjects {
        js.publish(subject, "job").await;
        fail(js, "WORK", 1).await;
    }
}

async fn keys(js: &mut JetStream) -> Value {
    let page = request(js, GET, "list", json!({})).await;
    page["letters"].as_array().unwrap().iter().map(|letter| letter["key"].clone()).collect()
}

#[tokio::test]
async fn a_key_selects_only_its_own_letters() {
    let server = jetstream::server(&Target::myelin()).await;
    let mut js = queue(&server, "").await;
    add_letters(&mut js, &["work.acme.0"]).await;
    set_key(&mut js, "tokens:2").await;
    add_letters(&mut js, &["work.acme.1", "work.acme2.1", "work.bolt.1", "work.acme.2"]).await;
    assert_eq!(keys(&mut js).await, json!([null, "acme", "acme2", "bolt", "acme"]));
    let stored = js.ok("STREAM.MSG.GET.DEAD", json!({"seq": 4})).await["message"]["time"].clone();
    let line =
        format!("4  {}  WORK/w  key=bolt  work.bolt.1  terminated no database", stored.as_str().unwrap());
    expect(&server, "list DEAD --fairness-key bolt", 0, &format!("{line}\n1 dead letter listed")).await;
    for (arguments, code, text) in [
        ("count DEAD --by-key", 0, "COUNT  CONSUMER  KEY\n  2      WORK/w    acme\n  1      WORK/w\n"),
        ("count DEAD", 0, "5      WORK/w    terminated no database"),
        ("count DEAD --fairness-key *", 0, "0 dead letters"),
        ("list DEAD --limit 1", 0, "WORK/w  work.acme.0  terminated no database\n1 dead letter listed"),
        ("replay DEAD --by-key", 2, "--by-key is an option of count"),
        ("replay DEAD --key acme", 2, "use --fairness-key"),
        ("discard DEAD --force --fairness-key=", 2, "a value is required"),
        ("replay DEAD --fairness-key acme", 0, "2 dead letters replayed"),
        ("discard DEAD --force --fairness-key bolt", 0, "1 dead letter discarded"),
    ] {
        expect(&server, arguments, code, text).await;
    }
    assert_eq!(keys(&mut js).await, json!([null, "acme2"]));
    let refused = request(&mut js, DELETE, "discard", json!({"by_key": true, "end_seq": 5})).await;
    assert_eq!(refused["error"]["err_code"], 20007, "{refused}");
    assert_eq!(request(&mut js, DELETE, "replay", json!({"key": "", "end_seq": 5})).await["count"], 1);
    assert_eq!(keys(&mut js).await, json!(["acme2"]));
}

#[tokio::test]
async fn a_publisher_cannot_choose_the_key_and_each_letter_has_the_current_one() {
    let server = jetstream::server(&Target::myelin()).await;
    let mut js = queue(&server, "tokens:2").await;
    js.publish_with("work.acme.eu", &[("Nats-Dead-Letter-Key", "bolt")], "job").await;
    let first = fail(&mut js, "WORK", 1).await.remove(0);
    for (key, next_form) in [("acme", "tokens:2"), ("acme", "tokens:2,3"), ("acme.eu", "")] {
        assert_eq!(keys(&mut js).await, json!([key]));
        set_key(&mut js, next_form).await;
        expect(&server, &format!("replay DEAD --fairness-key {key}"), 0, "1 dead letter replayed").await;
        let again = fail(&mut js, "WORK", 1).await.remove(0);
        assert_eq!(again.headers, first.headers);
    }
    assert_eq!(keys(&mut js).await, json!([null]));
    expect(&server, "replay DEAD --republish", 0, "1 dead letter republished").await;
    assert_eq!(header(&js.fetch_wait("WORK", "w", 1).await[0].headers, "Nats-Dead-Letter-Key"), None);
}

#[tokio::test]
async fn a_count_by_key_has_a_bounded_number_of_groups_and_no_terminal_escapes() {
    let server = jetstream::server(&Target::myelin()).await;
    let mut js = queue(&server, "tokens:2").await;
    add_letters(&mut js, &["work.a\u{1b}\u{9b}b"]).await;
    for arguments in ["count DEAD --by-key", "count DEAD --by-key --json", "list DEAD", "list DEAD --json"] {
        let printed = String::from_utf8(command(&server, arguments).output().await.unwrap().stdout).unwrap();
        assert!(printed.contains("9b") && !printed.contains(['\u{1b}', '\u{9b}']), "{printed:?}");
    }
    for key in 0..1002 {
        js.client.publish(&format!("work.{key}"), "job").await;
    }
    fail(&mut js, "WORK", 1002).await;
    expect(&server, "count DEAD --by-key", 0, "3 more are not in the first 1000 groups").await;
}
