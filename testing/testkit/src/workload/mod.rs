//! Load on a JetStream cluster that continues through faults, with a history checker.
//!
//! Clients on every server publish with message ids and retry, delete messages, work off a queue with
//! confirmed acks, and update one key by compare-and-set. A request without a response may or may not have
//! taken effect. At the end each replica is made leader in turn and compared with the history.

mod clients;
mod ledger;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::history::base64;
use crate::jetstream_cluster::{JetStreamCluster, recovers};
use crate::server::Server;
use crate::wait::PATIENCE;
use crate::wire::Wire;
use clients::{Client, Role};
use ledger::{Contents, Ledger};

/// A stream with limits retention, on the subjects `LOG.*`.
pub const LOG: &str = "LOG";
/// A work queue with the consumer `w`.
pub const WORK: &str = "WORK";
/// A stream that keeps the last value of one key.
pub const REGISTER: &str = "REGISTER";
/// All streams under load.
pub const STREAMS: [&str; 3] = [LOG, WORK, REGISTER];

/// Successful rounds per kind of client that count as progress.
const PROGRESS: u64 = 5;
/// Gets in flight while reading a stream.
const READ_AHEAD: u64 = 8;
const NO_MESSAGE: u64 = 10037;
const SECOND: u64 = 1_000_000_000;

/// What the clients have observed.
#[derive(Debug, Default)]
struct Record {
    ledgers: BTreeMap<&'static str, Ledger>,
    rounds: BTreeMap<Role, u64>,
    /// Clients run at full rate only while a test waits for them, which is right before each fault.
    is_awaited: bool,
    last_errors: BTreeMap<Role, String>,
}

#[derive(Debug, Clone, Default)]
struct Shared(Arc<Mutex<Record>>);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Record> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ledger<T>(&self, stream: &'static str, with: impl FnOnce(&mut Ledger) -> T) -> T {
        with(self.lock().ledgers.entry(stream).or_default())
    }
}

/// The running clients and their history.
pub struct Workload {
    shared: Shared,
    clients: JoinSet<()>,
    storage: &'static str,
}

impl Workload {
    /// Creates the streams, starts clients on every server and waits for their first results.
    pub async fn start(cluster: &JetStreamCluster, storage: &'static str, replicas: usize) -> Self {
        let mut workload = Self { shared: Shared::default(), clients: JoinSet::new(), storage };
        for stream in STREAMS {
            cluster.api(0, &format!("STREAM.CREATE.{stream}"), &workload.config(stream, replicas)).await;
        }
        let config = json!({"durable_name": "w", "ack_policy": "explicit", "ack_wait": 2 * SECOND});
        cluster
            .api(0, "CONSUMER.DURABLE.CREATE.WORK.w", &json!({"stream_name": WORK, "config": config}))
            .await;
        for server in cluster.servers() {
            for role in Role::ALL {
                workload.clients.spawn(Client::new(workload.shared.clone()).run(role, server.client_addr()));
            }
        }
        workload.await_progress().await;
        workload
    }

    /// Adds a client on every server that reads the key by direct gets, none of which may return a replaced value.
    pub async fn read_directly(&mut self, cluster: &JetStreamCluster) {
        for server in cluster.servers() {
            self.clients.spawn(Client::new(self.shared.clone()).run(Role::Reader, server.client_addr()));
        }
        self.await_progress_of(&[Role::Reader]).await;
    }

    fn config(&self, stream: &str, replicas: usize) -> Value {
        json!({
            "name": stream, "subjects": [format!("{stream}.*")], "storage": self.storage,
            "num_replicas": replicas, "duplicate_window": 3600 * SECOND,
            "retention": if stream == WORK { "workqueue" } else { "limits" },
            "max_msgs_per_subject": if stream == REGISTER { 1 } else { -1 }, "allow_direct": stream == REGISTER,
        })
    }

    /// Changes the number of replicas of all streams and waits for the result.
    pub async fn scale(&self, cluster: &JetStreamCluster, replicas: usize) {
        for stream in STREAMS {
            cluster.api(0, &format!("STREAM.UPDATE.{stream}"), &self.config(stream, replicas)).await;
        }
        for stream in STREAMS {
            assert_eq!(cluster.await_replicas(0, stream).await.len(), replicas);
        }
    }

    /// Waits until every kind of client has had several more successes.
    pub async fn await_progress(&self) {
        let has_readers = self.shared.lock().rounds.contains_key(&Role::Reader);
        self.await_progress_of(&Vec::from_iter(
            Role::ALL.into_iter().chain(has_readers.then_some(Role::Reader)),
        ))
        .await;
    }

    async fn await_progress_of(&self, roles: &[Role]) {
        let rounds = |role| self.shared.lock().rounds.get(&role).copied().unwrap_or(0);
        self.shared.lock().is_awaited = true;
        for (role, before) in Vec::from_iter(roles.iter().map(|role| (*role, rounds(*role)))) {
            recovers(&format!("{role:?} clients make progress"), async || {
                let last_error = self.shared.lock().last_errors.get(&role).cloned().unwrap_or_default();
                if rounds(role) >= before + PROGRESS { Ok(()) } else { Err(last_error) }
            })
            .await;
        }
        self.shared.lock().is_awaited = false;
    }

    /// Adds this many MiB of large messages to [`LOG`]. Unless `keep` is set, each MiB is purged again.
    pub async fn fill(&self, server: &Server, mebibytes: usize, keep: bool) {
        let mut client = Client::new(self.shared.clone());
        for _ in 0..mebibytes {
            recovers("large messages are stored", async || {
                client.fill(server.client_addr(), keep).await.map_err(|error| error.to_string())
            })
            .await;
        }
    }

    /// Stops the clients.
    pub async fn stop(&mut self) {
        self.clients.abort_all();
        while let Some(ended) = self.clients.join_next().await {
            assert!(ended.is_err_and(|error| error.is_cancelled()), "a client failed");
        }
    }

    /// Waits for a healthy cluster that makes progress, stops the clients and checks every replica.
    pub async fn verify(mut self, cluster: &JetStreamCluster) {
        cluster.await_healthy().await;
        self.await_progress().await;
        self.stop().await;
        for stream in STREAMS {
            let replicas = cluster.await_replicas(0, stream).await;
            for at in &replicas {
                self.verify_replica(cluster, stream, *at).await;
            }
            if cluster[0].target().is_myelin() {
                cluster.assert_same_digest(stream, &replicas).await;
            }
            eprintln!(
                "{stream}: {} acknowledged, none lost",
                self.shared.ledger(stream, |ledger| ledger.len())
            );
        }
    }

    /// Makes one replica the leader and compares its messages with the history. Stop the clients first.
    pub async fn verify_replica(&self, cluster: &JetStreamCluster, stream: &'static str, at: usize) {
        let contents = recovers(&format!("{stream} can be read from n{at}"), async || {
            cluster.move_leader(stream, at).await;
            let contents = read(&cluster[at], stream).await.map_err(|error| error.to_string())?;
            let leader = cluster.stream_leader(at, stream).await;
            if leader == at { Ok(contents) } else { Err(format!("n{leader} took over")) }
        })
        .await;
        let violations = self.shared.ledger(stream, |ledger| ledger.check(&contents, stream == REGISTER));
        assert!(violations.is_empty(), "{stream} on n{at}: {}", violations.join("; "));
    }
}

/// Reads all messages from the leader.
async fn read(server: &Server, stream: &str) -> io::Result<Contents> {
    let mut wire = Wire::login(server.client_addr(), None).await?;
    let (subject, mut contents) = (format!("$JS.API.STREAM.MSG.GET.{stream}"), Contents::new());
    let mut is_end = false;
    while !is_end {
        let next = contents.last_key_value().map_or(1, |(sequence, _)| sequence + 1);
        for sequence in next..next + READ_AHEAD {
            wire.publish(&subject, "get", "", &json!({"seq": sequence, "next_by_subj": ">"}).to_string())
                .await?;
        }
        for _ in 0..READ_AHEAD {
            let response = tokio::time::timeout(PATIENCE, wire.message()).await??;
            match stored(&response.json()?)? {
                Some((sequence, body)) => _ = contents.insert(sequence, body),
                None => is_end = true,
            }
        }
    }
    Ok(contents)
}

/// The sequence and body, without padding, in the response to a get.
fn stored(response: &Value) -> io::Result<Option<(u64, String)>> {
    if response["error"]["err_code"] == NO_MESSAGE {
        return Ok(None);
    }
    let message = &response["message"];
    let sequence = message["seq"].as_u64().ok_or_else(|| io::Error::other(response.to_string()))?;
    let data = base64(message["data"].as_str().unwrap_or_default());
    Ok(Some((sequence, String::from_utf8_lossy(data.trim_ascii_end()).into_owned())))
}
