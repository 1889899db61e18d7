//! Leafnodes: connections that join one account of this server to one account of another server.
//!
//! `accept` and `solicit` drive the two state machines of `handshake`, which decide with `checks`.
//! `register` turns a finished handshake into a link, and `session` reads it. The bus propagates interest and
//! forwards messages.

mod accept;
mod checks;
mod credentials;
mod dialler;
mod exposure;
mod handshake;
mod info;
mod limits;
mod permissions;
mod register;
mod reload;
mod remote;
mod session;
mod settings;
mod solicit;
mod urls;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use config::options::{ConnectionType, Options, authority};
use parking_lot::Mutex;
use protocol::error::CloseReason;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

pub use self::info::cluster_name;
pub use self::settings::{Prepared, RemoteSettings};
use crate::auth::{AccountSource, AccountUpdates, Authenticator, Refusal};
use crate::bus::client_snapshot::Snapshot;
use crate::bus::leafnodes::Leaf;
use crate::bus::{Bus, Upgraded};
use crate::transport::address::{self, BindError};
use crate::transport::tls::{TlsError, warn_if_insecure};

/// Accepted connections that may be in their handshake at one time. Further ones are closed.
const HANDSHAKES_MAX: usize = 16_384;

/// Receives lifecycle events of leafnode connections. Methods must not block.
pub trait LeafObserver: std::fmt::Debug + Send + Sync {
    /// The connection was registered.
    fn leaf_connected(&self, leaf: &Leaf);
    /// A registered connection closed.
    fn leaf_disconnected(&self, leaf: &Leaf, snapshot: &Snapshot);
    /// A leafnode failed to authenticate.
    fn leaf_auth_failed(&self, snapshot: &Snapshot, refusal: &Refusal);
}

/// Accepts and dials leafnode connections.
#[derive(Debug)]
pub struct LeafService {
    bus: Arc<Bus>,
    auth: ArcSwap<Authenticator>,
    settings: ArcSwap<Prepared>,
    /// The bound address, and the host and port that INFO names.
    listener: OnceLock<(SocketAddr, String, u16)>,
    accept_task: Mutex<Option<JoinHandle<()>>>,
    handshakes: Arc<Semaphore>,
    remotes: Mutex<Vec<dialler::Handle>>,
    observer: OnceLock<Arc<dyn LeafObserver>>,
}

impl LeafService {
    /// Loads certificates. Does not listen or dial yet.
    pub fn new(bus: Arc<Bus>, auth: Arc<Authenticator>) -> Result<Self, TlsError> {
        let settings = Prepared::new(&bus.options())?;
        // JetStream starts before the remotes are dialled, and must already know them.
        let remotes = settings.remotes.iter().map(|settings| dialler::Handle::new(&bus, settings)).collect();
        Ok(Self {
            auth: ArcSwap::new(auth),
            settings: ArcSwap::from_pointee(settings),
            listener: OnceLock::new(),
            accept_task: Mutex::default(),
            handshakes: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
            remotes: Mutex::new(remotes),
            observer: OnceLock::new(),
            bus,
        })
    }

    /// Registers the observer. Call it once, before [`Self::start`].
    pub fn set_observer(&self, observer: Arc<dyn LeafObserver>) {
        assert!(self.observer.set(observer).is_ok(), "a leafnode observer is already registered");
    }

    /// Applies account updates to leafnodes in operator mode. Call it once, before [`Self::start`].
    pub fn set_resolver(self: &Arc<Self>, resolver: &dyn AccountSource) {
        tokio::spawn(reload::apply_updates(Arc::clone(self), AccountUpdates::watch(resolver)));
    }

    /// Opens the listener and dials the remotes. Call it before routes open, since they advertise the listener.
    pub async fn start(self: &Arc<Self>) -> Result<(), BindError> {
        let options = self.bus.options();
        warn_if_insecure("leafnodes", &options.leafnodes.tls);
        if let Some(configured) = &options.leafnodes.listen {
            let (listener, local) = address::bind(configured).await?;
            let (host, port) = info::advertised(&options.leafnodes, configured, local);
            if !options.leafnodes.no_advertise {
                self.bus.leafnodes.set_own_url(authority(&host, port));
            }
            self.listener.get_or_init(|| (local, host, port));
            tracing::info!(
                "Listening for leafnode connections on {}",
                address::with_port(configured, local.port())
            );
            exposure::warning(&options).inspect(|warning| tracing::warn!("{warning}"));
            *self.accept_task.lock() = Some(tokio::spawn(accept::listen(Arc::clone(self), listener)));
            tokio::spawn(info::announce_urls(Arc::clone(self)));
        }
        self.remotes.lock().iter().for_each(|remote| remote.start(self));
        Ok(())
    }

    /// Takes a connection from the `/leafnode` path of the WebSocket listener.
    pub fn accept_websocket(self: &Arc<Self>, upgraded: Upgraded) {
        accept::spawn(self, upgraded.peer, accept::Arrival::WebSocket(Box::new(upgraded)));
    }

    /// The address of the listener, once it is bound.
    pub fn address(&self) -> Option<SocketAddr> {
        self.listener.get().map(|(address, ..)| *address)
    }

    /// The active certificates and remotes.
    pub fn settings(&self) -> Arc<Prepared> {
        self.settings.load_full()
    }

    /// Activates the bus's reloaded options: closes connections that they no longer allow, and dials new remotes.
    pub async fn commit(self: &Arc<Self>, old: &Options, settings: Prepared, auth: Arc<Authenticator>) {
        self.settings.store(Arc::new(settings));
        let old_auth = self.auth.swap(auth);
        reload::remotes(self);
        reload::connections(self, old, &old_auth).await;
    }

    /// Stops accepting leafnodes. Returns once the listening socket is closed.
    pub async fn close_listener(&self) {
        let task = self.accept_task.lock().take();
        if let Some(task) = task {
            task.abort();
            // The only outcome is the cancellation.
            let _ = task.await;
        }
    }

    /// Closes all leafnode connections. The server must be stopping, so that no new one is registered.
    pub async fn shut_down(&self) {
        self.close_listener().await;
        for leaf in self.bus.leafnodes.all() {
            leaf.link.out.finish(b"", CloseReason::ServerShutdown);
        }
    }

    fn notify(&self, event: impl FnOnce(&dyn LeafObserver)) {
        if let Some(observer) = self.observer.get() {
            event(&**observer);
        }
    }
}

/// The type that `allowed_connection_types` must contain.
const fn connection_type(is_websocket: bool) -> ConnectionType {
    if is_websocket { ConnectionType::LeafnodeWebsocket } else { ConnectionType::Leafnode }
}

/// A connection's name in the server log.
fn label(id: u64, peer: SocketAddr) -> crate::peer::Label {
    crate::peer::Label { kind: protocol::peer::Link::Leaf, peer, id }
}
