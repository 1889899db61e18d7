//! Continuous backup to MinIO, and `myelin backup`.

mod choice;
mod command;
mod damage;
mod export;
mod features;
mod format;
mod loss;
mod outage;
mod refusals;
mod restore;
mod sources;
mod stop;

use serde_json::{Value, json};
use testkit::jetstream::{JetStream, delivery};
use testkit::jetstream_cluster::{ACCOUNTS, recovers};
use testkit::s3::{ACCESS_KEY_ID, BUCKET, S3, SECRET_ACCESS_KEY};
use testkit::{Builder, Server, Target, tools};

use self::command::Run;

fn myelin() -> Target {
    Target::myelin()
}

/// A configuration with a system user. `more` is added to the `backup` block, and may replace its options.
pub(crate) fn config(endpoint: &str, more: &str) -> String {
    format!(
        "jetstream {{ store_dir: \"%DIR%/js\"\n backup {{ url: \"s3://{BUCKET}/nats\", endpoint: \"{endpoint}\"\n \
         access_key_id: \"{ACCESS_KEY_ID}\", secret_access_key: \"{SECRET_ACCESS_KEY}\"\n {more} }} }}\n{ACCOUNTS}"
    )
}

fn builder(endpoint: &str, more: &str) -> Builder {
    Builder::new(&myelin()).config(config(endpoint, more)).args(["-D"]).monitoring()
}

async fn server(s3: &S3) -> Server {
    builder(&s3.endpoint(), "").start().await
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

/// Creates the consumer `worker`, receives `count` messages and acknowledges those with these sequences.
async fn consume(js: &mut JetStream, stream: &str, count: usize, acks: &[u64]) {
    let config =
        json!({"durable_name": "worker", "ack_policy": "explicit", "ack_wait": 3_600_000_000_000_u64});
    js.consumer(stream, config).await;
    let batch = js.fetch_wait(stream, "worker", count).await;
    assert_eq!(batch.len(), count);
    for message in batch.iter().filter(|message| acks.contains(&delivery(message).stream_sequence)) {
        js.ack(message).await;
    }
}

/// A stream's messages, and the position of its consumer `worker`.
async fn content(js: &mut JetStream, stream: &str) -> (Vec<Value>, [Value; 5]) {
    let info = js.ok(&format!("CONSUMER.INFO.{stream}.worker"), Value::Null).await;
    let fields = [
        "/delivered/stream_seq",
        "/delivered/consumer_seq",
        "/ack_floor/stream_seq",
        "/num_ack_pending",
        "/num_pending",
    ];
    (messages(js, stream).await, fields.map(|field| info.pointer(field).unwrap().clone()))
}

async fn is_absent(js: &mut JetStream, stream: &str) -> bool {
    js.api(&format!("STREAM.INFO.{stream}"), &Value::Null).await["error"]["err_code"] == 10059
}

fn now() -> api::Time {
    api::Time::from_unix_nanos(jiff::Timestamp::now().as_nanosecond())
}

/// The `nats` CLI, in a server's directory.
pub(crate) struct Nats<'a>(std::path::PathBuf, &'a Server);

impl<'a> Nats<'a> {
    pub(crate) fn new(server: &'a Server) -> Option<Self> {
        Some(Self(tools::nats()?, server))
    }

    pub(crate) async fn run(&self, line: &str) -> String {
        let mut command = tokio::process::Command::from(tools::nats_command(&self.0, self.1.dir()));
        command
            .args(["--timeout", "30s", "--server", &self.1.client_addr().to_string()])
            .args(line.split(' '));
        let output = command.current_dir(self.1.dir()).kill_on_drop(true).output().await.unwrap();
        assert!(output.status.success(), "nats {line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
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
