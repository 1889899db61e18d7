//! MQTT 3.1.1 and 5.
//!
//! An MQTT connection is a client of the bus, with the same login, permissions and limits. QoS 0 is a plain
//! publish. Sessions, retained messages and QoS 1 and 2 use the account's JetStream through `$JS.API`, in the
//! streams and record formats of nats-server.

mod accounts;
mod aliases;
mod close;
mod connect;
mod connection;
mod consumers;
mod delayed_wills;
mod forward;
mod group;
mod mailbox;
mod message;
mod open_requests;
mod outbox;
mod pipeline;
mod reader;
mod record;
mod registry;
mod requests;
mod scan;
mod session;
mod session_streams;
mod sid;
mod store;
mod stream_watch;
mod sweeper;

use std::sync::Arc;

use config::options::{Credentials, Options};

pub use self::delayed_wills::DelayedWills;
use crate::base::memory_limit;
use crate::client::ClientService;

/// Serves the MQTT connections that `clients` accepts, if MQTT is configured. Call it before that starts.
pub fn install(clients: &Arc<ClientService>) -> Arc<DelayedWills> {
    let wills = Arc::new(DelayedWills::new(memory_limit::detect()));
    if clients.bus().options().mqtt.is_none() {
        return wills;
    }
    if let Some(gap) = websocket_gap(&clients.bus().options()) {
        tracing::warn!(
            "MQTT clients can connect to /mqtt on the WebSocket port without {gap}, because the mqtt block \
             decides how they log in; set the same there"
        );
    }
    let accounts = Arc::new(accounts::Accounts::new(&wills));
    clients.serve_mqtt(Box::new(move |clients, client, input| {
        tokio::spawn(connection::serve(clients, Arc::clone(&accounts), client, input));
    }));
    wills
}

/// The restriction of the `websocket` block that does not apply to MQTT clients on its port.
fn websocket_gap(options: &Options) -> Option<&'static str> {
    let (websocket, mqtt) = (options.websocket.as_ref()?, settings(options));
    if mqtt.credentials != Credentials::Open {
        None
    } else if websocket.credentials != Credentials::Open {
        Some("websocket.authorization")
    } else {
        let anonymous = mqtt.no_auth_user.as_ref().or(options.no_auth_user.as_ref());
        let differs = |own: &String| anonymous.is_some_and(|anonymous| anonymous != own);
        websocket.no_auth_user.as_ref().is_some_and(differs).then_some("the limits of websocket.no_auth_user")
    }
}

/// The `mqtt` block of options that have one.
fn settings(options: &Options) -> &config::options::Mqtt {
    options.mqtt.as_ref().unwrap_or_else(|| unreachable!("a reload cannot remove the listener"))
}
