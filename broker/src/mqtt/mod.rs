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
mod exporters;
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
mod releases;
mod requests;
mod scan;
mod session;
mod session_domains;
mod session_streams;
mod sid;
mod store;
mod stream_watch;
mod sweeper;

use std::sync::Arc;

use config::options::Options;

pub use self::delayed_wills::DelayedWills;
use crate::base::memory_limit;
use crate::client::ClientService;

/// Makes `clients` hand its MQTT connections to this module, if MQTT is configured. Call it before `clients` opens
/// its listeners. Returns the server's delayed wills.
pub fn install(clients: &Arc<ClientService>) -> Arc<DelayedWills> {
    let wills = Arc::new(DelayedWills::new(memory_limit::detect()));
    if clients.bus().options().mqtt.is_none() {
        return wills;
    }
    let accounts = accounts::Accounts::new(&wills);
    clients.serve_mqtt(Box::new(move |clients, client, input| {
        tokio::spawn(connection::serve(clients, Arc::clone(&accounts), client, input));
    }));
    wills
}

/// The `mqtt` block. MQTT code runs only if the server has started with one, and a reload cannot remove it.
fn settings(options: &Options) -> &config::options::Mqtt {
    options.mqtt.as_ref().unwrap_or_else(|| unreachable!("a reload cannot remove the listener"))
}
