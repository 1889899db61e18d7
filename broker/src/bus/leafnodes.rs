//! The registry of leafnode connections, and the state of the configured remotes.
//!
//! A connection counts towards its account's limit for exactly as long as it is registered.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use protocol::error::CloseReason;

use super::client_snapshot::Snapshot;
use super::{Account, Binding, Bus, Link, Nonce, Presented};
use crate::base::Life;
use crate::base::convert::{count, now, signed, time};
use crate::transport::tls;

/// The `kind` of a leafnode connection in events and `/connz`.
pub const KIND: &str = "Leafnode";

/// A leafnode connection after its handshake.
#[derive(Debug)]
pub struct Leaf {
    /// The write handle and the peer's interest.
    pub link: Arc<Link>,
    /// The local account.
    pub account: Arc<Account>,
    /// The user that an accepted connection logged in as. A dialled connection has only its account.
    pub binding: Mutex<Arc<Binding>>,
    /// The side that opened the connection.
    pub opener: Opener,
    /// The peer's version.
    pub version: Box<str>,
    /// The TLS session, if any.
    pub tls: Option<tls::Session>,
    /// The largest message that the peer may send.
    pub payload_max: AtomicUsize,
    /// Set when the session must look up its rate limits again.
    pub has_new_limits: AtomicBool,
}

/// The side that opened a leafnode connection.
#[derive(Debug)]
pub enum Opener {
    /// The peer dialled. Its login is kept so that a reload can check it again.
    Peer {
        /// The nonce that this server sent.
        nonce: Nonce,
        /// The credentials in CONNECT.
        credentials: Arc<Presented>,
    },
    /// This server dialled the remote whose first URL has this `host:port`.
    Remote(Box<str>),
}

impl Leaf {
    /// The current binding.
    pub fn binding(&self) -> Arc<Binding> {
        self.binding.lock().clone()
    }

    /// Sends an `-ERR` and closes once it is written.
    pub fn refuse(&self, text: &str, reason: CloseReason) {
        self.link.out.finish(&protocol::client::encode::err(text), reason);
    }

    /// Describes the connection for events and `/connz`.
    pub fn snapshot(&self) -> Snapshot {
        let (link, binding) = (&self.link, self.binding());
        let (sent, reason) = (link.out.sent(), link.out.close_reason());
        Snapshot {
            kind: KIND,
            cid: link.id,
            peer: link.peer,
            start: time(link.started_unix),
            last_activity: time(link.last_active_unix()),
            stop: reason.map(|_| now()),
            reason: reason.map_or("", CloseReason::as_str),
            rtt: link.rtt(),
            pending_bytes: signed(link.out.pending() as u64),
            in_msgs: signed(link.received.messages.load(Relaxed)),
            out_msgs: signed(sent.messages),
            in_bytes: signed(link.received.bytes.load(Relaxed)),
            out_bytes: signed(sent.bytes),
            subscriptions: count(link.interest.lock().len()),
            name: link.agreement.peer_name.clone(),
            version: self.version.to_string(),
            tls: self.tls.clone(),
            user: binding.user.clone().unwrap_or_default(),
            account: self.account.name().to_owned(),
            profile: binding.jwt.as_ref().map(|jwt| Arc::clone(&jwt.profile)),
            proxy: binding.proxy.clone(),
            ..Snapshot::default()
        }
    }

    /// The peer's name, cluster and account, and the local account. Two accepted connections may not share them.
    fn identity(&self) -> Option<Box<str>> {
        let (leafnode, name) = (self.link.leafnode()?, &self.link.agreement.peer_name);
        let remote = leafnode.remote_account().filter(|account| !account.is_empty())?;
        let parts = (name, leafnode.cluster(), remote, self.account.name());
        (!self.link.solicited && !name.is_empty()).then(|| format!("{parts:?}").into())
    }
}

/// The state of an enabled entry of `remotes`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteState {
    /// The local account.
    pub account: String,
    /// The `host:port` of the first URL.
    pub address: String,
    /// Since when the remote has had no connection. `None` while it has one.
    pub down_since: Option<Instant>,
    /// Whether the last connection extended the hub's JetStream domain. `None` before the first one.
    pub is_extended: Option<bool>,
    /// The delay of `jetstream_cluster_migrate`, if that is enabled.
    pub migrate_after: Option<Duration>,
}

/// Why a leafnode connection cannot be registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotRegistered {
    /// The account has reached its limit.
    Full,
    /// The server is in lame duck mode or shutting down.
    Leaving,
}

/// All leafnode connections.
#[derive(Debug, Default)]
pub struct Leafnodes {
    open: Mutex<Open>,
    own_url: OnceLock<String>,
    remotes: Mutex<BTreeMap<u64, RemoteState>>,
}

#[derive(Debug, Default)]
struct Open {
    by_id: BTreeMap<u64, Arc<Leaf>>,
    by_identity: HashMap<Box<str>, u64>,
}

impl Open {
    fn remove(&mut self, id: u64) -> Option<Arc<Leaf>> {
        let leaf = self.by_id.remove(&id)?;
        leaf.identity().and_then(|identity| self.by_identity.remove(&identity));
        leaf.account.disconnect_leafnode();
        Some(leaf)
    }
}

impl Leafnodes {
    /// Removes a connection, unless a newer one has replaced it.
    pub fn remove(&self, id: u64) {
        self.open.lock().remove(id);
    }

    /// The connection with this ID.
    pub fn get(&self, id: u64) -> Option<Arc<Leaf>> {
        self.open.lock().by_id.get(&id).cloned()
    }

    /// All connections, oldest first.
    pub fn all(&self) -> Vec<Arc<Leaf>> {
        self.open.lock().by_id.values().cloned().collect()
    }

    /// The number of connections.
    pub fn count(&self) -> usize {
        self.open.lock().by_id.len()
    }

    /// The `host:port` of this server's leafnode listener, unless it has none or does not advertise it.
    pub fn own_url(&self) -> Option<String> {
        self.own_url.get().cloned()
    }

    /// Records the advertised address. Only the first call has an effect.
    pub fn set_own_url(&self, url: String) {
        self.own_url.get_or_init(|| url);
    }

    /// The enabled remotes.
    pub fn remotes(&self) -> Vec<RemoteState> {
        self.remotes.lock().values().cloned().collect()
    }

    /// Adds a remote, or removes it with `None`.
    pub fn set_remote(&self, id: u64, state: Option<RemoteState>) {
        match state {
            Some(state) => self.remotes.lock().insert(id, state),
            None => self.remotes.lock().remove(&id),
        };
    }

    /// Changes the state of a remote that is still configured.
    pub fn update_remote(&self, id: u64, change: impl FnOnce(&mut RemoteState)) {
        self.remotes.lock().get_mut(&id).map(change);
    }
}

impl Bus {
    /// Registers a connection. A server that dials again replaces its earlier connection, which is probably
    /// half-open; the caller must close the one that is returned.
    pub fn add_leafnode(&self, leaf: &Arc<Leaf>) -> (Option<Arc<Leaf>>, Result<(), NotRegistered>) {
        let identity = leaf.identity();
        let mut open = self.leafnodes.open.lock();
        if self.life() >= Life::LameDuck {
            return (None, Err(NotRegistered::Leaving));
        }
        let earlier = identity.as_ref().and_then(|identity| open.by_identity.get(identity).copied());
        let earlier = earlier.and_then(|id| open.remove(id));
        if !leaf.account.try_connect_leafnode() {
            return (earlier, Err(NotRegistered::Full));
        }
        open.by_id.insert(leaf.link.id, Arc::clone(leaf));
        open.by_identity.extend(identity.map(|identity| (identity, leaf.link.id)));
        (earlier, Ok(()))
    }

    /// The leafnode listeners of the cluster, sorted. Empty with `no_advertise`.
    pub fn leafnode_urls(&self) -> Vec<String> {
        let Some(own) = self.leafnodes.own_url() else { return Vec::new() };
        let mut urls = vec![own];
        self.links.add_client_urls(&mut urls, |info| &info.leafnode_urls);
        urls.sort_unstable();
        urls
    }
}
