//! Composes and sends this server's heartbeats.

use std::sync::atomic::Ordering::Relaxed;

use api::jetstream::stream::Storage;
use budget::Purpose;

use super::admission::Admissions;
use super::cluster_time::{self, ClusterTime};
use super::context::Context;
use super::formation::Formation;
use super::member::Member;
use super::peers::Peers;
use super::watchdog::Watchdog;
use super::witnesses::WitnessFile;
use super::{store_check, upgrade};
use crate::base::host::Lane;
use crate::base::room::Room;
use crate::catalogue::{Amnesia, Lineage, Profile, ServerState};
use crate::peer::frame::{Body, Echo, Hello, VERSION};
use crate::planning::placement;
use crate::planning::rebalancing::Offer;
use crate::runtime::shared::Shared;

pub(super) const HEARTBEAT_TICKS: u64 = 3;
/// Rebalancing leaves one part in this many of a server's limits free, so that the streams can grow.
const HEADROOM_PART: u64 = 5;
/// New replicas leave one part in this many of the memory budget to clients.
const MEMORY_RESERVE_PART: u64 = 8;
/// Space for the WAL, unwritten blocks and the margin of a full volume, in WAL segments.
const OVERHEAD_SEGMENTS: u64 = 12;

/// The bytes that leaders may send to this server before its next heartbeat.
fn room(shared: &Shared, storage: Storage) -> u64 {
    let max = shared.settings.load().limits.bytes_max(storage);
    let allowed = max.saturating_sub(shared.usage.used.get(storage));
    if storage == Storage::Memory || shared.config.reserve.is_none() {
        return allowed;
    }
    // The WAL takes a second copy of each message, until it has reached its size.
    let free = shared.wal.volume_free.load(Relaxed);
    allowed.min(free.saturating_sub(OVERHEAD_SEGMENTS * shared.config.wal.segment_bytes).max(free / 3))
}

/// The memory that new replicas may take, including the copies of their indexes.
fn memory_room(shared: &Shared) -> u64 {
    let (budget, memory) = (shared.settings.load().limits.memory_budget, &shared.usage.memory);
    let copies = memory.charged.state().saturating_sub(memory.charged.get(Purpose::MemoryStreams)) / 2;
    memory.free(budget).saturating_sub(copies).saturating_sub(budget / MEMORY_RESERVE_PART)
}

/// The bytes that rebalancing may add to this server.
fn rebalancing_room(shared: &Shared, storage: Storage) -> u64 {
    let (settings, usage) = (shared.settings.load(), &shared.usage);
    let used = usage.used.get(storage);
    let (total_max, total) = match storage {
        Storage::File => {
            (settings.limits.indexed_storage_bytes_max, used + usage.disk_overhead.load(Relaxed))
        }
        Storage::Memory => (settings.limits.memory_budget, usage.memory.charged.state()),
    };
    let room = |max: u64, used: u64| (max - max / HEADROOM_PART).saturating_sub(used);
    let allowed = room(settings.limits.bytes_max(storage), used).min(room(total_max, total));
    match storage {
        Storage::File if usage.is_disk_low.load(Relaxed) => 0,
        // The limit may exceed the volume.
        Storage::File if shared.config.reserve.is_some() => {
            allowed.min(room(shared.wal.volume_free.load(Relaxed).saturating_add(used), used))
        }
        Storage::File | Storage::Memory => allowed,
    }
}

/// This server's heartbeat, without its number, its clocks and the part about its receiver.
pub(super) fn own_hello(cx: &Context, member: &Member, peers: &Peers, watchdog: &Watchdog) -> Hello {
    let (shared, identity, settings) = (&cx.shared, &member.identity, cx.shared.settings.load());
    let formation = Formation::new(cx, member, peers);
    let zone = settings.unique_tag.as_ref().and_then(|prefix| placement::zone(&settings.tags, prefix));
    let has_amnesia = member.has_pending_amnesia();
    // The next start would reuse the number of a run that is not on disk.
    let has_new_lineage = identity.is_recorded() && (has_amnesia || !member.is_registered());
    Hello {
        sequence: 0,
        profile: Profile {
            store: identity.store,
            name: shared.config.server_name.clone(),
            cluster: formation.links.recorded_cluster_name(),
            is_extension: formation.links.is_extension,
            tags: settings.tags.clone(),
            zone: zone.unwrap_or_default().to_owned(),
            memory_max: settings.limits.memory_bytes_max,
            storage_max: settings.limits.storage_bytes_max,
            boot: identity.boot.id,
            started: shared.cluster.started().0,
            incarnation: identity.incarnation,
            versions: (VERSION, shared.config.supported_version.0),
        },
        uptime: cx.now.monotonic.saturating_sub(cx.started),
        boot_number: identity.boot.number,
        cluster: identity.cluster,
        pinned_cluster: settings.cluster_id,
        node: identity.node,
        is_populated: member.is_populated(),
        electorate: member.group.catalogue.servers.electorate().len(),
        founder: formation.founder(),
        lacks_connections: identity.cluster == 0 && !formation.has_connections(),
        unlinked_accounts: peers.routes.unlinked_accounts.clone(),
        amnesia: if has_amnesia { identity.amnesia.clone() } else { Amnesia::ALL },
        lineage: if has_new_lineage { identity.lineage() } else { Lineage::default() },
        sightings: Vec::new(),
        retired_meta_replica: identity.is_meta_retired.then_some(identity.meta_replica),
        leads_meta: member.leader.is_some(),
        meta_log: member.group.log_end(),
        epoch: Some(member.group.catalogue.epoch()),
        is_ephemeral: settings.is_ephemeral,
        is_unavailable: watchdog.is_wal_stalled() || shared.wal.failure.get().is_some(),
        is_leaving: shared.cluster.is_leaving(),
        stopped_leaders: shared.counters.stopped_leaders.load(Relaxed),
        leaders: shared.counters.leaders.load(Relaxed),
        memory_used: shared.usage.used.get(Storage::Memory),
        storage_used: shared.usage.used.get(Storage::File),
        clock: None,
        disk: shared.disk_state(),
        room: Room::new(|storage| room(shared, storage)),
        memory_room: Some(memory_room(shared)),
        rebalancing: settings.rebalance.map(|settings| Offer {
            settings,
            file_room: rebalancing_room(shared, Storage::File),
            memory_room: rebalancing_room(shared, Storage::Memory),
        }),
        finalization: upgrade::own_finalization(cx),
        echo: None,
    }
}

/// Sends `own` to every peer, with this server's clocks and its knowledge of that peer.
pub(super) fn send(
    cx: &mut Context,
    member: &Member,
    peers: &Peers,
    witnesses: &WitnessFile,
    time: &ClusterTime,
    own: Hello,
) {
    let (system, header) = (cx.shared.host.now(), cx.shared.transport.header(&cx.shared.cluster.load()));
    let hello = Hello { clock: Some(time.report(system)), ..own };
    let view = cx.shared.cluster.load_full();
    let progress = |node| member.leader.as_ref()?.rebalancer.progress(view.cluster_of(node)).cloned();
    let servers = &member.group.catalogue.servers;
    let is_replaced = |store| {
        servers.iter().any(|server| server.profile.store == store && server.state == ServerState::Replaced)
    };
    let waiting_stream = |node| view.waiting_streams.iter().find(|stream| stream.nodes.contains(&node));
    let admissions =
        member.leader.is_some().then(|| Admissions::new(cx, &member.identity, &member.group, peers));
    for routed in peers.routes.peers.iter().filter(|routed| routed.speaks_frames) {
        let peer = peers.all.get(&routed.server_id);
        let echo = peer.filter(|peer| peer.is_heard()).map(|peer| Echo {
            store: peer.hello.profile.store,
            witness: witnesses.get(peer.hello.profile.store),
            fork: store_check::find_fork(member, &peer.hello),
            is_verified: peer.is_self_verified,
            monotonic: cluster_time::monotonic_of(peer, system.monotonic),
            admission: admissions.as_ref().and_then(|own| own.answer(servers, peer)),
            replaced_in: is_replaced(peer.hello.profile.store).then_some(servers.version),
            waiting_stream: waiting_stream(peer.hello.node).map(|stream| stream.problem.clone()),
            rebalance: progress(peer.hello.node),
        });
        let is_verified = peer.is_some_and(|peer| peer.is_self_verified);
        let sightings = if is_verified { Vec::new() } else { store_check::sightings(member, witnesses) };
        let body = Body::Hello(Box::new(Hello { echo, sightings, ..hello.clone() })).encode();
        cx.outgoing.send_frame(&routed.server_id, Lane::Control, &[&header.encode(body.len()), &body]);
    }
}
