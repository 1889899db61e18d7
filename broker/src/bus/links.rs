//! The registry of peers and their connections.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use config::options::{Options, RoutePool};
use parking_lot::{Mutex, RwLock};
use protocol::error::CloseReason;
use protocol::info::{Info, SubjectPermission};
use tokio::sync::watch;

use super::Link;
use super::duplicates::Duplicates;
use super::frames::{FrameHandler, Lane, PeerInfo};
use super::layout::{Layout, Slot};
use crate::base::Identity;
use crate::bus::Account;

/// A server that this one has connections to.
#[derive(Debug, Clone)]
struct Peer {
    slots: BTreeMap<Slot, Arc<Link>>,
    layout: Layout,
    info: Info,
}

/// The cluster name and its source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterName {
    /// Name.
    pub name: String,
    /// Whether the name was generated. A configured name takes precedence.
    pub dynamic: bool,
}

/// Reason why a connection cannot be registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conflict {
    /// The slot already has a connection.
    Duplicate,
    /// Another server has the same name.
    ServerName,
    /// This server is shutting down.
    Stopping,
}

/// Links to all peers.
#[derive(Debug)]
pub struct Links {
    /// The names that two running servers claim.
    pub duplicates: Duplicates,
    peers: RwLock<HashMap<String, Peer>>,
    name: RwLock<ClusterName>,
    /// Set at shutdown, before the connections are closed. No connection is registered afterwards.
    stopping: AtomicBool,
    /// Counts changes of `peers`, for those who wait for one.
    changes: watch::Sender<u64>,
    own_id: String,
    had_peers: AtomicBool,
    own_name: String,
    /// Configured routes by `host:port`, with the ID of the server last found there.
    configured: Mutex<HashMap<String, Option<String>>>,
    /// The system account's connection. It carries little traffic, so control frames prefer it.
    control_slot: Option<Slot>,
    frame_handler: OnceLock<Arc<dyn FrameHandler>>,
    /// Serializes calls of `peer_changed`, so that the last call reports the current state.
    notifying: Mutex<()>,
}

impl Links {
    /// No links yet.
    pub fn new(options: &Options, identity: &Identity) -> Self {
        let configured = options.cluster.as_ref().and_then(|cluster| cluster.name.clone());
        let dynamic = configured.is_none();
        // The server ID serves as the generated name.
        let name = configured.unwrap_or_else(|| identity.id.clone());
        let routes = options.cluster.iter().flat_map(|cluster| &cluster.routes);
        Self {
            duplicates: Duplicates::default(),
            peers: RwLock::default(),
            name: RwLock::new(ClusterName { name, dynamic }),
            configured: Mutex::new(routes.map(|url| (url.authority(), None)).collect()),
            stopping: AtomicBool::new(false),
            changes: watch::Sender::new(0),
            frame_handler: OnceLock::new(),
            notifying: Mutex::new(()),
            own_id: identity.id.clone(),
            control_slot: options.system_account_name().map(|name| Slot::Account(name.to_owned())),
            had_peers: AtomicBool::new(false),
            own_name: identity.name.clone(),
        }
    }

    /// Name of the cluster.
    pub fn cluster_name(&self) -> String {
        self.name.read().name.clone()
    }

    /// Name of the cluster and where it comes from.
    pub fn name(&self) -> ClusterName {
        self.name.read().clone()
    }

    /// Changes the cluster name and closes the connections that were opened under the old one.
    pub fn rename(&self, name: ClusterName) {
        *self.name.write() = name;
        self.close_all(CloseReason::ClusterNameConflict);
    }

    /// The configured layout.
    pub fn wanted_layout(&self, options: &Options) -> Layout {
        let Some(cluster) = &options.cluster else { return Layout::default() };
        let RoutePool::Size(size) = cluster.pool else { return Layout::default() };
        let mut pinned: std::collections::BTreeSet<String> =
            cluster.pinned_accounts.iter().cloned().collect();
        // The system account never waits behind the traffic of others.
        pinned.extend(options.system_account_name().map(ToOwned::to_owned));
        Layout { pool: Some(size.get()), pinned, has_replication: options.jetstream.enabled }
    }

    /// Registers a connection after its handshake. Returns whether the peer is new.
    pub fn add(&self, route: &Arc<Link>, info: &Info) -> Result<bool, Conflict> {
        let agreement = &route.agreement;
        let mut peers = self.peers.write();
        if self.stopping.load(Ordering::Acquire) {
            return Err(Conflict::Stopping);
        }
        let same_name = |(id, peer): (&String, &Peer)| {
            *id != agreement.peer_id && peer.info.server_name == agreement.peer_name && !self.is_replaced(id)
        };
        let is_own_name = agreement.peer_name == self.own_name;
        if !route.solicited && (is_own_name || peers.iter().any(same_name)) {
            return Err(Conflict::ServerName);
        }
        let is_new = !peers.contains_key(&agreement.peer_id);
        let peer = peers.entry(agreement.peer_id.clone()).or_insert_with(|| Peer {
            slots: BTreeMap::new(),
            layout: agreement.layout.clone(),
            info: info.clone(),
        });
        if let Some(existing) = peer.slots.get(&agreement.slot)
            && !existing.out.is_closing()
        {
            if !self.newcomer_wins(existing, route) {
                return Err(Conflict::Duplicate);
            }
            existing.out.abort(CloseReason::DuplicateRoute);
        }
        self.had_peers.store(true, Ordering::Relaxed);
        peer.slots.insert(agreement.slot.clone(), Arc::clone(route));
        peer.layout = agreement.layout.clone();
        drop(peers);
        self.changes.send_modify(|count| *count += 1);
        Ok(is_new)
    }

    /// The id of this server's JetStream cluster, or of the one that it is configured to join.
    pub fn cluster_id(&self) -> Option<u64> {
        self.frame_handler()?.cluster_id()
    }

    /// Whether a peer has announced that id too.
    pub fn has_same_cluster_id(&self, peer_id: &str) -> bool {
        let theirs = self.peers.read().get(peer_id).and_then(|peer| peer.info.myelin_cluster_id);
        theirs.is_some() && theirs == self.cluster_id()
    }

    /// Whether another JetStream store has replaced that of a connected server.
    pub fn is_replaced(&self, peer_id: &str) -> bool {
        self.frame_handler().is_some_and(|handler| handler.is_replaced(peer_id))
    }

    /// Resolves a simultaneous dial: both servers keep the connection dialled by the smaller ID.
    fn newcomer_wins(&self, existing: &Link, newcomer: &Link) -> bool {
        if existing.solicited == newcomer.solicited {
            return false;
        }
        let own_is_smaller = self.own_id < newcomer.agreement.peer_id;
        newcomer.solicited == own_is_smaller
    }

    /// Takes a connection out. True if it was the peer's last.
    pub fn remove(&self, route: &Link) -> bool {
        let mut peers = self.peers.write();
        let Some(peer) = peers.get_mut(&route.agreement.peer_id) else { return false };
        if peer.slots.get(&route.agreement.slot).is_some_and(|current| current.id == route.id) {
            peer.slots.remove(&route.agreement.slot);
        }
        let last = peer.slots.is_empty();
        if last {
            peers.remove(&route.agreement.peer_id);
        }
        drop(peers);
        self.changes.send_modify(|count| *count += 1);
        last
    }

    /// The first slot without a connection.
    pub fn missing_slot(&self, peer_id: &str, wanted: &Layout) -> Option<Slot> {
        let peers = self.peers.read();
        let Some(peer) = peers.get(peer_id) else { return Some(Slot::Pool(0)) };
        let taken = |slot: &Slot| peer.slots.get(slot).is_some_and(|route| !route.out.is_closing());
        let layout = if peer.layout.pool.is_some() { &peer.layout } else { wanted };
        let slots = if peer.layout.pool.is_none() { vec![Slot::Pool(0)] } else { layout.slots() };
        slots.into_iter().find(|slot| !taken(slot))
    }

    /// The negotiated slots of a peer that have no connection.
    pub fn empty_slots(&self, peer_id: &str) -> Vec<Slot> {
        let peers = self.peers.read();
        let Some(peer) = peers.get(peer_id) else { return Vec::new() };
        peer.layout.slots().into_iter().filter(|slot| !peer.slots.contains_key(slot)).collect()
    }

    /// Whether the peer dialled the first connection, and so dials the others too.
    pub fn is_led_by_peer(&self, peer_id: &str) -> bool {
        let peers = self.peers.read();
        let first = peers.get(peer_id).and_then(|peer| peer.slots.get(&Slot::Pool(0)));
        first.is_some_and(|route| !route.solicited)
    }

    /// Whether any connection to that server exists.
    pub fn is_connected(&self, peer_id: &str) -> bool {
        self.peers.read().contains_key(peer_id)
    }

    /// Subscribes to changes of the peers. Subscribe before reading their state to avoid missing a change.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// All connections.
    pub fn all(&self) -> Vec<Arc<Link>> {
        self.peers.read().values().flat_map(|peer| peer.slots.values().cloned()).collect()
    }

    /// The connections that carry accounts. Monitoring lists only these as routes, as tools expect the count that
    /// `pool_size` and `accounts` imply.
    pub fn routes(&self) -> Vec<Arc<Link>> {
        let mut links = self.all();
        links.retain(|link| link.agreement.slot != Slot::Replication);
        links
    }

    /// The connections that carry only replication.
    pub fn replication(&self) -> Vec<Arc<Link>> {
        self.peers.read().values().filter_map(|peer| peer.slots.get(&Slot::Replication).cloned()).collect()
    }

    /// The import and export permissions that a peer has announced.
    pub fn permissions(&self, peer_id: &str) -> [Option<SubjectPermission>; 2] {
        let peers = self.peers.read();
        peers
            .get(peer_id)
            .map(|peer| [peer.info.import.clone(), peer.info.export.clone()])
            .unwrap_or_default()
    }

    /// One connection of every peer but `except`.
    pub fn one_per_peer(&self, except: &str) -> Vec<Arc<Link>> {
        let peers = self.peers.read();
        let others = peers.iter().filter(|(id, _)| *id != except);
        others.filter_map(|(_, peer)| peer.slots.values().next().cloned()).collect()
    }

    /// Number of peers.
    pub fn peer_count(&self) -> usize {
        self.peers.read().len()
    }

    /// Stores a peer's new INFO. Returns whether its client URLs changed.
    pub fn update_peer(&self, peer_id: &str, info: Info) -> bool {
        let mut peers = self.peers.write();
        let Some(peer) = peers.get_mut(peer_id) else { return false };
        let changed = peer.info.connect_urls != info.connect_urls
            || peer.info.ws_connect_urls != info.ws_connect_urls
            || peer.info.ldm != info.ldm;
        let has_new_cluster_id = peer.info.myelin_cluster_id != info.myelin_cluster_id;
        peer.info = info;
        drop(peers);
        if has_new_cluster_id {
            self.notify_peer_changed(peer_id);
        }
        changed
    }

    /// Announces an account's interest on the connections that carry it. Idempotent.
    pub fn attach_account(&self, account: &Account) {
        for route in self.all().into_iter().filter(|route| route.carries(account.name())) {
            account.interest.attach(account.name(), Arc::clone(&route) as _);
        }
    }

    /// The open connection that carries an account to the server with this hash.
    pub(super) fn by_hash(&self, hash: &[u8], account: &str) -> Option<Arc<Link>> {
        let peers = self.peers.read();
        let mut all = peers.values().flat_map(|peer| peer.slots.values());
        all.find(|link| link.hash == hash && link.carries(account) && !link.out.is_closing()).cloned()
    }

    /// Whether any peer has connected since the start.
    pub(super) fn had_peers(&self) -> bool {
        self.had_peers.load(Ordering::Relaxed)
    }

    /// Adds the client URLs of peers that are not in lame duck mode, without duplicates.
    pub(super) fn add_client_urls(&self, urls: &mut Vec<String>, select: fn(&Info) -> &[String]) {
        let peers = self.peers.read();
        for url in peers.values().filter(|peer| !peer.info.ldm).flat_map(|peer| select(&peer.info)) {
            if !urls.contains(url) {
                urls.push(url.clone());
            }
        }
    }

    /// The gateway addresses that the peers advertise.
    pub fn gateway_addresses(&self) -> Vec<String> {
        let peers = self.peers.read();
        peers.values().map(|peer| peer.info.gateway_url.clone()).filter(|url| !url.is_empty()).collect()
    }

    /// The open connection in one slot of a peer.
    pub fn get(&self, server_id: &str, slot: &Slot) -> Option<Arc<Link>> {
        self.peers.read().get(server_id)?.slots.get(slot).filter(|link| !link.out.is_closing()).cloned()
    }

    /// All connected peers.
    pub fn peers(&self) -> Vec<PeerInfo> {
        let describe = |(id, peer): (&String, &Peer)| PeerInfo {
            server_id: id.clone(),
            name: peer.info.server_name.clone(),
            jetstream: peer.info.jetstream,
            domain: Some(peer.info.domain.clone()).filter(|domain| !domain.is_empty()),
            speaks_frames: peer.slots.values().any(|link| link.agreement.speaks_frames),
            tls: peer.slots.values().all(|link| link.agreement.tls),
        };
        self.peers.read().iter().map(describe).collect()
    }

    /// The number of configured routes that are connected, the number that lead to this server, and the total.
    pub fn configured_routes(&self) -> (usize, usize, usize) {
        let configured = self.configured.lock();
        let ids = || configured.values().flatten();
        let connected = ids().filter(|id| self.is_connected(id)).count();
        (connected, ids().filter(|id| **id == self.own_id).count(), configured.len())
    }

    /// Whether a configured route leads to this server, whichever side has dialled the connections in use.
    pub fn is_configured(&self, server_id: &str) -> bool {
        self.configured.lock().values().flatten().any(|id| id == server_id)
    }

    /// Replaces the set of configured routes after a reload.
    pub fn set_configured(&self, addresses: impl Iterator<Item = String>) {
        let mut configured = self.configured.lock();
        *configured =
            addresses.map(|address| configured.remove_entry(&address).unwrap_or((address, None))).collect();
    }

    /// Records which server answered at a configured address.
    pub fn resolve_configured(&self, address: &str, server_id: &str) {
        if let Some(found) = self.configured.lock().get_mut(address) {
            *found = Some(server_id.to_owned());
        }
    }

    /// Registers the receiver of peer frames. Call it once, before routes open. Without one, frames are
    /// dropped.
    pub fn set_frame_handler(&self, handler: Arc<dyn FrameHandler>) {
        assert!(self.frame_handler.set(handler).is_ok(), "a frame handler is already registered");
    }

    /// The receiver of peer frames.
    pub fn frame_handler(&self) -> Option<&Arc<dyn FrameHandler>> {
        self.frame_handler.get()
    }

    /// Reports to the frame handler that a connection to the peer opened or closed.
    pub fn notify_peer_changed(&self, server_id: &str) {
        if let Some(handler) = self.frame_handler() {
            let _in_order = self.notifying.lock();
            handler.peer_changed(server_id, self.is_connected(server_id));
        }
    }

    /// The connection for a lane. While it is down, all lanes except `Account` fall back to another one.
    pub(super) fn for_lane(&self, server_id: &str, lane: Lane<'_>) -> Option<Arc<Link>> {
        let peers = self.peers.read();
        let peer = peers.get(server_id)?;
        let usable = |slot: &Slot| peer.slots.get(slot).filter(|link| link.accepts_frames());
        let last = peer.layout.pool.unwrap_or(1).saturating_sub(1);
        let preferred = match lane {
            Lane::Account(name) => return usable(&peer.layout.slot(name)).cloned(),
            Lane::Control => self.control_slot.as_ref().and_then(usable),
            Lane::Append | Lane::Bulk if peer.layout.has_replication => usable(&Slot::Replication),
            Lane::Append => usable(&Slot::Pool(last.saturating_sub(1))),
            Lane::Bulk => usable(&Slot::Pool(last)),
        };
        preferred.or_else(|| peer.slots.values().find(|link| link.accepts_frames())).cloned()
    }

    /// Closes every connection.
    pub fn close_all(&self, reason: CloseReason) {
        for route in self.all() {
            route.out.finish(b"", reason);
        }
    }

    /// Closes all connections and rejects new ones.
    pub fn shut_down(&self) {
        self.stopping.store(true, Ordering::Release);

        self.close_all(CloseReason::ServerShutdown);
    }
}
