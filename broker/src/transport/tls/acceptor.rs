//! The server side of TLS on one listener.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use config::options::Tls;
use pki::{ClientVerifier, Trust, Usage};
use rustls::server::NoClientAuth;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, ServerConfig};
use tokio::io::AsyncReadExt;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::material::{Certificates, Credential};
use super::rate::{RateLimit, Verdict, WINDOW};
use super::resumption::SessionCache;
use super::session::Session;
use super::{HANDSHAKE_RECORD, PeerCheck, TlsError, alert, check_pins, material};
use crate::base::clock;
use crate::transport::login_budget::Charge;
use crate::transport::stream::Socket;

/// Server side of TLS on one listener.
pub struct Acceptor {
    tls: TlsAcceptor,
    /// The CAs of clients, if they are asked for a certificate.
    trust: Option<Trust>,
    certificates: Arc<Certificates>,
    peer_check: OnceLock<Arc<dyn PeerCheck>>,
    /// With `ocsp_peer`, no client is accepted until the check is attached.
    needs_peer_check: bool,
    timeout: Duration,
    not_after: Option<i64>,
    pins: BTreeSet<String>,
    rate: Option<Arc<RateLimit>>,
}

impl std::fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Acceptor").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

impl Acceptor {
    /// Loads the material that the options of a client or monitoring listener name.
    pub fn new(options: &Tls) -> Result<Self, TlsError> {
        let needs_peer_check = options.verify && options.ocsp_peer.is_some();
        Ok(Self { needs_peer_check, ..Self::build(options, options.verify)? })
    }

    /// Creates an acceptor for routes, which always requires a peer certificate.
    pub fn for_peers(options: &Tls) -> Result<Self, TlsError> {
        Self::build(options, true)
    }

    fn build(options: &Tls, verify: bool) -> Result<Self, TlsError> {
        let provider = material::provider(options);
        let certificates = Arc::new(material::certificates(options)?);
        if certificates.is_empty() {
            return Err(TlsError::NoCertificate);
        }
        let not_after = certificates.not_after();
        let asks = verify || options.verify_optional;
        let trust = asks.then(|| material::trust(options.ca_file.as_deref())).transpose()?;
        let verifier: Arc<dyn ClientCertVerifier> = match trust.clone().map(ClientVerifier::new) {
            Some(Ok(verifier)) => Arc::new(verifier.optional(!verify)),
            Some(Err(error)) => return Err(TlsError::NoAuthorities(error.to_string())),
            None => Arc::new(NoClientAuth),
        };
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(material::versions(options))
            .map_err(TlsError::Settings)?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::clone(&certificates) as _);
        config.session_storage = Arc::new(SessionCache(config.session_storage));
        config.enable_secret_extraction = verify;
        config.ignore_client_order = !options.cipher_suites.is_empty();
        Ok(Self {
            tls: TlsAcceptor::from(Arc::new(config)),
            trust,
            certificates,
            peer_check: OnceLock::new(),
            needs_peer_check: false,
            timeout: options.timeout,
            not_after,
            pins: options.pinned_certs.clone(),
            rate: options.connection_rate_limit.map(|max| Arc::new(RateLimit::new(max))),
        })
    }

    /// When the certificate expires, in seconds since 1970.
    pub fn not_after(&self) -> Option<i64> {
        self.not_after
    }

    /// The certificates that this listener presents.
    pub fn credentials(&self) -> &[Credential] {
        &self.certificates.0
    }

    /// Whether peers are asked for a certificate.
    pub fn verifies_peers(&self) -> bool {
        self.trust.is_some()
    }

    /// Checks each peer after its handshake from now on. Only the first call has an effect.
    pub fn set_peer_check(&self, check: Arc<dyn PeerCheck>) {
        self.peer_check.get_or_init(|| check);
    }

    /// Time for a handshake.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Whether `connection_rate_limit` allows another handshake.
    pub fn admit(&self) -> bool {
        let Some(rate) = &self.rate else { return true };
        match rate.admit(clock::now()) {
            Verdict::Admitted => true,
            Verdict::Rejected { first } => {
                if first {
                    tokio::spawn(report(Arc::clone(rate)));
                }
                false
            }
        }
    }

    /// Performs the handshake within the configured timeout, and then the peer check.
    pub async fn accept(&self, socket: Socket) -> Result<(TlsStream<Socket>, Session), TlsError> {
        let handshake = timeout(self.timeout, self.handshake(socket));
        let (stream, session) = handshake.await.unwrap_or(Err(TlsError::Timeout))?;
        let verdict = match self.peer_check.get() {
            Some(check) => check.check(&session).await,
            None if self.needs_peer_check => Err(TlsError::Ocsp("ocsp_peer is not active".into())),
            None => Ok(()),
        };
        if let Err(error) = verdict {
            Box::pin(alert::refuse_certificate(stream)).await;
            return Err(error);
        }
        Ok((stream, session))
    }

    async fn handshake(&self, mut socket: Socket) -> Result<(TlsStream<Socket>, Session), TlsError> {
        // Detect non-TLS clients first: they could not read the alert that rustls would send.
        let mut first = [0];
        if socket.read(&mut first).await? == 0 {
            return Err(TlsError::Eof);
        }
        if first[0] != HANDSHAKE_RECORD {
            return Err(TlsError::NotTls);
        }
        socket.unread(&first);
        socket.charge = Some(Charge::default());
        let mut stream = self.tls.accept(socket).await?;
        stream.get_mut().0.charge = None;
        let session = Session::new(stream.get_ref().1, self.trust.as_ref(), Usage::Client)?;
        // rustls does not verify the certificate of a resumed session again.
        if session.is_expired(clock::unix_seconds()) {
            return Err(TlsError::Handshake(CertificateError::Expired.into()));
        }
        check_pins(&self.pins, &session)?;
        Ok((stream, session))
    }
}

/// Logs the number of rejected handshakes, at most once per second.
async fn report(rate: Arc<RateLimit>) {
    sleep(WINDOW).await;
    let rejected = rate.take_rejected();
    tracing::warn!("Rejected {rejected} connections due to TLS rate limiting");
}
