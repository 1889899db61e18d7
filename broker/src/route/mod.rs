//! Routes: a full mesh between the servers of a cluster, with a pool of connections per pair.

mod cluster_id;
mod compression;
mod dial;
mod handshake;
mod info;
mod permissions;
mod pool_watch;
mod reload;
mod session;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use config::Secret;
use config::options::Options;
use parking_lot::Mutex;
use protocol::info::Info;
use tokio::task::AbortHandle;

pub use self::pool_watch::IncompletePool;
use crate::auth::Password;
use crate::bus::{Bus, ClusterName};
use crate::transport::address::{self, BindError};
use crate::transport::tls;

/// TLS of both directions of dialling.
#[derive(Debug)]
pub struct RouteTls {
    /// For peers that dial this server.
    pub acceptor: tls::Acceptor,
    /// For peers that this server dials.
    pub connector: tls::Connector,
    /// The certificate of a peer must name a configured address.
    check_known_urls: bool,
}

impl RouteTls {
    /// Loads the material that the options name.
    pub fn new(options: &config::options::Tls, route_hosts: &[&str]) -> Result<Self, tls::TlsError> {
        Ok(Self {
            acceptor: tls::Acceptor::for_peers(options)?,
            connector: tls::Connector::new(options, route_hosts)?,
            check_known_urls: options.check_known_urls,
        })
    }
}

/// Accepts and dials routes, and registers them with the bus.
#[derive(Debug)]
pub struct RouteService {
    bus: Arc<Bus>,
    tls: ArcSwap<Option<RouteTls>>,
    address: Mutex<Option<SocketAddr>>,
    /// Dial tasks by `host:port`, and the other tasks by a name without a colon.
    tasks: Mutex<HashMap<String, AbortHandle>>,
    incomplete_pools: Mutex<Vec<IncompletePool>>,
    /// The configured route password, which remembers its last bcrypt check.
    password: Mutex<Option<(Secret, Arc<Password>)>>,
    stopping: AtomicBool,
}

impl RouteService {
    /// Loads certificates. Does not listen or dial yet.
    pub fn new(bus: Arc<Bus>) -> Result<Self, tls::TlsError> {
        Ok(Self {
            tls: ArcSwap::from_pointee(Self::prepare(&bus.options())?),
            address: Mutex::default(),
            tasks: Mutex::default(),
            incomplete_pools: Mutex::default(),
            password: Mutex::default(),
            stopping: AtomicBool::new(false),
            bus,
        })
    }

    /// Opens the route listener and dials the configured routes. Does nothing without a `cluster` block.
    pub async fn start(self: &Arc<Self>) -> Result<(), BindError> {
        let options = self.bus.options();
        let Some(cluster) = &options.cluster else { return Ok(()) };
        tls::warn_if_insecure("routes", &cluster.tls);
        if let Some(configured) = &cluster.listen {
            let (listener, local) = address::bind(configured).await?;
            self.set_address(local);
            tracing::info!("Cluster name is {}", self.bus.links.cluster_name());
            tracing::info!(
                "Listening for route connections on {}",
                address::with_port(configured, local.port())
            );
            self.register_task(
                "",
                tokio::spawn(handshake::accept(Arc::clone(self), listener)).abort_handle(),
            );
        }
        self.register_task("pools", tokio::spawn(pool_watch::run(Arc::clone(self))).abort_handle());
        if options.jetstream.enabled {
            self.register_task(
                "cluster id",
                tokio::spawn(cluster_id::announce(Arc::clone(self))).abort_handle(),
            );
        }
        for url in &cluster.routes {
            dial::start(self, dial::Target::configured(url.clone()));
        }
        Ok(())
    }

    /// The running peers to which connections have been missing for a while.
    pub fn incomplete_pools(&self) -> Vec<IncompletePool> {
        self.incomplete_pools.lock().clone()
    }

    fn password(&self, configured: &Secret) -> Arc<Password> {
        let mut cached = self.password.lock();
        cached.take_if(|(secret, _)| secret != configured);
        Arc::clone(&cached.get_or_insert_with(|| (configured.clone(), Arc::new(Password::new(configured)))).1)
    }

    /// Loads the certificates for a reload, without activating them.
    pub fn prepare(options: &Options) -> Result<Option<RouteTls>, tls::TlsError> {
        let Some(cluster) = &options.cluster else { return Ok(None) };
        let hosts: Vec<_> = cluster.routes.iter().map(|url| url.host.as_str()).collect();
        cluster.tls.as_ref().map(|tls| RouteTls::new(tls, &hosts)).transpose()
    }

    /// Applies the difference between `old` and the bus's reloaded options.
    pub async fn commit(self: &Arc<Self>, old: &Options, tls: Option<RouteTls>) {
        reload::apply(self, old, &self.bus.options(), tls).await;
    }

    /// Stops accepting and dialling, and closes all routes.
    pub fn shut_down(&self) {
        self.stopping.store(true, Ordering::Release);
        for (_, task) in self.tasks.lock().drain() {
            task.abort();
        }
        self.bus.links.shut_down();
    }

    /// Dials a server that a peer has gossiped. The task belongs to the service, and outlives that peer's route.
    fn learn_peer(self: &Arc<Self>, info: &Info) {
        if info.server_id == self.bus.identity.id || self.bus.links.is_connected(&info.server_id) {
            return;
        }
        if let Some(target) = dial::Target::gossiped(info).filter(|target| !self.is_dialling(&target.key())) {
            tracing::debug!("Route to {} learnt from a peer", target.key());
            dial::start(self, target);
        }
    }

    fn adopt_name(&self, name: ClusterName) {
        tracing::info!("Cluster name updated to {}", name.name);
        self.bus.update_info(|info| info.cluster.clone_from(&name.name));
        self.bus.links.rename(name);
    }

    /// TLS of route connections, if configured.
    pub fn tls(&self) -> Arc<Option<RouteTls>> {
        self.tls.load_full()
    }

    /// Activates certificates for new connections.
    fn set_tls(&self, tls: Arc<Option<RouteTls>>) {
        self.tls.store(tls);
    }

    /// With `verify_cert_and_check_known_urls` the peer's certificate must name one of the configured peers.
    fn check_certificate(&self, session: &tls::Session) -> Result<(), String> {
        let check = self.tls.load().as_ref().as_ref().is_some_and(|tls| tls.check_known_urls);
        let options = self.bus.options();
        let hosts =
            options.cluster.iter().flat_map(|cluster| cluster.routes.iter().map(|url| url.host.clone()));
        if check && !session.matches_known_hosts(&hosts.collect::<Vec<_>>()) {
            return Err("the certificate does not match any configured route".to_owned());
        }
        Ok(())
    }

    /// Notes where peers connect to.
    fn set_address(&self, address: SocketAddr) {
        *self.address.lock() = Some(address);
    }

    /// Address of the route listener.
    pub fn address(&self) -> Option<SocketAddr> {
        *self.address.lock()
    }

    /// Keeps the task that dials `target`, and ends an older one.
    fn register_task(&self, target: &str, task: AbortHandle) {
        let mut tasks = self.tasks.lock();
        if self.stopping.load(Ordering::Acquire) {
            return task.abort();
        }
        if let Some(older) = tasks.insert(target.to_owned(), task) {
            older.abort();
        }
    }

    /// Whether a task is dialling `target`.
    fn is_dialling(&self, target: &str) -> bool {
        self.tasks.lock().get(target).is_some_and(|task| !task.is_finished())
    }

    /// Stops to dial `target`.
    fn stop_dialling(&self, target: &str) {
        if let Some(task) = self.tasks.lock().remove(target) {
            task.abort();
        }
    }

    /// Announces lame duck mode to all peers.
    pub fn announce_lame_duck(&self) {
        for route in self.bus.links.one_per_peer("") {
            let mut info = info::for_route(self, &route.agreement.slot);
            info.ldm = true;
            info.connect_urls.clear();
            info.ws_connect_urls.clear();
            route.out.append(&protocol::client::encode::info(&info));
            route.out.flush();
        }
    }
}

#[cfg(test)]
mod tests;
