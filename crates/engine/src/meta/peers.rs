//! Heartbeats between servers: liveness, and the witness check that precedes all other traffic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::jetstream::stream::Storage;

use super::{GROUP, Meta};
use crate::catalogue::{Amnesia, Boot, Lineage, Node, Profile};
use crate::cluster::Contact;
use crate::frame::{Body, Echo, Hello, VERSION, VERSIONS};
use crate::host::{Lane, Routes};
use crate::identity::{self, Witnesses};
use crate::input::MetaInput;
use crate::placement;
use crate::shared::Shared;
use crate::timeouts::ticks;

const HEARTBEAT_TICKS: u64 = 3;
/// Ticks that one WAL write may take before the server withdraws from Raft.
const STALL_TICKS: u64 = 100;
/// Ticks without a maintenance round after which a shard counts as blocked. A round is due every ten.
const BLOCKED_TICKS: u64 = 20;

/// One process of another JetStream server.
pub(super) struct Peer {
    pub(super) contact: Arc<Contact>,
    pub(super) hello: Hello,
    /// Its cluster, if it is reached through gateways or leafnodes.
    pub(super) remote_cluster: Option<String>,
    pub(super) first_tick: u64,
    pub(super) silent_ticks: u64,
    /// The silence after which it is offline. Fixed from then on, so that only a frame brings it back.
    silent_ticks_max: u64,
    /// The turn in which its last heartbeat arrived, by monotonic time.
    pub(super) greeted_at: Duration,
    /// This store has been checked against the peer's witness.
    is_self_verified: bool,
    /// The peer has checked its store against this server's witness.
    is_peer_verified: bool,
}

impl Peer {
    pub(super) fn is_heard(&self) -> bool {
        self.silent_ticks < self.silent_ticks_max
    }

    pub(super) fn is_online(&self) -> bool {
        self.is_heard() && self.hello.echo.is_some() && !self.hello.is_unavailable
    }

    pub(super) fn is_compatible(&self) -> bool {
        let (lowest, highest) = self.hello.profile.versions;
        (lowest..=highest).contains(&VERSION)
    }

    pub(super) fn is_verified(&self) -> bool {
        self.is_self_verified && self.is_peer_verified && self.is_compatible()
    }
}

#[derive(Default)]
pub(super) struct Peers {
    /// By server id. Only reachable servers.
    pub(super) all: BTreeMap<Arc<str>, Peer>,
    pub(super) routes: Routes,
    /// The tick at which each gateway was first seen connected.
    pub(super) gateways_since: BTreeMap<String, u64>,
    /// What Raft was last told about each server: its boot and `stopped_leaders`, or `None` if it is down.
    pub(super) reported: BTreeMap<Node, Option<(u64, u64)>>,
    /// The tick at which each server was last heard.
    pub(super) last_heard: BTreeMap<Node, u64>,
    /// Why the meta leader does not admit this server.
    pub(super) refusal: Option<String>,
    pub(super) is_saving: bool,
    pub(super) witnesses: Witnesses,
    saved_witnesses: Witnesses,
    sequence: u64,
    /// `WalStats::activity`, and for how many ticks that write has been running.
    wal_activity: (u64, u64),
    /// `ShardLoad::rounds` of each shard, and for how many ticks it has not changed.
    shard_rounds: Vec<(u64, u64)>,
}

impl Peers {
    pub(super) fn new(shared: &Shared) -> Self {
        if !shared.config.clustered {
            return Self::default();
        }
        let witnesses = identity::load_witnesses(&shared.storage);
        Self {
            routes: shared.host.routes(),
            shard_rounds: vec![(0, 0); shared.shards.len()],
            saved_witnesses: witnesses.clone(),
            witnesses,
            ..Self::default()
        }
    }

    pub(super) fn heard(&self) -> impl Iterator<Item = &Peer> {
        self.all.values().filter(|peer| peer.is_heard())
    }

    pub(super) fn is_wal_stalled(&self) -> bool {
        self.wal_activity.1 >= STALL_TICKS
    }

    fn collect_witnesses(&mut self) {
        for Peer { contact, hello, .. } in self.all.values() {
            let seen = Boot {
                number: hello.boot_number,
                id: hello.profile.boot,
                position: contact.position.load(Relaxed),
            };
            if seen.position > 0 {
                let known = self.witnesses.entry(hello.profile.store).or_insert(seen);
                if (seen.number, seen.position) > (known.number, known.position) {
                    *known = seen;
                }
            }
        }
    }
}

impl Meta {
    pub(super) fn refresh_routes(&mut self) {
        self.peers.collect_witnesses();
        let routes = self.shared.host.routes();
        self.peers.all.retain(|id, _| routes.peers.iter().any(|peer| peer.server_id == *id));
        self.peers.routes = routes;
        self.note_gateways();
        self.has_news = true;
    }

    pub(super) fn tick_peers(&mut self) {
        for peer in self.peers.all.values_mut() {
            peer.silent_ticks =
                if peer.contact.is_heard.swap(false, Relaxed) { 0 } else { peer.silent_ticks + 1 };
            if peer.silent_ticks < peer.silent_ticks_max {
                let ticks_max = ticks(self.shared.silence_timeout(peer.hello.node)).into();
                peer.silent_ticks_max = peer.silent_ticks.max(ticks_max);
            }
            self.has_news |= peer.silent_ticks == peer.silent_ticks_max;
        }
        let (activity, (before, ticks)) = (self.shared.wal.activity.load(Relaxed), self.peers.wal_activity);
        self.peers.wal_activity =
            (activity, if activity == before && activity % 2 == 1 { ticks + 1 } else { 0 });
        if self.peers.wal_activity.1 == STALL_TICKS {
            tracing::warn!(
                "JetStream: a WAL write has taken 10s; other servers take over until the disk responds"
            );
        }
        self.watch_shards();
        if self.ticks.is_multiple_of(HEARTBEAT_TICKS) {
            self.refresh_routes();
        }
    }

    /// Hibernating followers trust their leader while its server sends heartbeats. If its shard is blocked,
    /// they have to wake up and find that out.
    fn watch_shards(&mut self) {
        for (load, (rounds, ticks)) in self.shared.shard_loads.iter().zip(&mut self.peers.shard_rounds) {
            let before = std::mem::replace(rounds, load.rounds.load(Relaxed));
            *ticks = if *rounds == before { *ticks + 1 } else { 0 };
            if *ticks == BLOCKED_TICKS && self.shared.counters.leaders.load(Relaxed) > 0 {
                tracing::warn!(
                    "JetStream: a shard has been blocked for over 1s; other servers may take over its streams"
                );
                self.shared.counters.stopped_leaders.fetch_add(1, Relaxed);
            }
        }
    }

    /// This server's heartbeat, without the part about its receiver.
    pub(super) fn hello(&self) -> Hello {
        let (shared, identity, settings) = (&self.shared, &self.identity, self.shared.settings.load());
        let zone = settings.unique_tag.as_ref().and_then(|prefix| placement::zone(&settings.tags, prefix));
        let status = self.raft.status(GROUP).filter(|_| self.descriptor.has_joined());
        let has_amnesia = identity.has_pending_amnesia(&self.catalogue);
        // The next start would reuse the number of a run that is not on disk.
        let has_new_lineage = self.is_recorded && (has_amnesia || !self.is_registered());
        Hello {
            sequence: self.peers.sequence,
            profile: Profile {
                store: identity.store,
                name: shared.config.server_name.clone(),
                cluster: self.recorded_cluster_name(),
                is_extension: self.is_extension(),
                tags: settings.tags.clone(),
                zone: zone.unwrap_or_default().to_owned(),
                memory_max: settings.limits.memory_bytes_max,
                storage_max: settings.limits.storage_bytes_max,
                boot: identity.boot.id,
                started: shared.started.0,
                incarnation: identity.incarnation,
                versions: VERSIONS,
            },
            boot_number: identity.boot.number,
            cluster: identity.cluster,
            pinned_cluster: settings.cluster_id,
            node: identity.node,
            is_populated: self.is_populated(),
            electorate: self.catalogue.servers.electorate().len(),
            founder: self.founder(),
            lacks_connections: identity.cluster == 0 && !self.has_connections(),
            unlinked_accounts: self.peers.routes.unlinked_accounts.clone(),
            amnesia: if has_amnesia { identity.amnesia.clone() } else { Amnesia::ALL },
            lineage: if has_new_lineage { identity.lineage() } else { Lineage::default() },
            sightings: Vec::new(),
            retired_meta_replica: identity.is_meta_retired.then_some(identity.meta_replica),
            leads_meta: self.leader.is_some(),
            meta_log: status.map_or((0, self.catalogue.applied), |status| (status.last_term, status.last)),
            is_unavailable: self.peers.is_wal_stalled() || shared.wal.failure.get().is_some(),
            is_leaving: shared.is_leaving.load(Relaxed),
            stopped_leaders: shared.counters.stopped_leaders.load(Relaxed),
            leaders: shared.counters.leaders.load(Relaxed),
            memory_used: shared.usage.used.get(Storage::Memory),
            storage_used: shared.usage.used.get(Storage::File),
            clock: None,
            disk: shared.disk_state(),
            echo: None,
        }
    }

    pub(super) fn send_hellos(&mut self) {
        self.peers.collect_witnesses();
        self.peers.sequence += 1;
        let (system, header) = (self.shared.host.now(), self.shared.header(&self.shared.cluster.load()));
        let hello = Hello { clock: Some(self.time.report(system)), ..self.hello() };
        for routed in self.peers.routes.peers.iter().filter(|routed| routed.speaks_frames) {
            let echo =
                self.peers.all.get(&routed.server_id).filter(|peer| peer.is_heard()).map(|peer| Echo {
                    store: peer.hello.profile.store,
                    witness: self.peers.witnesses.get(&peer.hello.profile.store).copied(),
                    fork: self.find_fork(&peer.hello),
                    is_verified: peer.is_self_verified,
                    monotonic: peer.monotonic_at(system.monotonic),
                    admission: self.admission(peer),
                });
            let is_verified = self.peers.all.get(&routed.server_id).is_some_and(|peer| peer.is_self_verified);
            let sightings = if is_verified { Vec::new() } else { self.sightings() };
            let body = Body::Hello(Box::new(Hello { echo, sightings, ..hello.clone() })).encode();
            self.outgoing.send_frame(&routed.server_id, Lane::Control, &[&header.encode(body.len()), &body]);
        }
    }

    pub(super) fn receive_hello(&mut self, server_id: Arc<str>, position: u64, mut hello: Hello) {
        let Some(routed) = self.peers.routes.peers.iter().find(|peer| peer.server_id == server_id) else {
            return;
        };
        let remote_cluster = routed.remote_cluster.clone();
        if self.peers.all.get(&server_id).is_some_and(|peer| peer.hello.sequence >= hello.sequence) {
            return;
        }
        hello.echo.take_if(|echo| echo.store != self.identity.store);
        let known =
            self.peers.all.remove(&server_id).filter(|peer| peer.hello.profile.store == hello.profile.store);
        let mut peer = known.unwrap_or_else(|| Peer {
            contact: Arc::new(Contact {
                server_id: Arc::clone(&server_id),
                is_heard: false.into(),
                position: 0.into(),
            }),
            hello: Hello::default(),
            remote_cluster: None,
            first_tick: self.ticks,
            silent_ticks: 1,
            silent_ticks_max: 1,
            greeted_at: Duration::ZERO,
            is_self_verified: false,
            is_peer_verified: false,
        });
        let summary = |peer: &Peer| {
            let Hello { cluster, founder, is_leaving, stopped_leaders, .. } = peer.hello;
            (
                peer.is_heard(),
                peer.is_online(),
                peer.is_verified(),
                cluster,
                founder,
                is_leaving,
                stopped_leaders,
            )
        };
        let before = summary(&peer);
        peer.remote_cluster = remote_cluster;
        if let Some(echo) = &hello.echo {
            peer.is_self_verified = peer.is_self_verified || self.verify_store(&peer, &hello);
            peer.is_peer_verified |= echo.is_verified;
        }
        self.has_news |= self.leader.is_some() && hello.cluster == 0;
        peer.silent_ticks_max = ticks(self.shared.silence_timeout(hello.node)).into();
        (peer.hello, peer.silent_ticks, peer.greeted_at) = (hello, 0, self.now.monotonic);
        if peer.is_verified() {
            peer.contact.position.fetch_max(position, Relaxed);
            self.accept_admission(&peer.hello);
        }
        let has_changed = before != summary(&peer);
        self.peers.all.insert(server_id, peer);
        self.has_news |= has_changed;
    }

    pub(super) fn save_identity(&mut self) -> bool {
        let saved = self.identity.save(&self.shared.storage);
        let is_saved = saved.inspect_err(|error| tracing::error!("JetStream: {error}")).is_ok();
        self.is_recorded |= is_saved;
        is_saved
    }

    pub(super) fn save_witnesses(&mut self) {
        self.peers.collect_witnesses();
        if self.is_current() {
            let servers = &self.catalogue.servers;
            self.peers
                .witnesses
                .retain(|store, _| servers.iter().any(|server| server.profile.store == *store));
        }
        if self.peers.is_saving || self.peers.witnesses == self.peers.saved_witnesses {
            return;
        }
        (self.peers.is_saving, self.peers.saved_witnesses) = (true, self.peers.witnesses.clone());
        let (shared, witnesses) = (Arc::clone(&self.shared), self.peers.witnesses.clone());
        self.shared.host.spawn(Box::new(move || {
            identity::save_witnesses(&shared.storage, &witnesses);
            shared.meta.push(MetaInput::WitnessesSaved);
        }));
    }
}
