//! Gateways join clusters into a super-cluster.
//!
//! Each server dials one server of every other cluster. That outbound connection carries this server's messages, and
//! brings back the interest of the whole other cluster.
//!
//! Configured clusters are retried indefinitely. A discovered one is forgotten after `connect_retries`,
//! unless one of its servers is connected. `connect_backoff` doubles the 1 s pause between attempts, up to 30
//! s. `advertise` defaults to the listen host, or the first external IP address.

mod accept;
mod announce;
mod dial;
mod gossip;
mod handshake;
mod info;
mod session;
mod tls;
mod watch;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use config::options::{Gateway, Options};
use parking_lot::Mutex;
use protocol::error::CloseReason;
use tokio::task::JoinSet;

pub use self::tls::GatewayTls;
use crate::auth::Password;
use crate::bus::Bus;
use crate::transport::address::{self, BindError};
use crate::transport::tls::{TlsError, warn_if_insecure};

/// Accepts and dials gateway connections, and registers them with the bus.
#[derive(Debug)]
pub struct GatewayService {
    bus: Arc<Bus>,
    tls: ArcSwap<GatewayTls>,
    address: OnceLock<SocketAddr>,
    /// The listener and the task of `watch`, which owns the dial tasks.
    tasks: Mutex<JoinSet<()>>,
}

/// What the tasks of a configured gateway share.
#[derive(Debug)]
struct Running {
    service: Arc<GatewayService>,
    bus: Arc<Bus>,
    /// The block at startup. A reload can change only its TLS settings, which are in [`GatewayTls`].
    options: Gateway,
    password: Password,
}

impl GatewayService {
    /// Loads certificates. Does not listen or dial yet.
    pub fn new(bus: Arc<Bus>) -> Result<Self, TlsError> {
        let tls = ArcSwap::from_pointee(Self::prepare(&bus.options())?);
        Ok(Self { bus, tls, address: OnceLock::new(), tasks: Mutex::default() })
    }

    /// Opens the listener and dials the configured clusters. Call it before routes open.
    pub async fn start(self: &Arc<Self>) -> Result<(), BindError> {
        let Some(options) = self.bus.options().gateway.clone() else { return Ok(()) };
        let (listener, local) = address::bind(&options.listen).await?;
        self.address.get_or_init(|| local);
        let advertised = info::advertised_address(&options, local);
        tracing::info!("Gateway name is {}", options.name);
        let listening = address::with_port(&options.listen, local.port());
        tracing::info!("Listening for gateways connections on {listening}");
        tracing::info!("Address for gateway {:?} is {advertised}", options.name);
        let remote_tls = options.remotes.iter().filter_map(|remote| remote.tls.as_ref());
        warn_if_insecure("gateways", remote_tls.chain(&options.tls));
        self.bus.gateways.set_own_address(advertised);
        let password = Password::new(&options.authorization.password);
        let running =
            Arc::new(Running { service: Arc::clone(self), bus: Arc::clone(&self.bus), options, password });
        let mut tasks = self.tasks.lock();
        tasks.spawn(accept::run(Arc::clone(&running), listener));
        tasks.spawn(watch::run(running));
        Ok(())
    }

    /// Loads the certificates for a reload, without activating them.
    pub fn prepare(options: &Options) -> Result<GatewayTls, TlsError> {
        options.gateway.as_ref().map_or_else(|| Ok(GatewayTls::default()), GatewayTls::new)
    }

    /// Activates certificates for new connections, and closes the connections whose key is no longer pinned.
    pub fn commit(&self, tls: GatewayTls) {
        let tls = Arc::new(tls);
        self.tls.store(Arc::clone(&tls));
        for connection in self.bus.gateways.all() {
            if let Err(error) = tls.check_pins(&connection) {
                tracing::warn!(
                    "Closing a connection of gateway {:?} after reload: {error}",
                    connection.cluster
                );
                connection.link.out.finish(b"", CloseReason::TlsHandshakeFailure);
            }
        }
    }

    /// The active certificates.
    pub fn tls(&self) -> Arc<GatewayTls> {
        self.tls.load_full()
    }

    /// The address of the listener, once it is bound.
    pub fn address(&self) -> Option<SocketAddr> {
        self.address.get().copied()
    }

    /// Stops accepting and dialling, and closes all connections.
    pub fn shut_down(&self) {
        self.tasks.lock().abort_all();
        self.bus.gateways.shut_down();
    }
}
