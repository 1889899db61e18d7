//! The client service's side of MQTT connections. It accepts them, logs them in and applies reloads to them like
//! to any other client; the `mqtt` module speaks the protocol.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use protocol::error::{self, CloseReason};
use protocol::websocket::upgrade::Endpoint;

use super::{ClientService, listener, login, reload};
use crate::auth::Expiry;
use crate::bus::{Binding, Bus, Client, Presented};
use crate::transport::input::Input;
use crate::transport::read_budget::Reservation;

/// Starts the task of a registered MQTT client.
type Handler = Box<dyn Fn(Arc<ClientService>, Arc<Client>, Input) + Send + Sync>;

/// The MQTT listener and its handler.
#[derive(Default)]
pub(super) struct Service {
    pub(super) address: OnceLock<SocketAddr>,
    handler: OnceLock<Handler>,
}

impl std::fmt::Debug for Service {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Service").field("address", &self.address).finish_non_exhaustive()
    }
}

/// A client's place among the connections of its account. Dropping it frees the place.
#[derive(Debug)]
pub(crate) struct Login {
    /// The binding at the time of the login. A renewal keeps its account.
    pub(crate) binding: Arc<Binding>,
    _expiry: Option<Expiry>,
}

impl Drop for Login {
    fn drop(&mut self) {
        self.binding.account.disconnect();
    }
}

impl ClientService {
    /// Sets the handler of the MQTT port and of the WebSocket path `/mqtt`. Call it once, before [`Self::start`].
    pub(crate) fn serve_mqtt(self: &Arc<Self>, handler: Handler) {
        assert!(self.mqtt.handler.set(handler).is_ok(), "an MQTT handler is already registered");
        let service = Arc::downgrade(self);
        let accept = move |upgraded| {
            if let Some(service) = service.upgrade() {
                listener::accept_mqtt(&service, upgraded);
            }
        };
        self.serve_websocket(Endpoint::Mqtt, Box::new(accept));
    }

    pub(super) fn hand_to_mqtt(self: &Arc<Self>, client: Arc<Client>, input: Input) {
        let Some(handler) = self.mqtt.handler.get() else {
            unreachable!("the handler is set before the start")
        };
        handler(Arc::clone(self), client, input);
    }

    /// The address of the MQTT listener, once it is bound.
    pub fn mqtt_address(&self) -> Option<SocketAddr> {
        self.mqtt.address.get().copied()
    }

    pub(crate) const fn bus(&self) -> &Arc<Bus> {
        &self.bus
    }

    /// A connection's part of the memory for large messages. `None` without a memory limit.
    pub(crate) fn reservation(&self) -> Option<Reservation> {
        self.bus.buffers.inbound.clone().map(Reservation::new)
    }

    /// The time that a client has to send CONNECT.
    pub(crate) fn connect_timeout(&self, client: &Client) -> Duration {
        let (auth, kind) = (self.auth(), login::connection_type(client));
        if auth.is_required(kind) { auth.timeout(kind) } else { self.bus.options().limits.ping_interval }
    }

    /// Authenticates a client and binds it to its account, or refuses and closes it.
    pub(crate) async fn log_in(
        self: &Arc<Self>,
        client: &Arc<Client>,
        mut presented: Presented,
    ) -> Option<Login> {
        if let Some(cookies) = &client.identity.lock().websocket {
            presented.add_cookies(cookies);
        }
        let attempt = login::attempt(client, Arc::new(presented), 0);
        let login = loop {
            let auth = self.auth();
            let outcome = auth.authenticate(&attempt).await;
            client.identity.lock().credentials = Some(Arc::clone(&attempt.credentials));
            let grant = outcome.inspect_err(|refusal| self.refuse_login(client, refusal)).ok()?;
            let login = self.enter_account(client, Arc::new(grant.into_binding()))?;
            // A concurrent reload may have missed this client.
            if Arc::ptr_eq(&auth, &self.auth()) {
                break login;
            }
        };
        // An account update during authentication may have missed this client.
        reload::renew_account(self, client);
        self.notify(|observer| observer.connected(client));
        // As in nats-server, a JWT that allows no subscriptions allows no connection.
        if login.binding.jwt.is_some() && login.binding.subscriptions_max() == Some(0) {
            reload::refuse(
                self,
                client,
                error::SUBSCRIPTIONS_EXCEEDED,
                CloseReason::MaximumSubscriptionsExceeded,
            );
        }
        (!client.out.is_closing()).then_some(login)
    }

    fn enter_account(self: &Arc<Self>, client: &Arc<Client>, binding: Arc<Binding>) -> Option<Login> {
        if !binding.account.try_connect() {
            let reason = CloseReason::MaximumAccountConnectionsExceeded;
            reload::refuse(self, client, error::ACCOUNT_CONNECTIONS_EXCEEDED, reason);
            return None;
        }
        client.bind(Arc::clone(&binding));
        Some(Login { _expiry: binding.expires.map(|at| login::expire(client, at)), binding })
    }
}
