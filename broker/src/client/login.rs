//! Connects a client's connection to authentication: builds attempts, reports refusals and enforces expiry.

use std::sync::Arc;

use config::options::ConnectionType;
use protocol::error::{self, CloseReason};

use super::ClientService;
use crate::auth::{Attempt, Expiry, Library, Refusal};
use crate::bus::{Client, Presented};

/// The type that `allowed_connection_types` must contain for this client.
pub(super) fn connection_type(client: &Client) -> ConnectionType {
    match (client.mqtt.is_some(), client.identity.lock().websocket.is_some()) {
        (false, false) => ConnectionType::Standard,
        (false, true) => ConnectionType::Websocket,
        (true, false) => ConnectionType::Mqtt,
        (true, true) => ConnectionType::MqttWebsocket,
    }
}

/// An attempt with these credentials, and the `protocol` of the client's CONNECT.
pub(super) fn attempt(client: &Client, credentials: Arc<Presented>, protocol: i64) -> Attempt {
    let connection_type = connection_type(client);
    let identity = client.identity.lock();
    Attempt {
        id: client.id,
        connection_type,
        peer: client.peer,
        tls: identity.tls.clone(),
        nonce: client.nonce,
        credentials,
        library: Library {
            name: identity.name.clone(),
            lang: identity.lang.clone(),
            version: identity.version.clone(),
            protocol,
            foreign_origin: identity.websocket.as_ref().and_then(|own| own.foreign_origin.clone()),
            mqtt_id: client.mqtt_id().map(str::to_owned),
        },
    }
}

impl ClientService {
    /// The number of logins that `resolver_pinned_accounts` has refused.
    pub fn pinned_account_fails(&self) -> u64 {
        self.auth().pinned_account_fails()
    }

    /// Logs and reports a refusal, and closes the connection.
    pub(super) fn refuse_login(&self, client: &Arc<Client>, refusal: &Refusal) {
        let (text, reason) = refusal.outcome();
        if text == error::AUTHORIZATION_VIOLATION {
            self.notify(|observer| observer.auth_failed(client, refusal));
        }
        let claimed =
            client.identity.lock().credentials.as_ref().and_then(|given| given.user().map(str::to_owned));
        let user = claimed.or_else(|| client.binding()?.user.clone()).unwrap_or_default();
        tracing::error!("{} - cid:{} - {refusal} - User {user:?}", client.peer, client.id);
        client.refuse(text, reason);
    }
}

/// Closes the client at `at`, in Unix seconds.
pub(super) fn expire(client: &Arc<Client>, at: i64) -> Expiry {
    let client = Arc::clone(client);
    Expiry::start(at, move || {
        tracing::debug!("{} - cid:{} - {}", client.peer, client.id, error::USER_AUTHENTICATION_EXPIRED);
        client.refuse(error::USER_AUTHENTICATION_EXPIRED, CloseReason::AuthenticationExpired);
    })
}
