//! Keeps one entry of `remotes` connected. Its task dials, waits for the connection to end, and dials again.

use std::sync::Arc;

use protocol::error::CloseReason;
use tokio::sync::watch;

use super::register::Pending;
use super::remote::Remote;
use super::settings::RemoteSettings;
use super::solicit::{self, DialError};
use super::{LeafService, checks, info, limits};
use crate::base::{Life, clock};
use crate::bus::Bus;
use crate::bus::leafnodes::RemoteState;
use crate::peer::{HandshakeError, dial};

/// The service's handle of a remote. Dropping it closes the connection and ends the task.
#[derive(Debug)]
pub(super) struct Handle {
    bus: Arc<Bus>,
    remote: Arc<Remote>,
    settings: watch::Sender<Arc<RemoteSettings>>,
}

impl Handle {
    pub(super) fn new(bus: &Arc<Bus>, settings: &Arc<RemoteSettings>) -> Self {
        let (id, options) = (bus.next_id(), &settings.options);
        let (account, migrate_after) = (options.account.clone(), options.migrate_after);
        let address = options.urls[0].address.authority();
        let state = RemoteState {
            account,
            address,
            down_since: Some(clock::now()),
            is_extended: None,
            migrate_after,
        };
        bus.leafnodes.set_remote(id, Some(state));
        let (sender, receiver) = watch::channel(Arc::clone(settings));
        let remote = Remote::new(id, receiver);
        Self { bus: Arc::clone(bus), remote: Arc::new(remote), settings: sender }
    }

    pub(super) fn start(&self, service: &Arc<LeafService>) {
        tokio::spawn(maintain(Arc::clone(service), Arc::clone(&self.remote)));
    }

    pub(super) fn settings(&self) -> Arc<RemoteSettings> {
        self.remote.settings()
    }

    /// Applies reloaded settings of the same remote.
    pub(super) fn update(&self, settings: &Arc<RemoteSettings>) {
        let options = &settings.options;
        self.bus.leafnodes.update_remote(self.remote.id, |state| state.migrate_after = options.migrate_after);
        if options.ignore_discovered_servers {
            self.remote.urls.lock().retain_configured(options);
        }
        self.settings.send_replace(Arc::clone(settings));
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.bus.leafnodes.set_remote(self.remote.id, None);
    }
}

/// Dials until the remote is removed or the server leaves.
async fn maintain(service: Arc<LeafService>, remote: Arc<Remote>) {
    let (bus, mut changes) = (&service.bus, remote.settings.clone());
    let (mut failures, mut has_connected) = (0, false);
    while bus.life() < Life::LameDuck && changes.has_changed().is_ok() {
        let (settings, url) = (changes.borrow_and_update().clone(), remote.urls.lock().next());
        let cluster = info::cluster_name(bus);
        let outcome = tokio::select! {
            outcome = solicit::connect(&service, &remote, &settings, &url, &cluster) => outcome,
            // The attempt must not use certificates or deny lists that a reload has replaced.
            _ = changes.changed() => continue,
        };
        let interval = bus.options().leafnodes.reconnect;
        match outcome {
            Ok(pending) => {
                (failures, has_connected) = (0, true);
                bus.leafnodes.update_remote(remote.id, |state| state.down_since = None);
                let is_outdated = supervise(bus, pending, (settings, &cluster), &mut changes).await;
                bus.leafnodes.update_remote(remote.id, |state| state.down_since = Some(clock::now()));
                if is_outdated {
                    continue;
                }
            }
            Err(error) => {
                failures += 1;
                if let DialError::Handshake(HandshakeError::Peer(text)) = &error {
                    remote.delay(checks::delay_after(text).unwrap_or_default());
                }
                report(bus, format_args!("{url} (attempt {failures})"), &error, (failures, has_connected));
            }
        }
        let pause = std::mem::take(&mut *remote.delay.lock()) + interval + dial::jitter(interval);
        // A reload may have fixed the cause, so it ends the pause.
        let _ = tokio::time::timeout(pause, changes.changed()).await;
    }
}

/// Runs a connection until it ends. True if this server closed it because its settings or cluster name changed.
async fn supervise(
    bus: &Bus,
    pending: Pending,
    (mut settings, cluster): (Arc<RemoteSettings>, &str),
    changes: &mut watch::Receiver<Arc<RemoteSettings>>,
) -> bool {
    let leaf = Arc::clone(pending.leaf());
    let mut routes = bus.links.changes();
    let mut session = pending.start();
    // A generated cluster name changes when routes connect, and the hub needs it to avoid echoes.
    while info::cluster_name(bus) == cluster {
        tokio::select! {
            _ = &mut session => return false,
            Ok(()) = routes.changed() => {}
            changed = changes.changed() => {
                let new = changes.borrow_and_update().clone();
                let (before, now) = (&settings.options.compression, &new.options.compression);
                if changed.is_err() || settings.differs_from(&new) || !limits::keeps_compression(&leaf, before, now) {
                    break;
                }
                settings = new;
            }
        }
    }
    tracing::info!(
        "Closing the connection to leafnode remote {}: its settings changed",
        settings.options.urls[0]
    );
    leaf.link.out.finish(b"", CloseReason::ClientClosed);
    // The session has logged its own end.
    let _ = session.await;
    true
}

/// Logs a failure. For an unreachable hub, `connect_error_reports` or `reconnect_error_reports` sets the rate.
fn report(
    bus: &Bus,
    attempt: std::fmt::Arguments<'_>,
    error: &DialError,
    (failures, has_connected): (u32, bool),
) {
    let options = bus.options();
    let every = if has_connected { options.reconnect_error_reports } else { options.connect_error_reports };
    let is_refusal = !matches!(error, DialError::Io(_));
    let error = checks::printable(&error.to_string());
    if is_refusal || dial::is_reported(failures, every) {
        tracing::error!("Error trying to connect as leafnode to remote server {attempt}: {error}");
    } else {
        tracing::debug!("Error trying to connect as leafnode to remote server {attempt}: {error}");
    }
}
