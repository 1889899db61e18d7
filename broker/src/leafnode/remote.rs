//! The state of one entry of `remotes` that outlives its connections.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::info::Info;
use tokio::sync::watch;

use super::permissions::End;
use super::settings::RemoteSettings;
use super::urls::Urls;
use crate::bus::leafnodes::Leaf;
use crate::bus::{Bus, extension};
use crate::transport::tls::{Connector, TlsError};

/// The state that a remote's task shares with its session.
#[derive(Debug)]
pub(super) struct Remote {
    pub(super) id: u64,
    pub(super) settings: watch::Receiver<Arc<RemoteSettings>>,
    pub(super) urls: Mutex<Urls>,
    /// An extra pause before the next attempt.
    pub(super) delay: Mutex<Duration>,
    /// Set once a hub has asked for TLS. No later connection is made without it.
    learned_tls: Mutex<Option<Arc<Connector>>>,
}

impl Remote {
    pub(super) fn new(id: u64, settings: watch::Receiver<Arc<RemoteSettings>>) -> Self {
        let urls = Mutex::new(Urls::new(&settings.borrow().options));
        Self { id, settings, urls, delay: Mutex::default(), learned_tls: Mutex::default() }
    }

    pub(super) fn settings(&self) -> Arc<RemoteSettings> {
        self.settings.borrow().clone()
    }

    pub(super) fn delay(&self, delay: Duration) {
        *self.delay.lock() = delay;
    }

    /// The connector, if TLS is required before the hub has said anything.
    pub(super) fn connector(&self, settings: &RemoteSettings) -> Option<Arc<Connector>> {
        settings.connector.clone().or_else(|| self.learned_tls.lock().clone())
    }

    /// Loads the system's CAs, because the hub requires TLS and the remote has no `tls` block.
    pub(super) async fn learn_tls(&self, settings: &Arc<RemoteSettings>) -> Result<Arc<Connector>, TlsError> {
        let settings = Arc::clone(settings);
        let loaded = tokio::task::spawn_blocking(move || settings.load_connector()).await;
        let connector = loaded.map_err(|error| TlsError::Io(error.into()))??;
        Ok(Arc::clone(self.learned_tls.lock().insert(connector)))
    }

    /// Records the hub's answer to CONNECT. Returns whether the link extends its JetStream domain.
    pub(super) fn confirm(&self, bus: &Bus, info: &Info) -> bool {
        let is_extended = is_extended(bus, info);
        bus.leafnodes.update_remote(self.id, |state| state.is_extended = Some(is_extended));
        self.urls.lock().discover(&self.settings().options, info);
        is_extended
    }

    /// Applies a later INFO: the hub's URLs, and new permissions if it has any.
    pub(super) fn update(&self, bus: &Bus, leaf: &Leaf, info: &Info) {
        let settings = self.settings();
        self.urls.lock().discover(&settings.options, info);
        if info.import.is_some() || info.export.is_some() {
            let end =
                End { options: &bus.options(), account: &leaf.account, is_extended: is_extended(bus, info) };
            let hub_account = leaf.link.leafnode().and_then(|own| own.remote_account()).unwrap_or_default();
            bus.set_leaf_permissions(&leaf.link, end.solicited(&settings.options, hub_account, info));
        }
    }
}

fn is_extended(bus: &Bus, info: &Info) -> bool {
    let options = bus.options();
    info.myelin_extend
        && extension::is_wanted(&options)
        && options.jetstream.domain.as_deref().unwrap_or_default() == info.domain
}
