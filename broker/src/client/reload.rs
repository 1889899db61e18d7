//! Applies reloads and account updates to connected clients.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use protocol::client::encode;
use protocol::error::{self, CloseReason};
use routing::permission::Permissions;

use super::login;
use crate::auth::{AccountSource, AccountUpdates, Authenticator, Renewal};
use crate::bus::{Account, Binding, Client, MqttEvent};
use crate::client::ClientService;
use crate::transport::flush::DirtySet;

/// Start of the text for a lost subscription; the rest names it.
const SUBSCRIPTION_VIOLATION: &str = "Permissions Violation for Subscription to ";

impl ClientService {
    /// Enables operator mode with this source of accounts. Call it once, before [`Self::start`].
    pub fn set_resolver(self: &Arc<Self>, resolver: Arc<dyn AccountSource>) {
        self.auth().set_resolver(Arc::clone(&resolver));
        tokio::spawn(apply_updates(Arc::downgrade(self), AccountUpdates::watch(&*resolver)));
    }
}

/// Renews the clients of updated accounts, in one pass for all updates that are waiting.
async fn apply_updates(service: Weak<ClientService>, updates: AccountUpdates) {
    loop {
        let accounts = updates.next().await;
        let Some(service) = service.upgrade() else { return };
        let mut clients = service.bus.clients.all();
        clients.retain(|client| {
            client.binding().is_some_and(|binding| accounts.contains(binding.account.name()))
        });
        for client in &clients {
            renew_account(&service, client);
            // The limits and mappings may be newer than the claims that the client logged in with.
            client.refresh();
            tokio::task::coop::consume_budget().await;
        }
        enforce_account_limits(&service, clients);
    }
}

/// Checks a client against the current JWT of its account.
pub(super) fn renew_account(service: &Arc<ClientService>, client: &Arc<Client>) {
    while let Some(binding) = client.binding()
        && !apply(service, client, &binding, service.auth().renew_account(&binding))
    {}
}

/// Re-authenticates all bound clients and enforces limits. Sessions that are authenticating concurrently
/// detect the reload themselves.
pub(super) async fn sweep(service: &Arc<ClientService>, old: &Authenticator) {
    for client in service.bus.clients.all() {
        while let Some(binding) = client.binding() {
            let credentials = client.identity.lock().credentials.clone().unwrap_or_default();
            let renewal = service.auth().renew(old, &login::attempt(&client, credentials, 0), &binding).await;
            if apply(service, &client, &binding, renewal) {
                break;
            }
        }
        client.refresh();
    }
    enforce_account_limits(service, service.bus.clients.all());
    enforce_connection_limit(service);
}

/// Returns false if `binding` was replaced in the meantime, so that the renewal must be repeated.
fn apply(
    service: &Arc<ClientService>,
    client: &Arc<Client>,
    binding: &Arc<Binding>,
    renewal: Renewal,
) -> bool {
    if client.out.is_closing() {
        return true;
    }
    if let Some(mqtt) = &client.mqtt
        && !matches!(renewal, Renewal::Unchanged | Renewal::Changed(_))
    {
        mqtt.log_out();
    }
    match renewal {
        Renewal::Unchanged => {}
        Renewal::Changed(new) => {
            let new = Arc::new(new);
            if !client.rebind(binding, Arc::clone(&new)) {
                return false;
            }
            if new.permissions != binding.permissions {
                retain_permitted(service, client);
            }
        }
        // MQTT 5 derives its reason code from the close reason.
        Renewal::Gone if client.mqtt.as_ref().is_some_and(|mqtt| mqtt.encoder().is_5()) => {
            client.close(CloseReason::AuthenticationFailure);
        }
        Renewal::Gone => client.close(CloseReason::ClientClosed),
        // Without an error, so that client libraries reconnect under the new scope.
        Renewal::SignerChanged => client.close(CloseReason::AuthenticationFailure),
        Renewal::Unpinned => client.close(CloseReason::TlsHandshakeFailure),
        Renewal::Refused(refusal) => service.refuse_login(client, &refusal),
    }
    true
}

/// Removes subscriptions that are no longer permitted and reports each to the client.
fn retain_permitted(service: &Arc<ClientService>, client: &Arc<Client>) {
    // The binding is read under this lock, so that the last of two concurrent renewals applies the newest.
    let mut subscriptions = client.subscriptions.lock();
    let Some(binding) = client.binding() else { return };
    let everything = Permissions::default();
    let permissions = binding.permissions.as_deref().unwrap_or(&everything);
    let lost = subscriptions.retain_permitted(&binding.account, permissions);
    drop(subscriptions);
    if let Some(mqtt) = &client.mqtt {
        mqtt.notify(MqttEvent::PermissionsChanged);
    }
    let mut dirty = DirtySet::default();
    for text in &lost {
        if client.mqtt.is_none() {
            client.out.append(&encode::err(text));
        }
        let subscription = text.strip_prefix(SUBSCRIPTION_VIOLATION).unwrap_or(text);
        let user = binding.user.as_deref().unwrap_or_default();
        tracing::info!("Removed sub {subscription} for User {user:?} - not authorized");
    }
    if !lost.is_empty() {
        dirty.mark(&client.out);
    }
    service.bus.flush_interest();
}

/// Enforces account limits by closing the newest connections and those with too many subscriptions.
fn enforce_account_limits(service: &Arc<ClientService>, clients: Vec<Arc<Client>>) {
    let mut members: HashMap<String, (Arc<Account>, Vec<Arc<Client>>)> = HashMap::new();
    for client in clients.into_iter().filter(|client| !client.out.is_closing()) {
        let Some(binding) = client.binding() else { continue };
        let name = binding.account.name().to_owned();
        members.entry(name).or_insert_with(|| (Arc::clone(&binding.account), Vec::new())).1.push(client);
    }
    for (account, mut clients) in members.into_values() {
        let limits = account.limits();
        if let Some(max) = limits.subscriptions_max {
            clients.retain(|client| {
                let is_locked_out = max == 0 && client.binding().is_some_and(|binding| binding.jwt.is_some());
                let keep = !is_locked_out && client.subscriptions.lock().len() <= max as usize;
                if !keep {
                    refuse(
                        service,
                        client,
                        error::SUBSCRIPTIONS_EXCEEDED,
                        CloseReason::MaximumSubscriptionsExceeded,
                    );
                }
                keep
            });
        }
        if let Some(max) = limits.connections_max {
            for client in beyond(clients, max) {
                let reason = CloseReason::MaximumAccountConnectionsExceeded;
                refuse(service, &client, error::ACCOUNT_CONNECTIONS_EXCEEDED, reason);
            }
        }
    }
}

fn enforce_connection_limit(service: &Arc<ClientService>) {
    let max = service.bus.options().limits.max_connections;
    let open = service.bus.clients.all().into_iter().filter(|client| !client.out.is_closing()).collect();
    let excess = beyond(open, max);
    for client in &excess {
        refuse(service, client, error::CONNECTIONS_EXCEEDED, CloseReason::MaximumConnectionsExceeded);
    }
    if !excess.is_empty() {
        tracing::info!("Closed {} connections to fall within max_connections", excess.len());
    }
}

/// The newest of these, if there are more than `max`.
fn beyond(mut clients: Vec<Arc<Client>>, max: u32) -> Vec<Arc<Client>> {
    clients.sort_by_key(|client| client.id);
    clients.split_off(clients.len().min(max as usize))
}

pub(super) fn refuse(service: &Arc<ClientService>, client: &Arc<Client>, text: &str, reason: CloseReason) {
    service.log_client_error(client, text);
    client.refuse(text, reason);
}
