//! `myelin migrate`, with nats-server as the source.

mod access;
mod admission;
mod consumers;
mod content;
mod cutover;
mod guide;
mod histories;
mod import;
mod leafnode;
mod placement;

use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::jetstream::{self, JetStream};
use testkit::{Server, Target, within};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

const RUN_WITHIN: Duration = Duration::from_secs(180);
const READY: &str = "Ready for the cutover";

fn myelin() -> Target {
    Target::myelin()
}

/// nats-server, or Myelin if it is not installed.
fn old_target() -> Target {
    crate::reference().unwrap_or_else(myelin)
}

fn url(server: &Server) -> String {
    format!("nats://{}", server.client_addr())
}

/// A running `myelin migrate`. Dropping it kills it.
struct Run {
    child: Child,
    stdout: Lines<BufReader<ChildStdout>>,
    output: String,
}

impl Run {
    fn start(from: &str, to: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new(testkit::broker());
        command.arg("migrate").args(arguments).env("MYELIN_MIGRATE_FROM", from).env("MYELIN_MIGRATE_TO", to);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, stdout, output: String::new() }
    }

    async fn next_line(&mut self) -> Option<String> {
        let what = format!("more output after:\n{}", self.output);
        let line = within(RUN_WITHIN, &what, self.stdout.next_line()).await.unwrap()?;
        eprintln!("migrate: {line}");
        self.output += &format!("{line}\n");
        Some(line)
    }

    async fn await_line(&mut self, text: &str) {
        while let Some(line) = self.next_line().await {
            if line.contains(text) {
                return;
            }
        }
        panic!("no {text:?} in:\n{}", self.finish().await.1);
    }

    /// The exit code and all output.
    async fn finish(&mut self) -> (i32, String) {
        while self.next_line().await.is_some() {}
        self.child.stderr.take().unwrap().read_to_string(&mut self.output).await.unwrap();
        (self.child.wait().await.unwrap().code().unwrap(), self.output.clone())
    }

    async fn expect(&mut self, code: i32) -> String {
        let (actual, output) = self.finish().await;
        assert_eq!(actual, code, "{output}");
        output
    }

    async fn kill(mut self) {
        self.child.kill().await.unwrap();
    }
}

/// A standalone source and target, each with a client.
struct Sides {
    servers: [Server; 2],
    old: JetStream,
    new: JetStream,
}

impl Sides {
    async fn start() -> Self {
        Self::with(jetstream::CONFIG, jetstream::CONFIG).await
    }

    async fn with(old: &str, new: &str) -> Self {
        let servers = [Server::start(&old_target(), old).await, Server::start(&myelin(), new).await];
        Self {
            old: JetStream::connect(&servers[0]).await,
            new: JetStream::connect(&servers[1]).await,
            servers,
        }
    }

    fn migrate(&self, arguments: &[&str]) -> Run {
        Run::start(&url(&self.servers[0]), &url(&self.servers[1]), arguments)
    }

    /// Copies what the source has now, and leaves the copies staged.
    async fn copy(&self) {
        let mut run = self.migrate(&[]);
        run.await_line(READY).await;
        run.kill().await;
    }

    async fn cut_over(&self) -> String {
        self.migrate(&["--cutover"]).expect(0).await
    }
}

async fn info(js: &mut JetStream, stream: &str) -> Value {
    js.ok(&format!("STREAM.INFO.{stream}"), Value::Null).await
}

/// Every message of a stream, with sequence, time, subject, headers and payload.
async fn messages(js: &mut JetStream, stream: &str) -> Vec<Value> {
    let mut found: Vec<Value> = Vec::new();
    loop {
        let next = found.last().map_or(1, |last| last["seq"].as_u64().unwrap() + 1);
        let answer =
            js.api(&format!("STREAM.MSG.GET.{stream}"), &json!({"seq": next, "next_by_subj": ">"})).await;
        if answer["error"]["err_code"] == 10037 {
            return found;
        }
        assert!(answer["message"].is_object(), "{answer}");
        found.push(answer["message"].clone());
    }
}

async fn sequences(js: &mut JetStream, stream: &str) -> Vec<u64> {
    messages(js, stream).await.iter().map(|message| message["seq"].as_u64().unwrap()).collect()
}

async fn fill(js: &mut JetStream, subject: &str, count: usize) {
    for number in 0..count {
        js.publish(subject, &format!("{subject} {number}")).await;
    }
}

async fn await_messages(js: &mut JetStream, stream: &str, count: u64) {
    let what = format!("{stream} has {count} messages");
    js.until(&format!("STREAM.INFO.{stream}"), &what, |info| info["state"]["messages"] == count).await;
}

fn durable(name: &str) -> Value {
    json!({"durable_name": name, "ack_policy": "explicit", "ack_wait": 3_600_000_000_000_u64})
}

async fn fetched(js: &mut JetStream, stream: &str, consumer: &str) -> Vec<u64> {
    let batch = js.fetch(stream, consumer, 100).await;
    batch.iter().map(|message| jetstream::delivery(message).stream_sequence).collect()
}

fn assert_has(output: &str, text: &str) {
    assert!(output.contains(text), "no {text:?} in:\n{output}");
}
