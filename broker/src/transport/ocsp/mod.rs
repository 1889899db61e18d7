//! OCSP stapling for the server's certificates, and revocation checks of clients and routes.
//!
//! [`Ocsp::prepare`] attaches staples and checks to new acceptors before they serve a handshake. The refresh tasks
//! belong to those acceptors, so they end when a reload replaces them or is rejected.
//!
//! Without an `ocsp` option, stapling is best effort: no start, reload, handshake or route fails for lack of an
//! answer from a responder.

mod cache;
mod cache_file;
mod files;
mod peer;
mod responder;
mod staple;

use std::sync::{Arc, Weak};

use api::monitor::OcspCacheVarz;
use config::options::{OcspCache, OcspMode, OcspPeer, Options, Tls};
use parking_lot::Mutex;
use tokio::sync::{Notify, broadcast};

use self::cache::Cache;
pub use self::peer::Rejection;
use self::peer::{ChainCheck, RouteCheck};
pub use self::staple::StapleError;
use self::staple::{Settings, Stapler};
use super::tls::{Acceptor, Connector, Credential};

/// Rejections that may wait to be published. The oldest are dropped.
const REJECTIONS_MAX: usize = 256;
/// The name of the leafnode listener, and the kind of its connections in events.
pub const LEAFNODE: &str = "Leafnode";

/// A TLS listener with the options that it was created from.
#[derive(Debug, Clone, Copy)]
pub struct Listener<'a> {
    /// The listener's name in log lines.
    pub name: &'static str,
    /// Its `tls` block.
    pub options: &'a Tls,
    /// Its acceptor.
    pub acceptor: &'a Acceptor,
    /// For routes and gateways only: the connector of the same block.
    pub connector: Option<&'a Connector>,
}

/// The result of [`Ocsp::prepare`].
#[derive(Debug)]
pub struct Prepared {
    staplers: Vec<Arc<Stapler>>,
    cache: Option<Arc<Cache>>,
}

/// The OCSP state that outlives reloads.
#[derive(Debug)]
pub struct Ocsp {
    staplers: Mutex<Vec<Weak<Stapler>>>,
    /// `ocsp_cache`, while a listener checks clients.
    cache: Mutex<Option<Arc<Cache>>>,
    /// Responses about route peers, in memory only.
    route_cache: Arc<Cache>,
    rejections: broadcast::Sender<Arc<Rejection>>,
    revoked: Arc<Notify>,
}

impl Default for Ocsp {
    fn default() -> Self {
        Self {
            staplers: Mutex::default(),
            cache: Mutex::default(),
            route_cache: Arc::new(Cache::new(OcspCache::default())),
            rejections: broadcast::Sender::new(REJECTIONS_MAX),
            revoked: Arc::default(),
        }
    }
}

impl Ocsp {
    /// Obtains the staples of new listeners and attaches their peer checks. Active listeners are not affected.
    pub async fn prepare(
        &self,
        options: &Options,
        listeners: &[Listener<'_>],
    ) -> Result<Prepared, StapleError> {
        let mut prepared = Prepared { staplers: Vec::new(), cache: None };
        for listener in listeners {
            let mut is_stapled = false;
            for credential in listener.acceptor.credentials() {
                if !needs_staple(credential, options.ocsp.mode) {
                    continue;
                }
                match self.stapler(options, listener, credential, &mut prepared).await {
                    Ok(stapler) => {
                        credential.set_staple(stapler);
                        is_stapled = true;
                    }
                    Err(error) if options.ocsp.is_configured => return Err(error),
                    Err(error) => tracing::warn!("Continuing without a staple: {error}"),
                }
            }
            if is_stapled {
                tracing::info!("OCSP Stapling enabled for {} connections", listener.name);
            }
            if let Some(connector) = listener.connector {
                connector.refuse_revoked();
            }
            match (listener.connector, &listener.options.ocsp_peer) {
                (Some(connector), _) if is_stapled => {
                    let check = Arc::new(RouteCheck::new(&options.ocsp, Arc::clone(&self.route_cache)));
                    if options.ocsp.is_configured {
                        connector.require_staple(Arc::clone(&check) as _);
                    }
                    listener.acceptor.set_peer_check(check);
                }
                (None, Some(peer)) if listener.acceptor.verifies_peers() => {
                    let kind = if listener.name == LEAFNODE { LEAFNODE } else { "Client" };
                    let check = self.peer_check(options, peer, (kind, "client"), &mut prepared).await;
                    listener.acceptor.set_peer_check(check);
                }
                _ => {}
            }
        }
        Ok(prepared)
    }

    /// Applies the `ocsp_peer` of a leafnode remote to the hubs that a new connector dials.
    pub async fn prepare_remote(
        &self,
        options: &Options,
        tls: &Tls,
        connector: &Connector,
        prepared: &mut Prepared,
    ) {
        if let Some(peer) = &tls.ocsp_peer {
            connector.set_peer_check(self.peer_check(options, peer, (LEAFNODE, "server"), prepared).await);
        }
    }

    async fn peer_check(
        &self,
        options: &Options,
        peer: &OcspPeer,
        names: (&'static str, &'static str),
        prepared: &mut Prepared,
    ) -> Arc<ChainCheck> {
        if prepared.cache.is_none() && options.ocsp_cache.is_enabled {
            prepared.cache = Some(self.open_cache(&options.ocsp_cache).await);
        }
        Arc::new(ChainCheck::new(peer.clone(), names, prepared.cache.clone(), self.rejections.clone()))
    }

    /// Records that the prepared listeners are the active ones.
    pub fn commit(&self, prepared: Prepared) {
        *self.staplers.lock() = prepared.staplers.iter().map(Arc::downgrade).collect();
        *self.cache.lock() = prepared.cache;
    }

    /// Completes when the server must stop, because a responder no longer reports its certificate as good.
    pub async fn revoked(&self) {
        self.revoked.notified().await;
    }

    /// Receives the clients that `ocsp_peer` rejects from now on.
    pub fn rejections(&self) -> broadcast::Receiver<Arc<Rejection>> {
        self.rejections.subscribe()
    }

    /// Statistics of `ocsp_cache`, if it is in use.
    pub fn cache_varz(&self) -> Option<OcspCacheVarz> {
        self.cache.lock().as_ref().map(|cache| cache.varz())
    }

    /// Writes `ocsp_cache` to disk if it has changed.
    pub async fn save_cache(&self) {
        let cache = self.cache.lock().clone();
        if let Some(cache) = cache {
            cache_file::save(&cache).await;
        }
    }

    async fn open_cache(&self, options: &OcspCache) -> Arc<Cache> {
        let active = self.cache.lock().clone();
        if let Some(active) = active.filter(|active| active.options == *options) {
            return active;
        }
        self.save_cache().await;
        cache_file::open(options.clone()).await
    }

    /// Listeners that share a certificate share its stapler.
    async fn stapler(
        &self,
        options: &Options,
        listener: &Listener<'_>,
        credential: &Credential,
        prepared: &mut Prepared,
    ) -> Result<Arc<Stapler>, StapleError> {
        let is_same = |stapler: &Arc<Stapler>| stapler.is_for(credential);
        if let Some(shared) = prepared.staplers.iter().find(|stapler| is_same(stapler)) {
            return Ok(Arc::clone(shared));
        }
        let previous = self.staplers.lock().iter().filter_map(Weak::upgrade).find(is_same);
        let must_be_good = matches!(options.ocsp.mode, OcspMode::Always | OcspMode::Must);
        let settings = Settings {
            urls: &options.ocsp.urls,
            clock_skew: options.ocsp.allowed_clock_skew,
            store_dir: options.store_dir.as_deref(),
            ca_file: listener.options.ca_file.as_deref(),
            is_required: options.ocsp.is_configured,
            stop: must_be_good.then(|| Arc::clone(&self.revoked)),
        };
        let stapler = Stapler::start(credential, settings, previous.as_deref()).await?;
        prepared.staplers.push(Arc::clone(&stapler));
        Ok(stapler)
    }
}

fn needs_staple(credential: &Credential, mode: OcspMode) -> bool {
    let must_staple = pki::ocsp::must_staple(credential.leaf());
    if must_staple && mode == OcspMode::Never {
        tracing::warn!("Certificate at '{}' has MustStaple but OCSP is disabled", credential.file);
    }
    mode == OcspMode::Always || (must_staple && mode != OcspMode::Never)
}
