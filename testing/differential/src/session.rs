//! One account's connection to one side, and the deliveries that it has received.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use testkit::jetstream::{delivery, header};
use testkit::jetstream_cluster::RECOVERY;
use testkit::{Client, Frame, Message, PATIENCE, Server};

use crate::document::{content, count};
use crate::step::{CONSUMERS, REPUBLISHED, STREAMS, Step};

pub(crate) const PASSWORD: &str = "p";
const POLL: Duration = Duration::from_millis(50);

/// What the client knows of one consumer.
#[derive(Default)]
pub(crate) struct Worker {
    /// The deliveries and statuses since the sides last agreed, each with its pull request.
    received: Vec<(String, Value)>,
    /// How many of them the last report had.
    reported: usize,
    /// The messages that each unfinished pull request still expects.
    pub(crate) open_pulls: BTreeMap<String, u64>,
    /// Ack subjects by stream sequence.
    pub(crate) unacknowledged: BTreeMap<u64, String>,
    pub(crate) consumer_sequence: u64,
    pub(crate) pin: Option<String>,
}

impl Worker {
    /// What each pull request has received.
    pub(crate) fn report(&mut self) -> Value {
        self.reported = self.received.len();
        let mut by_pull = BTreeMap::<&str, Vec<Value>>::new();
        self.received.iter().for_each(|(pull, entry)| by_pull.entry(pull).or_default().push(entry.clone()));
        Value::from_iter(by_pull)
    }

    pub(crate) fn forget_compared(&mut self) {
        self.received.drain(..std::mem::take(&mut self.reported));
    }

    /// The sequence and ack subject of the unacknowledged delivery that the step's field `delivery` selects.
    pub(crate) fn selected(&self, step: &Step) -> Option<(u64, String)> {
        let selected = self.unacknowledged.iter().cycle().nth(count(step.field("delivery")) as usize);
        selected.map(|(sequence, subject)| (*sequence, subject.clone()))
    }
}

pub(crate) struct Session {
    client: Client,
    pub(crate) user: String,
    /// The server's program and URL, for subcommands.
    pub(crate) program: PathBuf,
    pub(crate) url: String,
    /// Counts the requests. A late answer to an earlier one is dropped.
    requests: u64,
    pulls: u64,
    /// The last position that each copy has reported in each origin. A source of a restored origin reports none.
    pub(crate) positions: BTreeMap<(char, char), u64>,
    /// By `<stream>.<consumer>`.
    workers: BTreeMap<String, Worker>,
}

impl Session {
    pub(crate) async fn connect(server: &Server, user: String) -> Self {
        Self {
            client: subscribed(server, &user).await,
            program: server.target().binary.clone(),
            url: url(server, &user),
            user,
            requests: 0,
            pulls: 0,
            positions: BTreeMap::new(),
            workers: BTreeMap::new(),
        }
    }

    /// Replaces the connection, which abandons its pull requests.
    pub(crate) async fn reconnect(&mut self, server: &Server) {
        self.client = subscribed(server, &self.user).await;
        (self.program, self.url) = (server.target().binary.clone(), url(server, &self.user));
        self.workers.values_mut().for_each(|worker| worker.open_pulls.clear());
    }

    pub(crate) fn worker(&mut self, stream: char, consumer: &str) -> &mut Worker {
        self.workers.entry(format!("{stream}.{consumer}")).or_default()
    }

    /// A new inbox, whose messages [`Self::answer`] returns. Further tokens may follow it.
    pub(crate) fn inbox(&mut self) -> String {
        self.requests += 1;
        format!("answer.{}.r", self.requests)
    }

    pub(crate) async fn send(
        &mut self,
        subject: &str,
        reply: &str,
        headers: &str,
        body: &[u8],
    ) -> Result<()> {
        let line = match headers.len() {
            0 => format!("PUB {subject} {reply} {}\r\n", body.len()),
            length => format!("HPUB {subject} {reply} {length} {}\r\n{headers}", length + body.len()),
        };
        Ok(self.client.try_send(&[line.as_bytes(), body, b"\r\n"].concat()).await?)
    }

    pub(crate) async fn answer(&mut self) -> Result<Value> {
        let inbox = format!("answer.{}.", self.requests);
        loop {
            let message = self.frame().await?.message();
            if message.subject.starts_with(&inbox) {
                return Ok(content(&message));
            }
            self.record(&message);
        }
    }

    async fn frame(&mut self) -> Result<Frame> {
        let frame = self.client.next_within(PATIENCE).await.context("no answer")?;
        ensure!(frame.verb().ends_with("MSG"), "the server sent {}", frame.line());
        Ok(frame)
    }

    pub(crate) async fn request(&mut self, subject: &str, headers: &str, body: &[u8]) -> Result<Value> {
        let inbox = self.inbox();
        self.send(subject, &inbox, headers, body).await?;
        self.answer().await.with_context(|| subject.to_owned())
    }

    pub(crate) async fn api(&mut self, subject: &str, body: &Value) -> Result<Value> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.request(&format!("$JS.API.{subject}"), "", body.as_bytes()).await
    }

    /// Sends a pull request, and does not wait for its messages.
    pub(crate) async fn pull(&mut self, stream: char, consumer: &str, request: &Value) -> Result<()> {
        self.pulls += 1;
        self.pull_as(format!("pull{}", self.pulls), stream, consumer, request).await
    }

    async fn pull_as(&mut self, name: String, stream: char, consumer: &str, request: &Value) -> Result<()> {
        let inbox = format!("{name}.{stream}.{consumer}");
        self.worker(stream, consumer).open_pulls.insert(name, request["batch"].as_u64().unwrap_or(1));
        self.client.try_send(format!("SUB {inbox} {inbox}\r\n").as_bytes()).await?;
        let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{consumer}");
        self.send(&subject, &inbox, "", request.to_string().as_bytes()).await
    }

    /// Takes the pending messages that a migrated consumer repeats. They must be ones that are not acknowledged.
    pub(crate) async fn take_repeats(&mut self, stream: char, consumer: &str, info: &Value) -> Result<()> {
        let pending = count(&info["num_ack_pending"]) as usize;
        if pending > 0 && info["config"]["deliver_subject"].is_null() {
            let request = json!({"batch": pending, "group": info["config"]["priority_groups"][0].as_str().unwrap_or_default()});
            self.pull_as("repeats".to_owned(), stream, consumer, &request).await?;
        }
        while self.worker(stream, consumer).received.len() < pending {
            let frame =
                self.frame().await.with_context(|| format!("pending messages are not repeated: {info}"))?;
            self.record(&frame.message());
        }
        for (_, repeat) in self.worker(stream, consumer).received.drain(..pending) {
            ensure!(
                repeat["was_unacknowledged"] == true,
                "a pending message is skipped: {consumer} got {repeat}"
            );
        }
        Ok(())
    }

    fn record(&mut self, message: &Message) {
        let Some((pull, names)) = message.sid.split_once('.') else { return };
        let worker = self.workers.entry(names.to_owned()).or_default();
        let wanted = worker.open_pulls.remove(pull).unwrap_or(0);
        let mut entry = content(message);
        if names.ends_with(REPUBLISHED) {
            entry["subject"] = message.subject.as_str().into();
        } else if let Some(reply) = &message.reply {
            let numbers = delivery(message);
            entry["subject"] = message.subject.as_str().into();
            entry["delivery"] = json!({"sequence": numbers.stream_sequence, "attempt": numbers.deliveries, "number": numbers.consumer_sequence});
            entry["was_unacknowledged"] =
                worker.unacknowledged.insert(numbers.stream_sequence, reply.clone()).is_some().into();
            worker.consumer_sequence = numbers.consumer_sequence;
            worker.pin = header(&message.headers, "Nats-Pin-Id").map(str::to_owned);
            worker.open_pulls.extend((wanted > 1).then(|| (pull.to_owned(), wanted - 1)));
        }
        worker.received.push((pull.to_owned(), entry));
    }

    /// Returns once the stream has another leader.
    pub(crate) async fn step_down(&mut self, stream: char) -> Result<()> {
        let (subject, started) = (format!("STREAM.INFO.{stream}"), Instant::now());
        let former = self.api(&subject, &Value::Null).await?["cluster"]["leader"].take();
        let answer = self.api(&format!("STREAM.LEADER.STEPDOWN.{stream}"), &Value::Null).await?;
        ensure!(answer["success"] == true, "a stepdown is refused: {answer}");
        loop {
            tokio::time::sleep(POLL).await;
            let leader = self.api(&subject, &Value::Null).await?["cluster"]["leader"].take();
            if leader.is_string() && leader != former {
                return Ok(());
            }
            ensure!(started.elapsed() < RECOVERY, "no new leader: {stream} has {leader}");
        }
    }

    /// Takes a snapshot of a stream, and restores it through another session.
    pub(crate) async fn copy_stream(&mut self, stream: char, to: &mut Self) -> Result<()> {
        let snapshot =
            self.api(&format!("STREAM.SNAPSHOT.{stream}"), &json!({"deliver_subject": "snapshot"})).await?;
        ensure!(snapshot["error"].is_null(), "snapshot of {stream}: {snapshot}");
        let request = json!({"config": snapshot["config"], "state": snapshot["state"]});
        let restore = to.api(&format!("STREAM.RESTORE.{stream}"), &request).await?;
        let subject =
            restore["deliver_subject"].as_str().with_context(|| format!("restore of {stream}: {restore}"))?;
        // These streams are far smaller than the window, so no chunk needs an ack.
        loop {
            let frame = self.frame().await?;
            let chunk = if frame.verb() == "MSG" { frame.payload() } else { &[] };
            let answer = to.request(subject, "", chunk).await?;
            ensure!(answer["error"].is_null(), "restore of {stream}: {answer}");
            if chunk.is_empty() {
                return Ok(());
            }
        }
    }
}

pub(crate) fn url(server: &Server, user: &str) -> String {
    format!("nats://{user}:{PASSWORD}@{}", server.client_addr())
}

async fn subscribed(server: &Server, user: &str) -> Client {
    let mut client = Client::user(server, user, PASSWORD).await;
    let push = |stream| {
        let deliveries =
            CONSUMERS.map(|name| format!("SUB push.{stream}.{name} push.{stream}.{name}\r\n")).concat();
        format!("{deliveries}SUB {REPUBLISHED}.{stream}.> push.{stream}.{REPUBLISHED}\r\n")
    };
    client
        .send(format!("SUB answer.> answers\r\nSUB snapshot snapshot\r\n{}", STREAMS.map(push).concat()))
        .await;
    client
}
