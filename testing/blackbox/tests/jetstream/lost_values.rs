//! Gets of a subject whose newest message was lost to damage: they fail, and never return the value before it.
//!
//! Commit 068e3bd wrote `fixtures/loss-version6.tar.gz`. It has the stream `S` of these tests without damage, and `LOST`,
//! whose checkpoint records the loss of the third of four messages.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream, is_status};
use testkit::{Server, Target};

use super::files;
use super::old_stores::unpack;

const ACCEPTED: &str = "myelin.dev/accepted-loss";

fn config(history: u64, metadata: Value) -> Value {
    json!({
        "name": "S", "subjects": ["k.*"], "allow_direct": true, "max_msgs_per_subject": history, "metadata": metadata,
    })
}

/// The keys `before`, `price` and `after`, of which `price` has lost its second value. With `padding`, its block is closed.
async fn damaged(history: u64, padding: usize) -> (Server, JetStream) {
    let mut server = Server::start(&Target::myelin(), CONFIG).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(config(history, json!({}))).await;
    for (key, value) in [("before", "b"), ("price", "price-10"), ("price", "price-20"), ("after", "a")] {
        js.publish(&format!("k.{key}"), value).await;
    }
    for number in 0..padding {
        js.publish(&format!("k.{number}"), &"x".repeat(900_000)).await;
    }
    server.stop().await;
    damage(&server.dir().join("js"));
    server.restart().await;
    let js = JetStream::connect(&server).await;
    (server, js)
}

fn damage(directory: &Path) {
    for path in files(directory).iter().filter(|path| path.ends_with("1.blk")) {
        let mut bytes = fs::read(path).unwrap();
        let at = bytes.windows(8).position(|part| part == b"price-20").unwrap();
        bytes[at] ^= 1;
        fs::write(path, bytes).unwrap();
    }
}

/// The value of each key, or the status.
async fn values(js: &mut JetStream) -> Vec<String> {
    let mut values = Vec::new();
    for key in ["before", "price", "after"] {
        let answer = js.request(&format!("$JS.API.DIRECT.GET.S.k.{key}"), "", "").await;
        values.push(if is_status(&answer) { answer.headers[9..12].to_owned() } else { answer.payload });
    }
    values
}

#[tokio::test]
async fn a_key_fails_until_its_next_put_also_after_a_restart() {
    let (mut server, mut js) = damaged(5, 10).await;
    for _ in 0..2 {
        assert_eq!(values(&mut js).await, ["b", "503", "a"]);
    }
    server.stop().await;
    server.restart().await;
    let mut js = JetStream::connect(&server).await;
    assert_eq!(values(&mut js).await, ["b", "503", "a"]);
    let many = js.request("$JS.API.DIRECT.GET.S", "", r#"{"multi_last": ["k.price"]}"#).await;
    assert!(many.headers.starts_with("NATS/1.0 503"), "{many:?}");
    js.publish("k.price", "price-30").await;
    assert_eq!(values(&mut js).await, ["b", "price-30", "a"]);
}

#[tokio::test]
async fn without_the_subject_all_earlier_keys_fail_until_the_loss_is_accepted() {
    let (_server, mut js) = damaged(5, 0).await;
    assert_eq!(values(&mut js).await, ["503", "503", "a"]);
    let refusal = js.api("STREAM.MSG.GET.S", &json!({"last_by_subj": "k.price"})).await["error"].to_string();
    assert!(refusal.contains("10077") && refusal.contains(&format!("{ACCEPTED}: 3")), "{refusal}");
    let refusal = js.api("STREAM.UPDATE.S", &config(5, json!({ACCEPTED: "all"}))).await["error"].to_string();
    assert!(refusal.contains("is invalid; use a sequence"), "{refusal}");
    js.ok("STREAM.UPDATE.S", config(5, json!({ACCEPTED: "3"}))).await;
    assert_eq!(values(&mut js).await, ["b", "price-10", "a"]);
}

#[tokio::test]
async fn a_bucket_without_history_has_no_older_value_and_keeps_serving() {
    let (_server, mut js) = damaged(1, 0).await;
    assert_eq!(values(&mut js).await, ["b", "404", "a"]);
}

#[tokio::test]
async fn a_checkpoint_in_a_store_of_version_6_names_the_lost_subjects() {
    let store = unpack("loss-version6.tar.gz");
    damage(&store.path().join("jetstream/streams/0000000000000010"));
    let config = format!("server_name: js\njetstream {{ store_dir: {:?} }}\n", store.path());
    let mut server = Server::start(&Target::myelin(), &config).await;
    for _ in 0..2 {
        let mut js = JetStream::connect(&server).await;
        assert_eq!(js.ok("STREAM.INFO.LOST", Value::Null).await["state"]["messages"], 3);
        assert_eq!(values(&mut js).await, ["503", "503", "a"]);
        server.stop().await;
        server.restart().await;
    }
}
