//! Starts a cluster in place of a single JetStream server, so that single-server tests exercise R3 streams.

use std::time::Duration;

use serde_json::{Map, Value};

use super::adapter::Adapter;
use super::{Builder, Server, known};
use crate::target::Topology;
use crate::wait::poll;

/// Bound for forming the cluster on a loaded machine.
const READY_WITHIN: Duration = Duration::from_secs(90);
const POLL_EVERY: Duration = Duration::from_millis(100);
/// Log lines per server that a failed test prints.
const LOG_LINES: usize = 10;

impl Builder {
    pub(super) fn is_replicated(&self) -> bool {
        self.target.topology != Topology::Single
            && self.config.as_ref().is_some_and(|config| config.contains("jetstream"))
    }

    pub(super) async fn start_replicated(self) -> Server {
        let holds_replicas = self.target.topology == Topology::R3Member;
        let mut peers = Vec::new();
        for number in 0..if holds_replicas { 2 } else { 3 } {
            peers.push(self.member(&format!("server_name: peer{number}"), &peers).start_process().await);
        }
        let is_named = self.config.as_ref().is_some_and(|config| config.contains("server_name"));
        let name = if is_named { "" } else { "server_name: js" };
        let tags = if holds_replicas { "" } else { "server_tags: [\"!jetstream\"]" };
        let mut server = self.member(&format!("{name}\n{tags}"), &peers).start_process().await;
        server.adapter = Some(Adapter::start(known(server.ports.bound.client, "client")).await);
        server.peers = peers;
        server.await_peers().await;
        server
    }

    fn member(&self, lines: &str, earlier: &[Server]) -> Self {
        let routes =
            Vec::from_iter(earlier.iter().map(|peer| format!("\"nats-route://{}\"", peer.cluster_addr())));
        let cluster = "name: r3, listen: \"127.0.0.1:%CLUSTER_PORT%\", no_advertise: true";
        let config_suffix = format!("\n{lines}\ncluster {{ {cluster}, routes: [{}] }}\n", routes.join(", "));
        Self { config_suffix, monitoring: true, ..self.clone() }
    }
}

impl Server {
    /// The other servers of a replicated topology.
    pub fn peers(&self) -> &[Self] {
        &self.peers
    }

    /// Waits until all servers are routed to each other, are in the meta group and have current replicas.
    pub(super) async fn await_peers(&mut self) {
        if self.peers.is_empty() {
            return;
        }
        for peer in &mut self.peers {
            peer.await_ready().await;
        }
        let peers = self.peers.len() as u64;
        poll("the cluster is ready", READY_WITHIN, POLL_EVERY, async || {
            for server in self.peers.iter().chain([&*self]) {
                let (health, varz) = (server.get("/healthz").await, server.get_json("/varz").await);
                let meta = &server.get_json("/jsz").await["meta_cluster"];
                // Each pair of servers has a pool of routes and one for the system account.
                let routes = peers * (varz["cluster"]["pool_size"].as_u64().unwrap_or(0) + 1);
                // Only the leader knows the progress of the others.
                let is_current = meta["leader"] != varz["server_name"]
                    || meta["replicas"].as_array().into_iter().flatten().all(|peer| peer["current"] == true);
                if health.status != 200
                    || meta["cluster_size"] != peers + 1
                    || !is_current
                    || varz["routes"] != routes
                {
                    return Err(format!("{} {meta}, {} routes", health.body, varz["routes"]));
                }
            }
            Ok(())
        })
        .await;
    }

    /// Waits until every replica has applied its log. Like a single server, it then replays nothing after a clean stop.
    pub(crate) async fn await_applied(&self) {
        if self.peers.is_empty() {
            return;
        }
        for server in self.peers.iter().chain([self]) {
            let jsz = server.get_json("/jsz?accounts=true").await;
            let accounts = jsz["account_details"].as_array().into_iter().flatten();
            for account in accounts.filter_map(|account| account["id"].as_str()) {
                let is_applied = |raftz: &Value| {
                    let mut groups = raftz[account].as_object().into_iter().flat_map(Map::values);
                    groups.all(|group| group["applied"] == group["pindex"])
                };
                server.await_json(&format!("/raftz?acc={account}"), "the logs are applied", is_applied).await;
            }
        }
    }

    #[expect(clippy::print_stderr, reason = "explains a failed test")]
    pub(super) fn show_cluster_logs(&self) {
        if !std::thread::panicking() {
            return;
        }
        for (number, log) in self.peers.iter().map(Self::log).enumerate() {
            let skipped = log.lines().count().saturating_sub(LOG_LINES);
            log.lines().skip(skipped).for_each(|line| eprintln!("peer{number}: {line}"));
        }
    }
}
