//! Connects a client's connection to authentication: builds attempts, reports refusals and enforces expiry.

use std::sync::Arc;
use std::time::Duration;

use config::options::ConnectionType;
use protocol::error::{self, CloseReason};
use tokio::task::AbortHandle;

use super::ClientService;
use crate::auth::{Attempt, Library, Refusal};
use crate::base::clock;
use crate::bus::{Client, Presented};

/// The type that `allowed_connection_types` must contain for this client.
pub(super) fn connection_type(client: &Client) -> ConnectionType {
    if client.identity.lock().websocket.is_some() {
        ConnectionType::Websocket
    } else {
        ConnectionType::Standard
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

/// Closes a connection when its login expires. Dropping it cancels that.
///
/// It is a separate task because the read loop's timer does not run while the client keeps sending.
#[derive(Debug)]
pub(super) struct Expiry(AbortHandle);

impl Expiry {
    /// `at` is in Unix seconds.
    pub(super) fn start(client: &Arc<Client>, at: i64) -> Self {
        /// Limits the delay after the wall clock was set forward or the machine was suspended.
        const SLEEP_MAX: Duration = Duration::from_secs(60);
        let client = Arc::clone(client);
        let task = tokio::spawn(async move {
            while let Ok(left @ 1..) =
                u64::try_from(at.saturating_mul(1_000_000_000).saturating_sub(clock::unix_nanos()))
            {
                tokio::time::sleep(Duration::from_nanos(left).min(SLEEP_MAX)).await;
            }
            tracing::debug!("{} - cid:{} - {}", client.peer, client.id, error::USER_AUTHENTICATION_EXPIRED);
            client.refuse(error::USER_AUTHENTICATION_EXPIRED, CloseReason::AuthenticationExpired);
        });
        Self(task.abort_handle())
    }
}

impl Drop for Expiry {
    fn drop(&mut self) {
        self.0.abort();
    }
}
