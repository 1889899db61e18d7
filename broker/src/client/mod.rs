//! Client connections: listener, handshake, sessions, and re-authentication after a reload.

mod connection;
mod console;
mod listener;
mod login;
mod mqtt;
mod reload;
mod session;
mod websocket;

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use api::monitor::SubDetail;
use arc_swap::ArcSwap;
use config::options::Options;
use parking_lot::Mutex;
use protocol::error::CloseReason;
use protocol::websocket::upgrade::Endpoint;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

pub(crate) use self::connection::pause;
use self::listener::Port;
pub(crate) use self::mqtt::Login;
use crate::auth::{Authenticator, Refusal};
use crate::bus::{Bus, Client};
use crate::transport::address::{self, BindError};
use crate::transport::tls::{Acceptor, TlsError};

/// Receives lifecycle events of client connections. Methods must not block.
pub trait ClientObserver: std::fmt::Debug + Send + Sync {
    /// The client was bound to an account.
    fn connected(&self, client: &Arc<Client>);
    /// The client's connection closed.
    fn disconnected(&self, client: &Arc<Client>);
    /// The client failed to authenticate.
    fn auth_failed(&self, client: &Arc<Client>, refusal: &Refusal);
}

/// The TLS acceptors of the client listeners.
#[derive(Debug)]
pub struct ClientTls {
    /// For the standard port.
    pub standard: Option<Acceptor>,
    /// For the WebSocket port.
    pub websocket: Option<Acceptor>,
    /// For the MQTT port.
    pub mqtt: Option<Acceptor>,
}

/// Bound client ports that do not accept connections yet.
#[derive(Debug)]
pub struct Listeners(Vec<(TcpListener, Port)>);

/// Accepts and serves client connections.
#[derive(Debug)]
pub struct ClientService {
    bus: Arc<Bus>,
    auth: ArcSwap<Authenticator>,
    tls: ArcSwap<ClientTls>,
    observer: OnceLock<Arc<dyn ClientObserver>>,
    endpoints: websocket::Endpoints,
    mqtt: mqtt::Service,
    accept_tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl ClientService {
    /// Loads users and certificates. Does not listen yet.
    pub fn new(bus: Arc<Bus>) -> Result<Self, TlsError> {
        let options = bus.options();
        Ok(Self {
            auth: ArcSwap::from_pointee(Authenticator::new(Arc::clone(&bus))),
            tls: ArcSwap::from_pointee(Self::prepare(&options)?),
            observer: OnceLock::new(),
            endpoints: websocket::Endpoints::default(),
            mqtt: mqtt::Service::default(),
            accept_tasks: Mutex::default(),
            bus,
        })
    }

    /// Registers the observer. Call it once, before [`Self::start`].
    pub fn set_observer(&self, observer: Arc<dyn ClientObserver>) {
        assert!(self.observer.set(observer).is_ok(), "a client observer is already registered");
    }

    /// Passes the WebSocket connections of an endpoint to another service. Call it before [`Self::start`].
    pub fn serve_websocket(&self, endpoint: Endpoint, handler: websocket::EndpointHandler) {
        self.endpoints.set(endpoint, handler);
    }

    /// Binds the client ports, so that routes can advertise them. Connections wait until [`Self::start`].
    pub async fn bind(&self) -> Result<Listeners, BindError> {
        let options = self.bus.options();
        let configured = &options.listen.address;
        let (listener, local) = address::bind(configured).await?;
        self.bus.set_client_address(local);
        tracing::info!(
            "Listening for client connections on {}",
            address::with_port(configured, local.port())
        );
        let mut listeners = vec![(listener, Port::Standard)];
        if let Some(websocket) = &options.websocket {
            let (listener, local) = address::bind(&websocket.listen).await?;
            self.bus.websocket_address.get_or_init(|| local);
            let scheme = if websocket.tls.is_some() { "wss" } else { "ws" };
            let address = address::with_port(&websocket.listen, local.port());
            tracing::info!("Listening for websocket clients on {scheme}://{address}");
            if websocket.console {
                // The page works only under an allowed origin.
                let own = websocket
                    .allowed_origins
                    .iter()
                    .find(|origin| origin.port == local.port() && !origin.host.contains(':'));
                let address = own.map_or(address, |origin| format!("{}:{}", origin.host, origin.port));
                tracing::info!("Web console at {}://{address}/console/", scheme.replace("ws", "http"));
            }
            if websocket.tls.is_none() {
                tracing::warn!(
                    "Websocket not configured with TLS; credentials and messages are not encrypted"
                );
            }
            listeners.push((listener, Port::WebSocket));
        }
        if let Some(mqtt) = &options.mqtt {
            let (listener, local) = address::bind(&mqtt.listen).await?;
            self.mqtt.address.get_or_init(|| local);
            let scheme = if mqtt.tls.is_some() { "tls" } else { "mqtt" };
            let address = address::with_port(&mqtt.listen, local.port());
            tracing::info!("Listening for MQTT clients on {scheme}://{address}");
            listeners.push((listener, Port::Mqtt));
        }
        Ok(Listeners(listeners))
    }

    /// Starts accepting clients.
    pub fn start(self: &Arc<Self>, listeners: Listeners) {
        let spawn = |(listener, port)| tokio::spawn(listener::accept(Arc::clone(self), listener, port));
        *self.accept_tasks.lock() = listeners.0.into_iter().map(spawn).collect();
    }

    /// Stops accepting clients. Returns once the listening sockets are closed.
    pub async fn close_listener(&self) {
        let tasks = std::mem::take(&mut *self.accept_tasks.lock());
        for task in tasks {
            task.abort();
            // The only outcome is the cancellation.
            let _ = task.await;
        }
    }

    /// Loads the certificates for a reload, without activating them.
    pub fn prepare(options: &Options) -> Result<ClientTls, TlsError> {
        Ok(ClientTls {
            standard: options
                .tls
                .as_ref()
                .filter(|_| !options.is_tls_at_proxy())
                .map(Acceptor::new)
                .transpose()?,
            websocket: options.websocket.as_ref().map_or(Ok(None), websocket::acceptor)?,
            mqtt: options.mqtt.as_ref().and_then(|mqtt| mqtt.tls.as_ref()).map(Acceptor::new).transpose()?,
        })
    }

    /// Activates the bus's reloaded options, and closes clients that they no longer allow.
    pub async fn commit(self: &Arc<Self>, tls: ClientTls) {
        self.tls.store(Arc::new(tls));
        let old = self.auth.swap(Arc::new(self.auth().reloaded()));
        reload::sweep(self, &old).await;
    }

    /// The active TLS acceptors.
    pub fn tls(&self) -> Arc<ClientTls> {
        self.tls.load_full()
    }

    /// The active authenticator, which other services share.
    pub fn auth(&self) -> Arc<Authenticator> {
        self.auth.load_full()
    }

    fn notify(&self, event: impl FnOnce(&dyn ClientObserver)) {
        if let Some(observer) = self.observer.get() {
            event(&**observer);
        }
    }

    /// A client's connection is over, and with it the subscriptions that it `lost` as a slow consumer.
    pub(crate) fn on_client_closed(&self, client: &Arc<Client>, lost: Box<[SubDetail]>) {
        use CloseReason::{SlowConsumerPendingBytes, SlowConsumerWriteDeadline};
        let reason = client.out.close_reason();
        let limits = client.out.limits();
        match reason {
            Some(SlowConsumerPendingBytes) if client.out.exceeded_budget() => tracing::info!(
                "{} - cid:{} - Slow Consumer Detected: max_pending_total of {} Exceeded",
                client.peer,
                client.id,
                self.bus.buffers.outbound.budget()
            ),
            Some(SlowConsumerPendingBytes) => tracing::info!(
                "{} - cid:{} - Slow Consumer Detected: MaxPending of {} Exceeded",
                client.peer,
                client.id,
                limits.pending_max
            ),
            Some(SlowConsumerWriteDeadline) => tracing::info!(
                "{} - cid:{} - Slow Consumer Detected: WriteDeadline of {:?} exceeded",
                client.peer,
                client.id,
                limits.write_deadline
            ),
            _ => {}
        }
        if reason.is_some_and(CloseReason::is_slow_consumer) {
            self.bus.stats.slow_clients.fetch_add(1, Relaxed);
        }
        if self.bus.closed.add(client, lost, || self.bus.clients.remove(client.id)) {
            self.notify(|observer| observer.disconnected(client));
        }
        let reason = reason.map_or("Client Closed", |reason| reason.as_str());
        tracing::debug!("{} - Client connection closed: {reason}", log_prefix(client));
    }

    /// Logs that an MQTT client was accepted. It is the first line that has its client ID.
    pub(crate) fn log_connected(&self, client: &Client) {
        tracing::debug!("{} - Client connected", log_prefix(client));
    }

    /// Logs an error that concerns a client.
    pub(crate) fn log_client_error(&self, client: &Client, text: &str) {
        tracing::error!("{} - {text}", log_prefix(client));
    }
}

/// Identifies a client in the log, with the forwarded address of a WebSocket client and an MQTT client's ID.
fn log_prefix(client: &Client) -> String {
    let mqtt = client.mqtt_id().map(|id| format!(" - {id:?}")).unwrap_or_default();
    match client.identity.lock().websocket.as_ref().and_then(|websocket| websocket.forwarded_for) {
        Some(forwarded) => format!("{forwarded}/{} - cid:{}{mqtt}", client.peer, client.id),
        None => format!("{} - cid:{}{mqtt}", client.peer, client.id),
    }
}
