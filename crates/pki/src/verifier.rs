//! rustls verifiers for clients and servers.
//!
//! They add the host name, the OCSP staple and proof of possession of the key to the checks of [`Trust`].

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};

use crate::ecdsa::ALGORITHMS;
use crate::ocsp::{Answer, Freshness, Status};
use crate::trust::{Chain, Trust, Usage, is_signed_by, parse};

/// Verifies a TLS 1.2 handshake signature against the bare public key, which also works for X.509 v1.
pub fn verify_tls12_signature(
    message: &[u8],
    certificate: &[u8],
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let signer = parse(certificate)?;
    let is_valid = ALGORITHMS.mapping.iter().any(|(scheme, algorithms)| {
        *scheme == signed.scheme && is_signed_by(&signer, algorithms, message, signed.signature())
    });
    if is_valid {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

/// Verifies a TLS 1.3 handshake signature against the bare public key, which also works for X.509 v1.
pub fn verify_tls13_signature(
    message: &[u8],
    certificate: &[u8],
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    verify_tls13_signature_with_raw_key(
        message,
        &parse(certificate)?.public_key().raw.into(),
        signed,
        &ALGORITHMS,
    )
}

/// Verifies clients and inbound routes. A certificate is mandatory, unless [`Self::optional`] says otherwise.
#[derive(Debug)]
pub struct ClientVerifier {
    trust: Trust,
    webpki: Arc<dyn ClientCertVerifier>,
    is_mandatory: bool,
}

impl ClientVerifier {
    /// Fails if `trust` has no anchor.
    pub fn new(trust: Trust) -> Result<Self, VerifierBuilderError> {
        let provider = Arc::new(crate::provider());
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&trust.roots), provider);
        Ok(Self { trust, webpki: builder.build()?, is_mandatory: true })
    }

    /// Whether a client without a certificate is accepted too.
    #[must_use]
    pub fn optional(self, is_optional: bool) -> Self {
        Self { is_mandatory: !is_optional, ..self }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verdict = self.webpki.verify_client_cert(leaf, intermediates, now).map(drop);
        self.trust.decide(verdict, leaf, intermediates, Usage::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// Receives the OCSP staples that a [`ServerVerifier`] accepts.
pub trait StapleObserver: std::fmt::Debug + Send + Sync {
    /// `staple` is an authentic and current response about `certificate`.
    fn verified(&self, certificate: &[u8], answer: Answer, staple: &[u8]);
}

/// Verifies the servers that this one dials.
#[derive(Debug)]
pub struct ServerVerifier {
    trust: Option<Trust>,
    route_hosts: Vec<ServerName<'static>>,
    /// Set if servers must staple.
    observer: OnceLock<Arc<dyn StapleObserver>>,
    /// Whether a staple that is not required may still prove a revocation.
    refuses_revoked: AtomicBool,
}

impl ServerVerifier {
    /// Creates a verifier. Without `trust` (`insecure`), only handshake signatures are verified, so pinning works.
    ///
    /// `route_hosts` are the host names of the configured routes. Gossip carries IP addresses, so a peer dialled by
    /// IP address may present one of these names instead.
    pub fn new(trust: Option<Trust>, route_hosts: Vec<ServerName<'static>>) -> Self {
        Self { trust, route_hosts, observer: OnceLock::new(), refuses_revoked: AtomicBool::new(false) }
    }

    /// From now on, a server that staples its own revocation is refused.
    pub fn refuse_revoked(&self) {
        self.refuses_revoked.store(true, Relaxed);
    }

    /// From now on, servers must staple a current OCSP response with the status good.
    pub fn require_staple(&self, observer: Arc<dyn StapleObserver>) {
        self.observer.get_or_init(|| observer);
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        staple: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trust) = &self.trust else { return Ok(ServerCertVerified::assertion()) };
        let parsed = ParsedCertificate::try_from(leaf)?;
        let verdict = verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &trust.roots,
            intermediates,
            now,
            ALGORITHMS.all,
        );
        trust.decide(verdict, leaf, intermediates, Usage::Server, now)?;
        let names_a_route = matches!(name, ServerName::IpAddress(_))
            && self.route_hosts.iter().any(|host| verify_server_name(&parsed, host).is_ok());
        if !names_a_route {
            verify_server_name(&parsed, name)?;
        }
        let chain = || trust.chain(leaf, intermediates, Usage::Server, now);
        let refuse = |problem| CertificateError::Other(OtherError(Arc::new(std::io::Error::other(problem))));
        if let Some(observer) = self.observer.get() {
            observer.verified(leaf, check_staple(chain(), staple, now).map_err(refuse)?, staple);
        } else if self.refuses_revoked.load(Relaxed)
            && !staple.is_empty()
            && verify_staple(chain(), staple, now).is_ok_and(|own| own.status == Status::Revoked)
        {
            // No staple is required, but this one proves the revocation.
            return Err(refuse(bad_status(Status::Revoked)).into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

fn check_staple(chain: Option<Chain>, staple: &[u8], now: UnixTime) -> Result<Answer, String> {
    if staple.is_empty() {
        return Err("peer missing OCSP Staple: enable ocsp on all servers of the cluster".into());
    }
    let answer = verify_staple(chain, staple, now)?;
    match answer.status {
        _ if !answer.is_current(now.as_secs().cast_signed(), Freshness::ROUTE) => {
            Err("the peer's OCSP staple is not current".into())
        }
        Status::Good => Ok(answer),
        status => Err(bad_status(status)),
    }
}

fn verify_staple(chain: Option<Chain>, staple: &[u8], now: UnixTime) -> Result<Answer, String> {
    let query = chain.and_then(|chain| chain.queries().ok()?.into_iter().next());
    let query = query.ok_or("the peer's certificate has no issuer that could sign an OCSP staple")?;
    query.verify(staple, now.as_secs().cast_signed()).map_err(|error| format!("invalid OCSP staple: {error}"))
}

fn bad_status(status: Status) -> String {
    format!("bad status for OCSP Staple from peer: {status}")
}
