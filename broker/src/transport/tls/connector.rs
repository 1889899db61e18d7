//! The client side of TLS on links that this server dials.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use config::options::Tls;
use pki::{ServerVerifier, StapleObserver, Trust, Usage};
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::session::Session;
use super::{PeerCheck, TlsError, check_pins, material};
use crate::transport::stream::Socket;

/// Client side of TLS for the links of one block.
pub struct Connector {
    tls: TlsConnector,
    verifier: Arc<ServerVerifier>,
    timeout: Duration,
    pins: BTreeSet<String>,
    trust: Option<Trust>,
    peer_check: OnceLock<Arc<dyn PeerCheck>>,
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connector").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

impl Connector {
    /// Loads the material that the options name. Its certificates are shown to peers that ask for one.
    pub fn new(options: &Tls, route_hosts: &[&str]) -> Result<Self, TlsError> {
        let provider = material::provider(options);
        let certificates = material::certificates(options)?;
        let trust = (!options.insecure).then(|| material::trust(options.ca_file.as_deref())).transpose()?;
        let names = route_hosts.iter().filter_map(|host| ServerName::try_from((*host).to_owned()).ok());
        let route_hosts = names.filter(|name| matches!(name, ServerName::DnsName(_))).collect();
        let verifier = Arc::new(ServerVerifier::new(trust.clone(), route_hosts));
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(material::versions(options))
            .map_err(TlsError::Settings)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier) as _)
            .with_client_cert_resolver(Arc::new(certificates));
        // Links live long; a full handshake each time means that trust is always that of now.
        config.resumption = Resumption::disabled();
        let tls = TlsConnector::from(Arc::new(config));
        Ok(Self {
            tls,
            verifier,
            timeout: options.timeout,
            pins: options.pinned_certs.clone(),
            trust,
            peer_check: OnceLock::new(),
        })
    }

    /// From now on, a server that staples its own revocation is refused.
    pub fn refuse_revoked(&self) {
        self.verifier.refuse_revoked();
    }

    /// From now on, servers must staple a current OCSP response with the status good.
    pub fn require_staple(&self, observer: Arc<dyn StapleObserver>) {
        self.verifier.require_staple(observer);
    }

    /// Checks each server after its handshake from now on. Only the first call has an effect.
    pub fn set_peer_check(&self, check: Arc<dyn PeerCheck>) {
        self.peer_check.get_or_init(|| check);
    }

    /// Time for a handshake.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The trust and the certificates, for a library that makes its own connections.
    pub fn client_config(&self) -> ClientConfig {
        ClientConfig::clone(self.tls.config())
    }

    /// Performs the handshake within the configured timeout, verifying the certificate against `host`.
    pub async fn connect(
        &self,
        host: &str,
        socket: Socket,
    ) -> Result<(TlsStream<Socket>, Session), TlsError> {
        let name =
            ServerName::try_from(host.to_owned()).map_err(|_| TlsError::ServerName(host.to_owned()))?;
        let handshake = async {
            let stream = self.tls.connect(name, socket).await?;
            let session = Session::new(stream.get_ref().1, self.trust.as_ref(), Usage::Server)?;
            check_pins(&self.pins, &session)?;
            Ok((stream, session))
        };
        let (stream, session) = timeout(self.timeout, handshake).await.unwrap_or(Err(TlsError::Timeout))?;
        if let Some(check) = self.peer_check.get() {
            check.check(&session).await?;
        }
        Ok((stream, session))
    }
}
