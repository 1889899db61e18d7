//! A JetStream cluster of real processes whose routes can be partitioned.
//!
//! Servers are named `n0`, `n1` and so on, in cluster `c1`. Clients without credentials use the account
//! [`ACCOUNT`]; user `sys` with password `sys` is in the system account. Every route runs through a proxy.

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::proxy::Proxy;
use crate::server::{Builder, Server};
use crate::target::{Target, Topology};
use crate::wait::poll;
use crate::wire::Wire;

/// The account with JetStream.
pub const ACCOUNT: &str = "$G";
/// The default configuration of each server, apart from its name and `cluster` block.
pub const CONFIG: &str = "jetstream { store_dir: \"%DIR%/js\" }\n";
/// Adds the system user and leaves other clients in the global account.
pub const ACCOUNTS: &str = "accounts { $SYS { users: [{user: sys, password: sys}] } }\n";

/// Bound for elections and catch-up on a loaded machine.
pub const RECOVERY: Duration = Duration::from_secs(90);
const POLL_EVERY: Duration = Duration::from_millis(50);
/// The default pool, and the route of the system account.
const ROUTES_PER_PEER: usize = 4;
/// Log lines per server that a failed test prints.
const LOG_LINES: usize = 40;

/// Runs the proxies, so that a test that blocks its own thread does not stall the routes.
static NETWORK: LazyLock<Runtime> = LazyLock::new(|| {
    let built = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    built.unwrap_or_else(|error| panic!("proxy runtime: {error}"))
});

/// Retries `probe` for as long as a cluster may take to recover.
pub async fn recovers<T>(what: &str, probe: impl AsyncFnMut() -> Result<T, String>) -> T {
    poll(what, RECOVERY, POLL_EVERY, probe).await
}

/// The servers and the network between them.
pub struct JetStreamCluster {
    servers: Vec<Server>,
    /// By dialing and accepting server.
    links: BTreeMap<(usize, usize), Proxy>,
    /// The address that servers advertise. It refuses connections, so gossip cannot bypass a partition.
    dead_end: Proxy,
}

impl JetStreamCluster {
    /// Starts `size` servers and waits until they have formed a meta group.
    pub async fn start(target: &Target, size: usize) -> Self {
        Self::start_with(target, size, |_| format!("{CONFIG}{ACCOUNTS}")).await
    }

    /// The same with a configuration per server, which replaces [`CONFIG`] and [`ACCOUNTS`].
    pub async fn start_with(target: &Target, size: usize, config: impl Fn(usize) -> String) -> Self {
        let mut cluster = Self::plan(size).await;
        for at in 0..size {
            cluster.add(target, &config(at)).await;
        }
        // A cluster can be healthy before the routes of its accounts are open, and then loses answers.
        for server in &cluster.servers {
            let is_whole = |routez: &Value| routez["num_routes"] == ROUTES_PER_PEER * (size - 1);
            server.await_json("/routez", "all routes are open", is_whole).await;
        }
        cluster.await_healthy().await;
        cluster
    }

    /// Waits until servers that have routes of their own have formed a meta group. They cannot be partitioned.
    pub async fn of(servers: Vec<Server>) -> Self {
        let mut cluster = Self::plan(0).await;
        cluster.servers = servers;
        cluster.await_healthy().await;
        cluster
    }

    /// Prepares the network for `size` servers without starting any.
    pub async fn plan(size: usize) -> Self {
        let proxy = async || {
            let spawned = NETWORK.spawn(Proxy::waiting()).await;
            let proxy = spawned.unwrap_or_else(|error| panic!("proxy: {error}"));
            proxy.refuse(true);
            proxy
        };
        let mut links = BTreeMap::new();
        for from in 0..size {
            for to in (0..size).filter(|to| *to != from) {
                links.insert((from, to), proxy().await);
            }
        }
        Self { servers: Vec::new(), links, dead_end: proxy().await }
    }

    /// Starts the next planned server and does not wait for it to join.
    pub async fn add(&mut self, target: &Target, config: &str) {
        // A member is one process, whatever the topology of the suite.
        let (at, target) = (self.servers.len(), Target { topology: Topology::Single, ..target.clone() });
        let server = Builder::new(&target).config(self.config(at, config)).monitoring().start().await;
        for (_, link) in self.links.iter().filter(|((_, to), _)| *to == at) {
            link.forward_to(server.cluster_addr());
            link.refuse(false);
        }
        self.servers.push(server);
    }

    /// Takes in a further server that has routes of its own, and does not wait for it to join.
    pub fn adopt(&mut self, server: Server) {
        self.servers.push(server);
    }

    /// Adds a server's name and `cluster` block to `config`, for example for a reload.
    pub fn config(&self, at: usize, config: &str) -> String {
        let links = self.links.iter().filter(|((from, _), _)| *from == at);
        let routes = Vec::from_iter(links.map(|(_, link)| format!("\"nats-route://{}\"", link.address())));
        format!(
            "server_name: n{at}\n{config}\ncluster {{\n  name: c1\n  listen: \"127.0.0.1:%CLUSTER_PORT%\"\n  \
             advertise: \"{}\"\n  routes: [{}]\n}}\n",
            self.dead_end.address(),
            routes.join(", ")
        )
    }

    /// All servers that were started, running or not.
    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// A server's `store_dir` under [`CONFIG`].
    pub fn store_dir(&self, at: usize) -> PathBuf {
        self[at].dir().join("js")
    }

    /// Kills all servers at the same moment.
    pub async fn kill_all(&mut self) {
        self.servers.iter().for_each(|server| server.signal(crate::Signal::KILL));
        for server in &mut self.servers {
            server.await_exit().await;
        }
    }

    /// Restarts these servers as another program, one at a time.
    pub async fn upgrade(&mut self, servers: impl IntoIterator<Item = usize>, target: &Target) {
        for at in servers {
            self[at].stop().await;
            self[at].restart_as(target).await;
            self.await_healthy().await;
        }
    }

    /// Cuts a server off from the others. Its clients stay connected.
    pub fn isolate(&self, at: usize) {
        for (_, link) in self.links.iter().filter(|((from, to), _)| *from == at || *to == at) {
            link.refuse(true);
            link.cut();
        }
    }

    /// Ends all partitions.
    pub fn heal(&self) {
        self.links.values().for_each(|link| link.refuse(false));
    }

    /// Waits until every server is a current member of the meta group and passes the full health check.
    pub async fn await_healthy(&self) {
        recovers("the cluster is healthy", async || {
            let mut current = None;
            for (at, server) in self.servers.iter().enumerate() {
                let health = server.get("/healthz").await;
                if health.status != 200 {
                    return Err(format!("n{at}: {}", health.body));
                }
                let meta = &server.get_json("/jsz").await["meta_cluster"];
                if leader_of(meta) == Some(at) {
                    current = current_members(meta);
                }
            }
            (current == Some(self.servers.len())).then_some(()).ok_or_else(|| format!("members: {current:?}"))
        })
        .await;
    }

    /// The meta leader according to server `via`.
    pub async fn meta_leader(&self, via: usize) -> usize {
        recovers("there is a meta leader", async || {
            let meta = &self[via].get_json("/jsz").await["meta_cluster"];
            leader_of(meta).ok_or_else(|| meta.to_string())
        })
        .await
    }

    /// Sends `$JS.API.<subject>` once through server `via`. Error responses and timeouts are `Err`.
    pub async fn try_api(&self, via: usize, subject: &str, body: &Value) -> Result<Value, String> {
        self.request(via, None, subject, body).await
    }

    /// The same in the system account.
    pub async fn try_system_api(&self, via: usize, subject: &str, body: &Value) -> Result<Value, String> {
        self.request(via, Some(("sys", "sys")), subject, body).await
    }

    /// Repeats an idempotent API request until it succeeds.
    pub async fn api(&self, via: usize, subject: &str, body: &Value) -> Value {
        recovers(subject, async || self.try_api(via, subject, body).await).await
    }

    async fn request(
        &self,
        via: usize,
        login: Option<(&str, &str)>,
        subject: &str,
        body: &Value,
    ) -> Result<Value, String> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let asked = async {
            let mut wire = Wire::login(self[via].client_addr(), login).await?;
            wire.request(&format!("$JS.API.{subject}"), "", &body).await
        };
        let response = asked.await.map_err(|error| format!("{subject} through n{via}: {error}"))?;
        // Without a leader, a replica answers stream info with its own state, which may be old.
        let is_stale = subject.starts_with("STREAM.INFO.")
            && response["cluster"]["replicas"].is_array()
            && response["cluster"]["leader"].is_null();
        if response.get("error").is_some() || is_stale { Err(response.to_string()) } else { Ok(response) }
    }

    /// The leader of a stream, asked through server `via`.
    pub async fn stream_leader(&self, via: usize, stream: &str) -> usize {
        recovers(&format!("{stream} has a leader"), async || {
            let info = self.try_api(via, &format!("STREAM.INFO.{stream}"), &Value::Null).await?;
            leader_of(&info["cluster"]).ok_or_else(|| info.to_string())
        })
        .await
    }

    /// Waits until a stream has exactly its configured replicas, all current, and returns their servers.
    pub async fn await_replicas(&self, via: usize, stream: &str) -> Vec<usize> {
        recovers(&format!("the replicas of {stream} are current"), async || {
            let info = self.try_api(via, &format!("STREAM.INFO.{stream}"), &Value::Null).await?;
            let group = &info["cluster"];
            if current_members(group).is_none_or(|count| info["config"]["num_replicas"] != count) {
                return Err(group.to_string());
            }
            let followers = followers(group).iter().filter_map(|replica| number(&replica["name"]));
            Ok(leader_of(group).into_iter().chain(followers).collect())
        })
        .await
    }

    /// Asks a stream's leader to step down until server `to` leads.
    pub async fn move_leader(&self, stream: &str, to: usize) {
        let body = json!({"placement": {"preferred": format!("n{to}")}});
        recovers(&format!("n{to} leads {stream}"), async || {
            let leader = self.stream_leader(to, stream).await;
            if leader == to {
                return Ok(());
            }
            self.try_api(to, &format!("STREAM.LEADER.STEPDOWN.{stream}"), &body).await?;
            Err(format!("n{leader} leads"))
        })
        .await;
    }

    /// Waits until these replicas have applied the same index, and requires equal digests. Myelin only.
    pub async fn assert_same_digest(&self, stream: &str, replicas: &[usize]) {
        let subject = format!("SERVER.DIGEST.{ACCOUNT}.{stream}");
        recovers(&format!("the replicas of {stream} reach the same index"), async || {
            let mut answers = Vec::new();
            for at in replicas {
                answers.push(self.try_system_api(*at, &subject, &Value::Null).await?);
            }
            let agree =
                |key| answers.iter().all(|answer| !answer[key].is_null() && answer[key] == answers[0][key]);
            if !agree("applied") {
                return Err(json!(answers).to_string());
            }
            assert!(agree("digest"), "replicas {replicas:?} of {stream} differ: {}", json!(answers));
            Ok(())
        })
        .await;
    }
}

impl Index<usize> for JetStreamCluster {
    type Output = Server;

    fn index(&self, at: usize) -> &Server {
        &self.servers[at]
    }
}

impl IndexMut<usize> for JetStreamCluster {
    fn index_mut(&mut self, at: usize) -> &mut Server {
        &mut self.servers[at]
    }
}

impl Drop for JetStreamCluster {
    fn drop(&mut self) {
        for (at, server) in self.servers.iter().enumerate().filter(|_| std::thread::panicking()) {
            let log = server.log();
            let lines = Vec::from_iter(log.lines().filter(|line| !line.to_lowercase().contains("route")));
            eprintln!("log of n{at}:\n{}", lines[lines.len().saturating_sub(LOG_LINES)..].join("\n"));
        }
    }
}

fn number(name: &Value) -> Option<usize> {
    name.as_str()?.strip_prefix('n')?.parse().ok()
}

fn leader_of(group: &Value) -> Option<usize> {
    number(&group["leader"])
}

fn followers(group: &Value) -> &[Value] {
    group["replicas"].as_array().map_or(&[], Vec::as_slice)
}

/// The size of a Raft group, if it has a leader and every follower is current.
fn current_members(group: &Value) -> Option<usize> {
    leader_of(group)?;
    let followers = followers(group);
    followers.iter().all(|replica| replica["current"] == true).then_some(followers.len() + 1)
}
