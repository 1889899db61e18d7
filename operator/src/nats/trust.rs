//! Verifies server certificates against the cluster's CA, or against the exact certificates in its Secrets.

use std::sync::{Arc, LazyLock};

use pem::{EncodeConfig, LineEnding, Pem};
use pki::{ServerVerifier, Trust};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};

use crate::error::Error;

/// Read once, because every connection without a CA of its own needs them, with or without TLS.
static SYSTEM_ROOTS: LazyLock<Trust> =
    LazyLock::new(|| Trust::system(rustls_native_certs::load_native_certs().certs));

fn failed(error: impl std::fmt::Display) -> Error {
    Error::Certificate(error.to_string())
}

/// The TLS configuration for a server whose certificate is `chain`, is about to be, or is one of the `known` ones.
/// `chain` and `key` also serve as the client certificate.
///
/// # Errors
/// If a PEM text has no certificate or no key.
pub fn client_config(
    authority: Option<&str>,
    known: &str,
    chain: &str,
    key: &str,
) -> Result<Arc<ClientConfig>, Error> {
    let mut known = certificates(known)?;
    known.extend(certificates(chain)?.into_iter().next());
    build(Verifier::new(known, listed(authority.unwrap_or_default())?), Some((chain, key)))
}

/// The TLS configuration that trusts the CAs in `roots`, or else the system's. The certificate and key are the
/// client's.
///
/// # Errors
/// If a PEM text has no certificate or no key.
pub fn with_roots(roots: Option<&str>, pair: Option<(&str, &str)>) -> Result<Arc<ClientConfig>, Error> {
    let trust = match roots {
        Some(pem) => listed(pem)?,
        // A system without roots fails at the first handshake, so plain connections still work.
        None => SYSTEM_ROOTS.clone(),
    };
    build(Verifier::new(Vec::new(), trust), pair)
}

fn build(verifier: Verifier, pair: Option<(&str, &str)>) -> Result<Arc<ClientConfig>, Error> {
    let builder = ClientConfig::builder_with_provider(Arc::new(pki::provider()))
        .with_safe_default_protocol_versions()
        .map_err(failed)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let Some((chain, key)) = pair else { return Ok(Arc::new(builder.with_no_client_auth())) };
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(failed)?;
    let identity = pki::certified_key(certificates(chain)?, &key).map_err(failed)?;
    Ok(Arc::new(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))))
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().map_err(failed)
}

/// Trusts the certificates of a CA bundle. An empty bundle trusts no server.
fn listed(pem: &str) -> Result<Trust, Error> {
    let roots = certificates(pem)?;
    let is_empty = roots.is_empty();
    let trust = Trust::listed(roots);
    if !is_empty && trust.anchor_count() == 0 {
        return Err(failed("the CA bundle holds no valid X.509 certificate"));
    }
    Ok(trust)
}

/// Accepts the exact certificates that the servers were given, whatever their issuer and names, and otherwise
/// verifies as the broker does.
#[derive(Debug)]
struct Verifier {
    known: Vec<CertificateDer<'static>>,
    trusted: ServerVerifier,
}

impl Verifier {
    fn new(known: Vec<CertificateDer<'static>>, trust: Trust) -> Self {
        Self { known, trusted: ServerVerifier::new(Some(trust), Vec::new()) }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.known.contains(end_entity) {
            return Ok(ServerCertVerified::assertion());
        }
        self.trusted.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.trusted.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.trusted.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trusted.supported_verify_schemes()
    }
}

/// Certificates remembered: the current one, the one before, and one more for a rotation within a rotation.
const KNOWN_MAX: usize = 3;

/// The leaf of `chain` before those already known, as PEM.
///
/// # Errors
/// When a text cannot be read.
pub fn remember(chain: &str, known: &str) -> Result<String, Error> {
    let mut leaves: Vec<CertificateDer<'static>> = certificates(chain)?.into_iter().take(1).collect();
    for certificate in certificates(known)? {
        if !leaves.contains(&certificate) && leaves.len() < KNOWN_MAX {
            leaves.push(certificate);
        }
    }
    let format = EncodeConfig::new().set_line_ending(LineEnding::LF);
    Ok(leaves.iter().map(|der| pem::encode_config(&Pem::new("CERTIFICATE", der.as_ref()), format)).collect())
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::Timestamp;

    use super::*;
    use crate::x509;

    fn verify(config_of: &x509::KeyedCertificate, authority: Option<&str>, shown: &str, name: &str) -> bool {
        let trust = listed(authority.unwrap_or_default()).unwrap();
        let verifier = Verifier::new(certificates(&config_of.certificate).unwrap(), trust);
        let shown = certificates(shown).unwrap();
        let name = ServerName::try_from(name.to_owned()).unwrap();
        verifier.verify_server_cert(&shown[0], &[], &name, &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn only_known_certificates_and_those_of_the_ca_are_trusted() {
        let now = Timestamp::now();
        let (ours, theirs) = (x509::new_authority("a", now).unwrap(), x509::new_authority("b", now).unwrap());
        let names = ["x.svc".to_owned()];
        let current = x509::issue(&ours, &names, now).unwrap();
        let renewed = x509::issue(&ours, &names, now).unwrap();
        let foreign = x509::issue(&theirs, &names, now).unwrap();
        let authority = Some(ours.certificate.as_str());

        assert!(verify(&current, None, &current.certificate, "anything"));
        assert!(verify(&current, authority, &renewed.certificate, "x.svc"));
        assert!(!verify(&current, authority, &renewed.certificate, "y.svc"));
        assert!(!verify(&current, authority, &foreign.certificate, "x.svc"));
        assert!(!verify(&current, None, &renewed.certificate, "x.svc"));
    }

    #[test]
    fn a_self_signed_ca_certificate_is_accepted_if_listed_valid_and_for_the_name() {
        let issue = |change: fn(&mut rcgen::CertificateParams)| {
            let mut parameters = rcgen::CertificateParams::new(["nats.example".to_owned()]).unwrap();
            parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            change(&mut parameters);
            parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem()
        };
        let accepts = |roots: &str, shown: &str, name: &'static str| {
            let verifier = Verifier::new(Vec::new(), listed(roots).unwrap());
            let (shown, name) = (certificates(shown).unwrap(), ServerName::try_from(name).unwrap());
            verifier.verify_server_cert(&shown[0], &[], &name, &[], UnixTime::now()).is_ok()
        };
        let good = issue(|_| ());
        assert!(accepts(&good, &good, "nats.example"));
        assert!(!accepts(&good, &good, "other.example"));
        assert!(!accepts(&issue(|_| ()), &good, "nats.example"));
        assert!(!accepts("", &good, "nats.example"));
        for bad in [
            issue(|it| it.not_after = rcgen::date_time_ymd(2001, 1, 1)),
            issue(|it| it.not_before = rcgen::date_time_ymd(3000, 1, 1)),
            issue(|it| it.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth]),
        ] {
            assert!(!accepts(&bad, &bad, "nats.example"));
        }
    }

    /// A certificate and its key, as OpenSSL wrote them.
    fn fixture(name: &str) -> String {
        std::fs::read_to_string(format!(
            "{}/../crates/pki/tests/testdata/{name}.pem",
            env!("CARGO_MANIFEST_DIR")
        ))
        .unwrap()
    }

    /// Whether both sides accept a handshake with a server that presents `server` and requires a client certificate.
    async fn connects(client: Arc<ClientConfig>, server: &str) -> bool {
        let clients = pki::ClientVerifier::new(listed(&(fixture("ca") + &fixture("p521"))).unwrap()).unwrap();
        let key = PrivateKeyDer::from_pem_slice(server.as_bytes()).unwrap();
        let identity = pki::certified_key(certificates(server).unwrap(), &key).unwrap();
        let config = rustls::ServerConfig::builder_with_provider(Arc::new(pki::provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(Arc::new(clients))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        let (near, far) = tokio::io::duplex(1 << 16);
        let (near, far) = tokio::join!(
            tokio_rustls::TlsConnector::from(client).connect("localhost".try_into().unwrap(), near),
            tokio_rustls::TlsAcceptor::from(Arc::new(config)).accept(far),
        );
        near.is_ok() && far.is_ok()
    }

    #[tokio::test]
    async fn version_1_and_p521_certificates_work_and_are_still_verified() {
        for (roots, server, client, expected) in [
            ("ca", "server-only", "v1", true),
            ("ca", "sha512", "p521", true),
            ("ca", "any-usage", "any-usage", true),
            ("p521", "by-p521", "by-p521", true),
            ("p521", "p521", "v1", true),
            ("ca", "by-p521", "v1", false),
            ("same-name-ca", "sha512", "v1", false),
            // A version 1 certificate cannot name a host.
            ("ca", "v1", "v1", false),
        ] {
            let pair = fixture(client);
            let config = with_roots(Some(&fixture(roots)), Some((&pair, &pair))).unwrap();
            assert_eq!(connects(config, &fixture(server)).await, expected, "{roots} {server} {client}");
        }
        for own in ["v1", "p521"].map(fixture) {
            let config = client_config(None, "", &own, &own).unwrap();
            assert!(connects(Arc::clone(&config), &own).await);
            assert!(!connects(config, &fixture("sha512")).await);
        }
    }

    #[test]
    fn the_last_certificates_are_remembered_newest_first() {
        let now = Timestamp::now();
        let authority = x509::new_authority("a", now).unwrap();
        let mut known = String::new();
        let mut issued = Vec::new();
        for _ in 0..KNOWN_MAX + 1 {
            let one = x509::issue(&authority, &["x".to_owned()], now).unwrap().certificate;
            known = remember(&one, &known).unwrap();
            assert_eq!(remember(&one, &known).unwrap(), known);
            issued.insert(0, certificates(&one).unwrap().remove(0));
        }
        issued.truncate(KNOWN_MAX);
        assert_eq!(certificates(&known).unwrap(), issued);
    }

    #[test]
    fn texts_without_certificate_or_key_are_refused() {
        let now = Timestamp::now();
        let authority = x509::new_authority("a", now).unwrap();
        assert!(client_config(None, "", &authority.certificate, &authority.key).is_ok());
        assert!(client_config(None, "", &authority.certificate, "").is_err());
    }
}
