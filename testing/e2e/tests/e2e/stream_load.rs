//! Publish load on a stream, and the check that every replica holds every acknowledged message.
//!
//! The publisher connects through the Service and sends a new number with each attempt. An attempt without an
//! ack may or may not be stored. An acknowledged one must be stored at the sequence that the ack named.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::{Value, json};

use crate::client::{Client, Event};
use crate::cluster::NatsCluster;
use crate::command::Background;
use crate::refusals::Refusals;
use crate::wait;

/// Name of the Stream resource, of the stream, and its subject.
pub(crate) const STREAM: &str = "load";
/// Pause between messages, which leaves CPU time for the cluster.
const PAUSE: Duration = Duration::from_millis(20);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
const LIMIT: Duration = Duration::from_secs(120);
/// Number of acks that count as progress.
const PROGRESS: usize = 50;
/// Messages per pull request.
const BATCH: usize = 500;

struct Ack {
    sequence: usize,
    payload: String,
    received: Instant,
}

/// A running publisher. Dropping it stops the publisher.
pub(crate) struct StreamLoad<'a> {
    cluster: &'a NatsCluster<'a>,
    address: String,
    stopping: Arc<AtomicBool>,
    publisher: Option<JoinHandle<Result<()>>>,
    incoming: Receiver<Ack>,
    acks: Vec<Ack>,
    _forward: Background,
}

impl<'a> StreamLoad<'a> {
    /// Creates the stream and returns once messages are being acknowledged.
    pub(crate) fn start(cluster: &'a NatsCluster<'a>, replicas: usize) -> Result<Self> {
        apply_stream(cluster, replicas)?;
        Self::resume(cluster)
    }

    /// The same for a stream that exists.
    pub(crate) fn resume(cluster: &'a NatsCluster<'a>) -> Result<Self> {
        let (forward, mut addresses) = cluster.forward_clients(&[cluster.service()])?;
        let address = addresses.remove(0);
        let stopping = Arc::new(AtomicBool::new(false));
        let (sender, incoming) = mpsc::channel();
        let publisher = Some(thread::spawn({
            let (address, user, password) = (address.clone(), cluster.user.clone(), cluster.password.clone());
            let (stopping, refusals) = (Arc::clone(&stopping), Refusals::new(cluster));
            move || publish(|| Client::connect(&address, &user, &password), refusals, &sender, &stopping)
        }));
        let mut load =
            Self { cluster, address, stopping, publisher, incoming, acks: Vec::new(), _forward: forward };
        load.await_progress()?;
        Ok(load)
    }

    /// Waits for acks that arrive after this call.
    pub(crate) fn await_progress(&mut self) -> Result<()> {
        self.acks.extend(self.incoming.try_iter());
        for _ in 0..PROGRESS {
            let Ok(ack) = self.incoming.recv_timeout(LIMIT) else {
                self.stop()?;
                bail!("publishes are not acknowledged");
            };
            self.acks.push(ack);
        }
        Ok(())
    }

    /// Changes `replicas` of the Stream resource and waits until they are all current.
    pub(crate) fn set_replicas(&mut self, replicas: usize) -> Result<()> {
        apply_stream(self.cluster, replicas)?;
        self.await_replicas(replicas)?;
        self.await_progress()
    }

    /// Waits until the stream has this many current replicas. Returns their pod names, leader first.
    pub(crate) fn await_replicas(&self, count: usize) -> Result<Vec<String>> {
        wait::until(&format!("the stream has {count} current replicas"), LIMIT, || {
            let info = stream_info(&mut self.connect()?)?;
            let group = &info["cluster"];
            let mut names = vec![group["leader"].as_str().context("no leader")?.to_owned()];
            for follower in group["replicas"].as_array().into_iter().flatten() {
                ensure!(follower["current"] == true, "{group}");
                names.extend(follower["name"].as_str().map(str::to_owned));
            }
            ensure!(names.len() == count, "{group}");
            Ok(names)
        })
    }

    /// Stops publishing, then makes each replica the leader in turn and compares its messages with the acks.
    pub(crate) fn verify(mut self, replicas: usize) -> Result<()> {
        self.await_progress()?;
        self.stop()?;
        self.verify_until(replicas, Instant::now()).map(drop)
    }

    /// Stops publishing.
    pub(crate) fn stop(&mut self) -> Result<()> {
        self.stopping.store(true, Ordering::SeqCst);
        if let Some(publisher) = self.publisher.take() {
            publisher.join().map_err(|_| anyhow!("the publisher panicked"))??;
        }
        self.acks.extend(self.incoming.try_iter());
        Ok(())
    }

    /// Compares every replica with the acks that had arrived at a time. Returns the number of acknowledged
    /// messages that the stream has, and the ack times of the later ones that it lacks.
    pub(crate) fn verify_until(&self, replicas: usize, time: Instant) -> Result<(usize, Vec<Instant>)> {
        let acks = &self.acks[..self.acks.partition_point(|ack| ack.received <= time)];
        ensure!(acks.len() >= PROGRESS, "only {} messages were acknowledged", acks.len());
        let mut stored = Vec::new();
        for server in self.await_replicas(replicas)? {
            stored = wait::until(&format!("{server} serves the stream"), LIMIT, || self.read_from(&server))?;
            for Ack { sequence, payload, .. } in acks {
                let found = stored.get(sequence - 1);
                ensure!(
                    found == Some(payload),
                    "{server} has {found:?} at sequence {sequence}, not {payload:?}"
                );
            }
        }
        let is_lost = |ack: &&Ack| stored.get(ack.sequence - 1) != Some(&ack.payload);
        let lost: Vec<_> = self.acks.iter().filter(is_lost).map(|ack| ack.received).collect();
        Ok((self.acks.len() - lost.len(), lost))
    }

    fn connect(&self) -> Result<Client> {
        Client::connect(&self.address, &self.cluster.user, &self.cluster.password)
    }

    /// All payloads in order, read while `server` is the leader.
    fn read_from(&self, server: &str) -> Result<Vec<String>> {
        let mut client = self.connect()?;
        if stream_info(&mut client)?["cluster"]["leader"] != server {
            let placement = json!({"placement": {"preferred": server}});
            client.request(&format!("$JS.API.STREAM.LEADER.STEPDOWN.{STREAM}"), &placement.to_string())?;
        }
        let info = stream_info(&mut client)?;
        ensure!(info["cluster"]["leader"] == server, "{}", info["cluster"]);
        let count: usize = serde_json::from_value(info["state"]["messages"].clone())?;
        read(&mut client, STREAM, count)
    }
}

impl Drop for StreamLoad<'_> {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::SeqCst);
    }
}

fn stream_info(client: &mut Client) -> Result<Value> {
    client.request(&format!("$JS.API.STREAM.INFO.{STREAM}"), "")
}

/// The resource of a file stream.
pub(crate) fn stream_resource(
    cluster: &NatsCluster<'_>,
    name: &str,
    subject: &str,
    replicas: usize,
) -> Value {
    json!({
        "apiVersion": "jetstream.nats.io/v1beta2", "kind": "Stream", "metadata": {"name": name},
        "spec": {
            "clusterRef": {"name": cluster.name},
            "name": name, "subjects": [subject], "storage": "file", "replicas": replicas,
        },
    })
}

/// Reads the first `count` payloads of a stream whose subject is its name.
pub(crate) fn read(client: &mut Client, stream: &str, count: usize) -> Result<Vec<String>> {
    let config = json!({"ack_policy": "none", "inactive_threshold": 60_000_000_000_u64});
    let request = json!({"stream_name": stream, "config": config}).to_string();
    let consumer = client.request(&format!("$JS.API.CONSUMER.CREATE.{stream}"), &request)?;
    let name = consumer["name"].as_str().context("the consumer has no name")?;
    let mut stored = Vec::with_capacity(count);
    while stored.len() < count {
        let batch = BATCH.min(count - stored.len());
        client.send_request(&format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{name}"), &batch.to_string())?;
        for _ in 0..batch {
            let is_stored = |event: &Event| matches!(event, Event::Message(subject, _) if subject == stream);
            if let Event::Message(_, payload) = client.await_event(Duration::from_secs(10), is_stored)? {
                stored.push(payload);
            }
        }
    }
    Ok(stored)
}

fn apply_stream(cluster: &NatsCluster<'_>, replicas: usize) -> Result<()> {
    cluster.kubernetes.apply(cluster.namespace, &stream_resource(cluster, STREAM, STREAM, replicas))?;
    cluster.kubectl(&["wait", "stream", STREAM, "--for=condition=Ready", "--timeout=120s"])?;
    Ok(())
}

fn publish(
    connect: impl Fn() -> Result<Client>,
    mut refusals: Refusals,
    acks: &Sender<Ack>,
    stopping: &AtomicBool,
) -> Result<()> {
    let mut connection = None;
    for number in (0_u64..).take_while(|_| !stopping.load(Ordering::SeqCst)) {
        let attempt = connection.take().map_or_else(&connect, Ok).and_then(|mut client| {
            let payload = number.to_string();
            let sequence = serde_json::from_value(client.request(STREAM, &payload)?["seq"].take())?;
            acks.send(Ack { sequence, payload, received: Instant::now() })?;
            Ok(client)
        });
        refusals.record(&attempt)?;
        connection = attempt.ok();
        wait::pause(if connection.is_some() { PAUSE } else { RECONNECT_PAUSE });
    }
    Ok(())
}
