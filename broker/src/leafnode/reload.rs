//! Applies reloads and account updates to remotes and open connections.
//!
//! A connection whose permissions change is closed. The peer then learns the new ones in its next handshake and
//! announces the interest that it had held back.

use std::sync::Arc;

use config::options::Options;
use protocol::error::CloseReason;

use super::dialler::Handle;
use super::limits::{apply_limits, close, enforce_account_limits, keeps_compression, refuse};
use super::{LeafService, connection_type};
use crate::auth::{AccountUpdates, Attempt, Authenticator, Library, Refusal, Renewal};
use crate::bus::Binding;
use crate::bus::leafnodes::{Leaf, Opener};

/// Stops the remotes that are gone or disabled, updates the others, and dials new ones.
pub(super) fn remotes(service: &Arc<LeafService>) {
    let mut handles = service.remotes.lock();
    let mut old = std::mem::take(&mut *handles);
    let mut added = Vec::new();
    for settings in &service.settings().remotes {
        match old.iter().position(|handle| handle.settings().options.is_same_remote(&settings.options)) {
            Some(index) => {
                old[index].update(settings);
                handles.push(old.swap_remove(index));
            }
            None => added.push(Handle::new(&service.bus, settings)),
        }
    }
    drop(old);
    added.iter().for_each(|handle| handle.start(service));
    handles.extend(added);
}

/// Checks all connections against the reloaded options.
pub(super) async fn connections(service: &LeafService, old: &Options, old_auth: &Arc<Authenticator>) {
    let leaves = service.bus.leafnodes.all();
    for leaf in &leaves {
        catch_up(service, leaf, old, old_auth).await;
        tokio::task::coop::consume_budget().await;
    }
    enforce_account_limits(leaves);
}

/// Checks a connection that was admitted under `old` and `old_auth` against the current state.
pub(super) async fn catch_up(
    service: &LeafService,
    leaf: &Leaf,
    old: &Options,
    old_auth: &Arc<Authenticator>,
) {
    if let Opener::Peer { nonce, credentials } = &leaf.opener {
        let (auth, binding, link) = (service.auth.load_full(), leaf.binding(), &leaf.link);
        if !Arc::ptr_eq(&auth, old_auth) {
            let attempt = Attempt {
                id: link.id,
                connection_type: connection_type(link.out.is_websocket()),
                peer: link.peer,
                tls: leaf.tls.clone(),
                nonce: *nonce,
                credentials: Arc::clone(credentials),
                library: Library::default(),
            };
            apply(leaf, &binding, auth.renew(old_auth, &attempt, &binding).await);
        }
        if !keeps_compression(leaf, &old.leafnodes.compression, &service.bus.options().leafnodes.compression)
        {
            close(leaf, "compression changed", CloseReason::ClientClosed);
        }
    }
    renew_account(service, leaf);
}

/// Renews the connections of updated accounts.
pub(super) async fn apply_updates(service: Arc<LeafService>, updates: AccountUpdates) {
    loop {
        let accounts = updates.next().await;
        let mut leaves = service.bus.leafnodes.all();
        leaves.retain(|leaf| accounts.contains(leaf.account.name()));
        for leaf in &leaves {
            renew_account(&service, leaf);
            tokio::task::coop::consume_budget().await;
        }
        enforce_account_limits(leaves);
    }
}

fn renew_account(service: &LeafService, leaf: &Leaf) {
    let (auth, binding) = (service.auth.load(), leaf.binding());
    let is_active = auth.is_active(leaf.account.name());
    apply(
        leaf,
        &binding,
        if is_active { auth.renew_account(&binding) } else { Renewal::Refused(Refusal::AccountExpired) },
    );
    apply_limits(&service.bus, leaf);
}

fn apply(leaf: &Leaf, binding: &Arc<Binding>, renewal: Renewal) {
    match renewal {
        Renewal::Unchanged => {}
        Renewal::Changed(new) if new.permissions == binding.permissions => {
            *leaf.binding.lock() = Arc::new(new)
        }
        Renewal::Changed(_) => close(leaf, "its permissions changed", CloseReason::ClientClosed),
        Renewal::Gone => close(leaf, "its user was removed or moved", CloseReason::AuthenticationFailure),
        Renewal::SignerChanged => close(leaf, "its signing key changed", CloseReason::AuthenticationFailure),
        Renewal::Unpinned => close(leaf, "its certificate is not pinned", CloseReason::TlsHandshakeFailure),
        Renewal::Refused(refusal) => {
            let (text, reason) = refusal.outcome();
            refuse(leaf, &refusal, text, reason);
        }
    }
}
