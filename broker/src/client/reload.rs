//! Applies reloaded users, permissions and limits to connected clients.

use std::collections::HashMap;
use std::sync::Arc;

use protocol::client::encode;
use protocol::error::{self, CloseReason};
use routing::permission::Permissions;

use crate::auth::{Authenticator, Renewal};
use crate::bus::{Account, Binding, Client};
use crate::client::ClientService;
use crate::transport::flush::DirtySet;

/// Start of the text for a lost subscription; the rest names it.
const SUBSCRIPTION_VIOLATION: &str = "Permissions Violation for Subscription to ";

/// Re-authenticates all bound clients and enforces limits. Sessions that are authenticating concurrently
/// detect the reload themselves.
pub(super) async fn sweep(service: &Arc<ClientService>, old: &Authenticator) {
    for client in service.bus.clients.all() {
        if let Some(binding) = client.binding() {
            renew(service, &client, &binding, old).await;
        }
    }
    enforce_account_limits(service);
    enforce_connection_limit(service);
}

async fn renew(
    service: &Arc<ClientService>,
    client: &Arc<Client>,
    binding: &Arc<Binding>,
    old: &Authenticator,
) {
    let (presented, tls) = {
        let identity = client.identity.lock();
        (identity.credentials.clone(), identity.tls.clone())
    };
    match service.auth().renew(old, &presented, tls.as_ref(), binding).await {
        Renewal::Unchanged => {
            // Rebinding makes the session pick up changed limits.
            client.rebind(binding, Arc::clone(binding));
        }
        Renewal::Changed(new) => {
            let new = Arc::new(new);
            if client.rebind(binding, Arc::clone(&new)) {
                retain_permitted(service, client, &new);
            }
        }
        Renewal::Gone => client.out.finish(b"", CloseReason::ClientClosed),
        Renewal::Refused(refusal) => {
            service.on_auth_error(client, &refusal);
            client.refuse(error::AUTHORIZATION_VIOLATION, CloseReason::AuthenticationFailure);
        }
    }
}

/// Removes subscriptions that are no longer permitted and reports each to the client.
fn retain_permitted(service: &Arc<ClientService>, client: &Arc<Client>, binding: &Binding) {
    let everything = Permissions::default();
    let permissions = binding.permissions.as_deref().unwrap_or(&everything);
    let lost = client.subscriptions.lock().retain_permitted(&binding.account, permissions);
    let mut dirty = DirtySet::default();
    for text in &lost {
        client.out.append(&encode::err(text));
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
fn enforce_account_limits(service: &Arc<ClientService>) {
    let mut members: HashMap<String, (Arc<Account>, Vec<Arc<Client>>)> = HashMap::new();
    for client in service.bus.clients.all().into_iter().filter(|client| !client.out.is_closing()) {
        let Some(binding) = client.binding() else { continue };
        let name = binding.account.name().to_owned();
        members.entry(name).or_insert_with(|| (Arc::clone(&binding.account), Vec::new())).1.push(client);
    }
    for (account, mut clients) in members.into_values() {
        let limits = account.limits();
        if let Some(max) = limits.subscriptions_max {
            clients.retain(|client| {
                let keep = client.subscriptions.lock().len() <= max as usize;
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

fn refuse(service: &Arc<ClientService>, client: &Arc<Client>, text: &str, reason: CloseReason) {
    service.log_client_error(client, text);
    client.refuse(text, reason);
}
