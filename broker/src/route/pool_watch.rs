//! Reports the peers whose pool of connections stays incomplete.
//!
//! Pools are incomplete for a moment at every start and reload. The connections to a server that is gone time out one
//! by one. Neither is a fault of this server, so a gap counts only if it lasts, and while the peer answers PINGs.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use protocol::client::encode::PING;

use crate::bus::Slot;
use crate::route::RouteService;

const TICK: Duration = Duration::from_secs(1);
/// Ticks after which a gap is reported.
const GRACE_TICKS: u32 = 15;
/// Ticks without input after which the peer may be gone.
const SILENCE_TICKS: u32 = 5;

/// A running peer to which connections are missing.
#[derive(Debug, Clone)]
pub struct IncompletePool {
    server_id: String,
    name: String,
    missing: Vec<Slot>,
}

impl IncompletePool {
    /// Whether a shared connection is missing. Replication can take another one, and the pinned accounts of two
    /// servers differ during a rollout that changes them.
    pub fn is_unhealthy(&self) -> bool {
        self.missing.iter().any(|slot| matches!(slot, Slot::Pool(_)))
    }
}

impl std::fmt::Display for IncompletePool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let missing = Vec::from_iter(self.missing.iter().map(|slot| match slot {
            Slot::Pool(index) => format!("connection {index}"),
            Slot::Account(name) => format!("the connection of account {name:?}"),
            Slot::Replication => "the connection for replication".to_owned(),
        }));
        write!(
            f,
            "The route pool to server {:?} lacks {}, so messages may be lost; make its route address lead to that \
             server alone, and give both the same cluster.accounts",
            self.name,
            missing.join(", ")
        )
    }
}

/// The time for which a pool has been incomplete.
#[derive(Debug, Default)]
struct Gap {
    ticks: u32,
    reads: u64,
    silent_ticks: u32,
}

impl Gap {
    /// Counts a tick, with the reads of a remaining connection. Returns whether the gap is a fault.
    fn tick(&mut self, reads: u64) -> bool {
        self.ticks = self.ticks.saturating_add(1);
        let is_silent = std::mem::replace(&mut self.reads, reads) == reads;
        self.silent_ticks = if is_silent { self.silent_ticks.saturating_add(1) } else { 0 };
        self.ticks > GRACE_TICKS && self.silent_ticks < SILENCE_TICKS
    }
}

/// Runs until the task is aborted.
pub(super) async fn run(service: Arc<RouteService>) {
    let mut gaps = HashMap::<String, Gap>::new();
    loop {
        tokio::time::sleep(TICK).await;
        let (mut before, mut pools) = (std::mem::take(&mut gaps), Vec::new());
        for link in service.bus.links.one_per_peer("") {
            let (server_id, missing) =
                (&link.agreement.peer_id, service.bus.links.empty_slots(&link.agreement.peer_id));
            if missing.is_empty() {
                continue;
            }
            let gap =
                gaps.entry(server_id.clone()).or_insert_with(|| before.remove(server_id).unwrap_or_default());
            if gap.tick(link.reads()) {
                pools.push(IncompletePool {
                    server_id: server_id.clone(),
                    name: link.agreement.peer_name.clone(),
                    missing,
                });
            }
            if gap.ticks >= GRACE_TICKS {
                link.out.append(PING);
                link.out.flush();
            }
        }
        let reported = std::mem::replace(&mut *service.incomplete_pools.lock(), pools.clone());
        let is_among = |pool: &IncompletePool, all: &[IncompletePool]| {
            all.iter().any(|own| own.server_id == pool.server_id)
        };
        for pool in pools.iter().filter(|pool| !is_among(pool, &reported)) {
            tracing::warn!("{pool}");
        }
        for pool in reported.iter().filter(|pool| !gaps.contains_key(&pool.server_id)) {
            if service.bus.links.is_connected(&pool.server_id) {
                tracing::info!("The route pool to server {:?} is complete again", pool.name);
            }
        }
    }
}
