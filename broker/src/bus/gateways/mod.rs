//! The registry of gateways: the other clusters, and the connections to and from their servers.
//!
//! A server has at most one outbound connection to each other cluster, and any number of inbound ones.

mod directory;
mod modes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use config::options::Options;
use parking_lot::{Mutex, MutexGuard, RwLock};
use protocol::error::CloseReason;
use tokio::sync::watch;

pub use directory::{Directory, is_valid_name};
pub use modes::{Mode, Modes};

use super::extension::BOUNDARY_SUBJECTS;
use super::{Account, GatewayFilter, Link, PeerInfo, Remote};
use crate::transport::tls;

/// The subscription that stands for an account in optimistic mode.
pub const EVERYTHING: Remote<'static> = Remote { origin: None, subject: b">", queue: None };

/// A gateway connection after its handshake.
#[derive(Debug)]
pub struct Connection {
    /// The name of the other cluster.
    pub cluster: String,
    /// The write handle. `solicited` marks an outbound connection.
    pub link: Arc<Link>,
    /// The server at the other end.
    pub peer: PeerInfo,
    /// The TLS session, if any.
    pub tls: Option<tls::Session>,
    /// The peer sends no interest until it has seen messages.
    pub is_optimistic: bool,
    /// The peer has a JetStream of its own, so JetStream's subjects must not cross.
    pub is_boundary: bool,
    /// Outbound, the modes that the peer has chosen. Inbound, the accounts that this server has switched.
    pub modes: Arc<RwLock<Modes>>,
    /// Outbound, the IDs of the servers that answer system requests in the other cluster.
    pub servers: Mutex<BTreeSet<String>>,
    /// The peer has answered a PING, so it has accepted this server. Always set for inbound connections.
    pub is_accepted: AtomicBool,
}

impl Connection {
    /// Whether a subject, which may have wildcards, lies wholly behind the JetStream boundary.
    #[inline]
    pub fn blocks(&self, subject: &[u8]) -> bool {
        self.is_boundary && is_jetstream_subject(subject)
    }

    /// Subscribes an optimistic peer to all messages of an account, unless it has switched the account.
    pub fn attach_account(&self, account: &Arc<Account>) {
        // The lock keeps a concurrent switch from missing the subscription.
        let modes = self.modes.read();
        if self.is_optimistic && modes.mode(account.name()) != Mode::InterestOnly {
            // A gateway has no permissions or limits that could reject it.
            let _ = self.link.subscribe(account, &EVERYTHING, 1);
        }
    }
}

/// Keeps messages from an outbound connection although they match a wildcard subscription of the peer.
#[derive(Debug)]
pub struct Filter {
    /// The modes of an optimistic peer.
    pub modes: Option<Arc<RwLock<Modes>>>,
    /// See [`Connection::is_boundary`].
    pub is_boundary: bool,
}

impl GatewayFilter for Filter {
    fn wants(&self, account: &str, subject: &[u8]) -> bool {
        !(self.is_boundary && is_jetstream_subject(subject))
            && self.modes.as_ref().is_none_or(|modes| modes.read().wants(account, subject))
    }
}

#[inline]
fn is_jetstream_subject(subject: &[u8]) -> bool {
    subject.first() == Some(&b'$')
        && BOUNDARY_SUBJECTS.iter().any(|pattern| subject::is_subset(subject, pattern.as_bytes()))
}

/// The gateways of this server. Empty without a `gateway` block.
#[derive(Debug)]
pub struct Gateways {
    name: Option<String>,
    own_address: OnceLock<String>,
    directory: Mutex<Directory>,
    /// By connection ID.
    connections: RwLock<BTreeMap<u64, Arc<Connection>>>,
    stopping: AtomicBool,
    changes: watch::Sender<u64>,
}

impl Gateways {
    /// A registry without connections.
    pub fn new(options: &Options) -> Self {
        Self {
            name: options.gateway.as_ref().map(|gateway| gateway.name.clone()),
            own_address: OnceLock::new(),
            directory: Mutex::new(options.gateway.as_ref().map(Directory::new).unwrap_or_default()),
            connections: RwLock::default(),
            stopping: AtomicBool::new(false),
            changes: watch::Sender::new(0),
        }
    }

    /// The name of this server's gateway, which is the name of its cluster.
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// The advertised `host:port` of the gateway listener, once it is bound.
    pub fn own_address(&self) -> Option<&str> {
        self.own_address.get().map(String::as_str)
    }

    /// Records the advertised address. Call it before routes open, because their INFO carries it.
    pub fn set_own_address(&self, address: String) {
        self.own_address.get_or_init(|| address);
    }

    /// The known clusters. Use [`Self::learn`] to add one.
    pub fn directory(&self) -> MutexGuard<'_, Directory> {
        self.directory.lock()
    }

    /// Records gossip about a cluster. The gateway service dials a new one.
    pub fn learn(&self, cluster: &str, addresses: &[String]) {
        if self.directory().learn(cluster, addresses) {
            self.notify();
        }
    }

    /// Registers a connection. False during shutdown.
    pub fn add(&self, connection: &Arc<Connection>) -> bool {
        let mut connections = self.connections.write();
        if self.stopping.load(Relaxed) {
            return false;
        }
        connections.insert(connection.link.id, Arc::clone(connection));
        drop(connections);
        self.notify();
        true
    }

    /// Removes a connection.
    pub fn remove(&self, id: u64) {
        self.connections.write().remove(&id);
        self.notify();
    }

    /// Makes a new account known to optimistic peers. Idempotent.
    pub fn attach_account(&self, account: &Arc<Account>) {
        for connection in self.connections.read().values().filter(|connection| connection.is_optimistic) {
            connection.attach_account(account);
        }
    }

    /// All connections, including outbound ones that the peer has not accepted yet.
    pub fn all(&self) -> Vec<Arc<Connection>> {
        self.connections.read().values().cloned().collect()
    }

    /// The established outbound connections.
    pub fn outbounds(&self) -> Vec<Arc<Connection>> {
        self.select(|connection| connection.link.solicited && connection.is_accepted.load(Relaxed))
    }

    /// The inbound connections.
    pub fn inbounds(&self) -> Vec<Arc<Connection>> {
        self.select(|connection| !connection.link.solicited)
    }

    fn select(&self, is_wanted: impl Fn(&Connection) -> bool) -> Vec<Arc<Connection>> {
        self.connections.read().values().filter(|connection| is_wanted(connection)).cloned().collect()
    }

    /// The established outbound link to a cluster.
    pub fn outbound(&self, cluster: &str) -> Option<Arc<Link>> {
        let found = self.outbounds().into_iter().find(|connection| connection.cluster == cluster)?;
        Some(Arc::clone(&found.link))
    }

    /// The cluster and the server at the end of each established outbound connection.
    pub fn peers(&self) -> Vec<(String, PeerInfo)> {
        self.outbounds().iter().map(|outbound| (outbound.cluster.clone(), outbound.peer.clone())).collect()
    }

    /// The IDs of the reachable servers of other clusters.
    pub fn servers(&self) -> BTreeSet<String> {
        self.outbounds().iter().flat_map(|outbound| outbound.servers.lock().clone()).collect()
    }

    /// Whether a server of another cluster is reachable.
    pub fn reaches(&self, server_id: &str) -> bool {
        self.connections.read().values().any(|connection| connection.servers.lock().contains(server_id))
    }

    /// Subscribes to changes of clusters, connections and reachable servers.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Wakes the subscribers of [`Self::changes`].
    pub fn notify(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    /// Closes all connections and rejects new ones.
    pub fn shut_down(&self) {
        let connections = self.connections.write();
        self.stopping.store(true, Relaxed);
        for connection in connections.values() {
            connection.link.out.finish(b"", CloseReason::ServerShutdown);
        }
    }
}
