//! Continuous backup to MinIO, and `myelin backup`.

mod bucket;
mod mock;
mod outage;

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{ACCOUNTS, recovers};
use testkit::s3::{ACCESS_KEY_ID, BUCKET, S3, SECRET_ACCESS_KEY};
use testkit::{Builder, Server, Target};

const PROGRAM: &str = env!("CARGO_BIN_EXE_myelin");

fn myelin() -> Target {
    Target::myelin(PROGRAM)
}

/// A configuration with a system user. `more` is added to the `backup` block, and may replace its options.
fn config(endpoint: &str, more: &str) -> String {
    format!(
        "jetstream {{ store_dir: \"%DIR%/js\"\n backup {{ url: \"s3://{BUCKET}/nats\", endpoint: \"{endpoint}\"\n \
         access_key_id: \"{ACCESS_KEY_ID}\", secret_access_key: \"{SECRET_ACCESS_KEY}\"\n {more} }} }}\n{ACCOUNTS}"
    )
}

fn builder(endpoint: &str, more: &str) -> Builder {
    Builder::new(&myelin()).config(config(endpoint, more)).args(["-D"]).monitoring()
}

/// Repeats a request of the backup API until its answer satisfies a condition.
async fn poll(server: &Server, verb: &str, body: Value, holds: impl Fn(&Value) -> bool) -> Value {
    let mut system = JetStream::user(server, "sys", "sys").await;
    recovers(&format!("{verb} {body}"), async || {
        let answer = system.api(&format!("BACKUP.{verb}"), &body).await;
        if holds(&answer) { Ok(answer) } else { Err(answer.to_string()) }
    })
    .await
}

async fn create(server: &Server, name: &str) -> Value {
    poll(server, "CREATE", json!({"name": name}), |answer| answer["state"] == "completed").await
}

/// Waits until `/jsz` reports a failure with this text.
async fn await_error(server: &Server, text: &str) -> String {
    recovers(&format!("the backup fails with {text:?}"), async || {
        let status = server.get_json("/jsz").await["backup"].take();
        status["error"]
            .as_str()
            .filter(|error| error.contains(text))
            .map(str::to_owned)
            .ok_or_else(|| status.to_string())
    })
    .await
}

/// Creates a stream that listens on its name, with some messages.
async fn stream(js: &mut JetStream, name: &str, count: usize) {
    js.stream(json!({"name": name})).await;
    fill(js, name, count).await;
}

async fn fill(js: &mut JetStream, subject: &str, count: usize) {
    for number in 0..count {
        let ack =
            js.publish_with(subject, &[("Number", &number.to_string())], &format!("payload {number}")).await;
        assert!(ack.get("error").is_none(), "{ack}");
    }
}

/// Every message of a stream, with sequence, time, subject, headers and payload.
async fn messages(js: &mut JetStream, stream: &str) -> Vec<Value> {
    let mut found: Vec<Value> = Vec::new();
    loop {
        let next = found.last().map_or(1, |last| last["seq"].as_u64().unwrap() + 1);
        let body = json!({"seq": next, "next_by_subj": ">"});
        let mut answer = js.api(&format!("STREAM.MSG.GET.{stream}"), &body).await;
        if answer["error"]["err_code"] == 10037 {
            return found;
        }
        assert!(answer["message"].is_object(), "{answer}");
        found.push(answer["message"].take());
    }
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}

#[track_caller]
fn assert_no_secret(text: &str) {
    assert!(!text.contains(ACCESS_KEY_ID) && !text.contains(SECRET_ACCESS_KEY), "{text}");
}
