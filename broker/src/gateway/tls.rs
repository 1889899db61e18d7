//! The TLS settings of the gateway listener and of each remote.

use std::collections::{BTreeMap, BTreeSet};

use config::options::{Gateway, Tls};

use crate::bus::gateways::Connection;
use crate::transport::ocsp::Listener;
use crate::transport::tls::{Acceptor, Connector, TlsError, check_pins};

/// Loaded certificates. Everything is absent for gateways without TLS.
#[derive(Debug, Default)]
pub struct GatewayTls {
    /// The `tls` block of the listener.
    pub(super) options: Option<Tls>,
    /// For inbound connections.
    pub acceptor: Option<Acceptor>,
    /// For discovered clusters.
    fallback: Option<Outbound>,
    remotes: BTreeMap<String, Outbound>,
}

#[derive(Debug)]
struct Outbound {
    connector: Connector,
    pins: BTreeSet<String>,
}

impl GatewayTls {
    /// Loads the files that the options name.
    pub(super) fn new(options: &Gateway) -> Result<Self, TlsError> {
        let outbound = |tls: &Tls, hosts: &[&str]| {
            let mut tls = tls.clone();
            // A remote's own block does not lift the pins of the gateway.
            if let Some(shared) = options.tls.as_ref().filter(|_| tls.pinned_certs.is_empty()) {
                tls.pinned_certs.clone_from(&shared.pinned_certs);
            }
            Connector::new(&tls, hosts).map(|connector| Outbound { connector, pins: tls.pinned_certs })
        };
        let mut remotes = BTreeMap::new();
        for remote in options.remotes.iter().filter(|remote| remote.name != options.name) {
            if let Some(tls) = remote.tls.as_ref().or(options.tls.as_ref()) {
                // Gossip brings IP addresses, for which a certificate of a configured host name is accepted.
                let hosts: Vec<_> = remote.urls.iter().map(|url| url.host.as_str()).collect();
                remotes.insert(remote.name.clone(), outbound(tls, &hosts)?);
            }
        }
        Ok(Self {
            options: options.tls.clone(),
            acceptor: options.tls.as_ref().map(Acceptor::for_peers).transpose()?,
            fallback: options.tls.as_ref().map(|tls| outbound(tls, &[])).transpose()?,
            remotes,
        })
    }

    fn outbound(&self, cluster: &str) -> Option<&Outbound> {
        self.remotes.get(cluster).or(self.fallback.as_ref())
    }

    /// The connector for a cluster, if it is dialled with TLS.
    pub(super) fn connector(&self, cluster: &str) -> Option<&Connector> {
        self.outbound(cluster).map(|outbound| &outbound.connector)
    }

    /// Checks the key of an open connection against the pins.
    pub(super) fn check_pins(&self, connection: &Connection) -> Result<(), TlsError> {
        let pins = if connection.link.solicited {
            self.outbound(&connection.cluster).map(|outbound| &outbound.pins)
        } else {
            self.options.as_ref().map(|tls| &tls.pinned_certs)
        };
        match (pins, &connection.tls) {
            (Some(pins), Some(session)) => check_pins(pins, session),
            (Some(pins), None) if !pins.is_empty() => Err(TlsError::NoPeerCertificate),
            _ => Ok(()),
        }
    }

    /// The listener paired with each connector, so that all of them get OCSP checks.
    pub fn ocsp_listeners(&self) -> Vec<Listener<'_>> {
        let (Some(options), Some(acceptor)) = (&self.options, &self.acceptor) else { return Vec::new() };
        let connectors =
            self.fallback.iter().chain(self.remotes.values()).map(|outbound| &outbound.connector);
        connectors
            .map(|connector| Listener { name: "Gateway", options, acceptor, connector: Some(connector) })
            .collect()
    }
}
