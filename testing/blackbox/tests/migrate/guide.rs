//! A three-server cluster under load is migrated by the commands of `docs/guides/migrate.md`.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::Wire;
use testkit::jetstream::{JetStream, delivery, headers, is_status};
use testkit::jetstream_cluster::{JetStreamCluster, recovers};

use super::{READY, Run, durable, myelin, old_target, url};

const GUIDE: &str = include_str!("../../../../docs/guides/migrate.md");
const STREAMS: [&str; 3] = ["ORDERS", "JOBS", "KV_state"];
const KEYS: u64 = 10;
const PACE: Duration = Duration::from_millis(10);

/// The arguments of the guide's commands, in order.
fn commands() -> Vec<Vec<&'static str>> {
    let lines = GUIDE.lines().filter_map(|line| line.trim().strip_prefix("myelin migrate"));
    lines.map(|line| line.split_whitespace().take_while(|word| *word != "#").collect()).collect()
}

fn subject(stream: &str, number: u64) -> String {
    if stream == "KV_state" { format!("$KV.state.{}", number % KEYS) } else { stream.to_owned() }
}

/// What the clients were told.
#[derive(Default)]
struct Ledger {
    /// For each stream, the numbers that were acknowledged, by sequence.
    stored: RefCell<BTreeMap<&'static str, BTreeMap<u64, u64>>>,
    /// Jobs that the worker received on the source, and those whose ack was confirmed.
    received: RefCell<BTreeSet<u64>>,
    confirmed: RefCell<BTreeSet<u64>>,
    is_worker_stopped: Cell<bool>,
    is_over: Cell<bool>,
}

impl Ledger {
    /// Waits until every publisher has further acks.
    async fn await_progress(&self) {
        let counts = || STREAMS.map(|name| self.stored.borrow().get(name).map_or(0, BTreeMap::len));
        let before = counts();
        recovers("every publisher makes progress", async || {
            let is_ahead = counts().iter().zip(before).all(|(now, before)| *now >= before + 30);
            is_ahead.then_some(()).ok_or_else(|| format!("{:?}", counts()))
        })
        .await;
    }

    /// Publishes until the end. After any failure it tries the next server of either cluster.
    async fn publish(&self, stream: &'static str, servers: &[SocketAddr]) {
        let (mut number, mut pace) = (0, tokio::time::interval(PACE));
        for address in servers.iter().cycle() {
            pace.tick().await;
            let Ok(mut wire) = Wire::login(*address, None).await else { continue };
            while !self.is_over.get() {
                let text = number.to_string();
                let ack =
                    wire.request(&subject(stream, number), &headers(&[("Nats-Msg-Id", &text)]), &text).await;
                let Some(sequence) = ack.ok().and_then(|ack| ack["seq"].as_u64()).filter(|seq| *seq > 0)
                else {
                    break;
                };
                let earlier = self.stored.borrow_mut().entry(stream).or_default().insert(sequence, number);
                assert_eq!(earlier, None, "sequence {sequence} of {stream} was acknowledged twice");
                number += 1;
                pace.tick().await;
            }
            if self.is_over.get() {
                return;
            }
        }
    }

    /// Works on the source until it is stopped, and leaves every seventh job unacknowledged.
    async fn work(&self, address: SocketAddr) {
        let mut pace = tokio::time::interval(PACE);
        while !self.is_worker_stopped.get() {
            let Ok(mut wire) = Wire::login(address, None).await else { continue };
            while !self.is_worker_stopped.get() {
                pace.tick().await;
                let pull =
                    wire.publish("$JS.API.CONSUMER.MSG.NEXT.JOBS.C", "pull", "", r#"{"no_wait":true}"#);
                let (Ok(()), Ok(job)) = (pull.await, wire.response().await) else { break };
                if is_status(&job) || delivery(&job).stream_sequence.is_multiple_of(7) {
                    continue;
                }
                let sequence = delivery(&job).stream_sequence;
                self.received.borrow_mut().insert(sequence);
                let ack = wire.publish(job.reply.as_deref().unwrap(), "ack", "", "");
                let (Ok(()), Ok(answer)) = (ack.await, wire.response().await) else { break };
                self.confirmed.borrow_mut().extend((!is_status(&answer)).then_some(sequence));
            }
        }
    }
}

async fn create_streams(old: &JetStreamCluster) {
    for config in [
        json!({"name": "ORDERS", "num_replicas": 3}),
        json!({"name": "JOBS", "num_replicas": 3, "retention": "workqueue"}),
        json!({"name": "KV_state", "num_replicas": 3, "subjects": ["$KV.state.>"], "max_msgs_per_subject": 1}),
    ] {
        let name = config["name"].as_str().unwrap();
        old.api(0, &format!("STREAM.CREATE.{name}"), &config).await;
        let mut consumer = durable("C");
        consumer["max_ack_pending"] = (-1).into();
        old.api(0, &format!("CONSUMER.CREATE.{name}.C"), &json!({"stream_name": name, "config": consumer}))
            .await;
    }
}

/// The numbers that a stream's consumer delivers on the target, by sequence.
async fn drain(new: &JetStreamCluster, stream: &str) -> BTreeMap<u64, u64> {
    let (mut js, mut found) = (JetStream::connect(&new[0]).await, BTreeMap::new());
    let info = new.api(0, &format!("CONSUMER.INFO.{stream}.C"), &Value::Null).await;
    // Pending acks that were migrated are delivered again.
    let count = (info["num_pending"].as_u64().unwrap() + info["num_ack_pending"].as_u64().unwrap()) as usize;
    while found.len() < count {
        let batch = js.fetch_wait(stream, "C", count - found.len()).await;
        assert!(!batch.is_empty(), "{stream} has delivered {} of {count} messages", found.len());
        found.extend(
            batch
                .iter()
                .map(|message| (delivery(message).stream_sequence, message.payload.parse::<u64>().unwrap())),
        );
    }
    found
}

async fn assert_nothing_is_lost(ledger: &Ledger, new: &JetStreamCluster) {
    for stream in STREAMS {
        let (found, stored) = (drain(new, stream).await, ledger.stored.borrow()[stream].clone());
        let needed =
            stored.iter().rev().take(if stream == "KV_state" { KEYS as usize - 1 } else { usize::MAX });
        for (sequence, number) in needed {
            if stream == "JOBS" && ledger.confirmed.borrow().contains(sequence) {
                assert_eq!(found.get(sequence), None, "finished job {sequence} came back");
            } else if stream != "JOBS" || !ledger.received.borrow().contains(sequence) {
                assert_eq!(found.get(sequence), Some(number), "sequence {sequence} of {stream}");
            }
        }
        assert!(stream != "KV_state" || found.len() == KEYS as usize, "old values came back: {found:?}");
        new.assert_same_digest(stream, &new.await_replicas(0, stream).await).await;
    }
    assert!(!ledger.confirmed.borrow().is_empty(), "the worker finished no job");
}

#[tokio::test]
async fn a_cluster_under_load_is_migrated_without_losing_an_acknowledged_message() {
    migrate_under_load(&[]).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_the_migration_survives_the_loss_of_a_server_on_each_side() {
    migrate_under_load(&[1]).await;
}

/// The command is killed while it follows and while it cuts over. `lost` are servers that both sides lose meanwhile.
async fn migrate_under_load(lost: &[usize]) {
    let (source, target) = (old_target(), myelin());
    let (mut old, mut new) =
        tokio::join!(JetStreamCluster::start(&source, 3), JetStreamCluster::start(&target, 3));
    create_streams(&old).await;
    let urls = |cluster: &JetStreamCluster| Vec::from_iter(cluster.servers().iter().map(url)).join(",");
    let (from, to, commands) = (urls(&old), urls(&new), commands());
    let [dry_run, follow, cutover] = [0, 1, 2].map(|at| &commands[at]);
    let servers = Vec::from_iter(old.servers().iter().chain(new.servers()).map(testkit::Server::client_addr));
    let ledger = Ledger::default();
    let (worker_done, await_worker) = tokio::sync::oneshot::channel();
    let work = async {
        ledger.work(servers[0]).await;
        worker_done.send(()).unwrap();
    };
    let migrate = async {
        ledger.await_progress().await;
        Run::start(&from, &to, dry_run).expect(0).await;
        let mut run = Run::start(&from, &to, follow);
        run.await_line(READY).await;
        for at in lost {
            old[*at].kill().await;
            new[*at].kill().await;
        }
        ledger.await_progress().await;
        run.kill().await;
        for at in lost {
            old[*at].restart().await;
            new[*at].restart().await;
        }
        let mut following = Run::start(&from, &to, follow);
        following.await_line(READY).await;
        ledger.await_progress().await;

        ledger.is_worker_stopped.set(true);
        await_worker.await.unwrap();
        let mut run = Run::start(&from, &to, cutover);
        run.await_line("Fencing the source").await;
        recovers("a stream is fenced", async || {
            let info = old.try_api(0, "STREAM.INFO.ORDERS", &Value::Null).await?;
            (info["config"]["subjects"] != json!(["ORDERS"])).then_some(()).ok_or_else(|| info.to_string())
        })
        .await;
        run.kill().await;
        Run::start(&from, &to, cutover).expect(0).await;
        following.expect(0).await;
        ledger.await_progress().await;
        ledger.is_over.set(true);
    };
    let [first, second, third] = STREAMS.map(|stream| Box::pin(ledger.publish(stream, &servers)));
    tokio::join!(Box::pin(migrate), Box::pin(work), first, second, third);
    assert_nothing_is_lost(&ledger, &new).await;
}
