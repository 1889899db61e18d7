//! The certificates of the leafnode listener and of each remote, loaded for one configuration.

use std::sync::Arc;

use config::options::{LeafRemote, LeafUrl, Options, Tls};

use crate::transport::ocsp::{self, Ocsp};
use crate::transport::tls::{Acceptor, Connector, TlsError, warn_if_insecure};

/// Everything that can fail to load. A reload builds it before it changes anything.
#[derive(Debug)]
pub struct Prepared {
    /// TLS of the listener.
    pub acceptor: Option<Acceptor>,
    /// The enabled remotes.
    pub remotes: Vec<Arc<RemoteSettings>>,
}

impl Prepared {
    /// Reads the certificates that the options name.
    pub fn new(options: &Options) -> Result<Self, TlsError> {
        let leafnodes = &options.leafnodes;
        let enabled = leafnodes.remotes.iter().filter(|remote| !remote.disabled);
        Ok(Self {
            acceptor: leafnodes.listen.as_ref().and(leafnodes.tls.as_ref()).map(Acceptor::new).transpose()?,
            remotes: enabled
                .map(|remote| RemoteSettings::new(remote, leafnodes.tls.as_ref()).map(Arc::new))
                .collect::<Result<_, _>>()?,
        })
    }

    /// The listener, for [`Ocsp::prepare`].
    pub fn ocsp_listener<'a>(&'a self, options: &'a Options) -> Option<ocsp::Listener<'a>> {
        let (options, acceptor) = (options.leafnodes.tls.as_ref()?, self.acceptor.as_ref()?);
        Some(ocsp::Listener { name: ocsp::LEAFNODE, options, acceptor, connector: None })
    }

    /// Attaches the `ocsp_peer` checks of the remotes. Call it before they are dialled.
    pub async fn prepare_ocsp(&self, ocsp: &Ocsp, options: &Options, prepared: &mut ocsp::Prepared) {
        for remote in &self.remotes {
            if let Some(connector) = &remote.connector {
                ocsp.prepare_remote(options, &remote.tls, connector, prepared).await;
            }
        }
    }
}

/// An entry of `remotes` with its certificates.
#[derive(Debug)]
pub struct RemoteSettings {
    pub(super) options: LeafRemote,
    /// The remote's `tls` block, or the defaults.
    pub(super) tls: Tls,
    /// Set if the configuration requires TLS. Otherwise the hub may still ask for it.
    pub(super) connector: Option<Arc<Connector>>,
    /// Set for an `https` proxy.
    pub(super) proxy_connector: Option<Connector>,
}

impl RemoteSettings {
    fn new(options: &LeafRemote, listener: Option<&Tls>) -> Result<Self, TlsError> {
        let mut tls = options.tls.clone().unwrap_or_default();
        warn_if_insecure("leafnodes", [&tls]);
        // nats-server applies the listener's pins to the hubs too.
        if let Some(listener) = listener.filter(|_| tls.pinned_certs.is_empty()) {
            tls.pinned_certs.clone_from(&listener.pinned_certs);
        }
        let proxy = options.proxy.as_ref().filter(|proxy| proxy.url.scheme == "https");
        let proxy_connector = proxy.map(|proxy| Connector::new(&proxy.tls.clone().unwrap_or_default(), &[]));
        let mut settings = Self {
            options: options.clone(),
            tls,
            connector: None,
            proxy_connector: proxy_connector.transpose()?,
        };
        if options.tls.is_some() || options.urls.iter().any(LeafUrl::requires_tls) {
            settings.connector = Some(settings.load_connector()?);
        }
        Ok(settings)
    }

    /// A hub that is dialled by IP address may present the certificate of a configured host name.
    pub(super) fn load_connector(&self) -> Result<Arc<Connector>, TlsError> {
        let hosts: Vec<_> = self.options.urls.iter().map(|url| url.address.host.as_str()).collect();
        Connector::new(&self.tls, &hosts).map(Arc::new)
    }

    /// Whether a connection that was opened with these settings must be replaced under `new`.
    pub(super) fn differs_from(&self, new: &Self) -> bool {
        let relevant = |settings: &Self| LeafRemote {
            tls: settings.connector.as_ref().map(|_| Tls {
                pinned_certs: settings.tls.pinned_certs.clone(),
                insecure: settings.tls.insecure,
                ..Tls::default()
            }),
            compression: Default::default(),
            migrate_after: None,
            no_randomize: false,
            ignore_discovered_servers: false,
            first_info_timeout: Default::default(),
            dial_timeout: None,
            ..settings.options.clone()
        };
        relevant(self) != relevant(new)
    }
}
