//! Loads the certificates, keys, CAs and algorithms of a `tls` block.

use std::sync::{Arc, OnceLock};

use config::options::{Certificate, CipherSuite, Curve, Tls, TlsVersion};
use pki::{KeyError, Trust};
use rustls::client::{ResolvesClientCert, verify_server_name};
use rustls::crypto::ring::{cipher_suite, kx_group};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{SignatureScheme, SupportedCipherSuite, SupportedProtocolVersion};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use super::{StapleSource, TlsError};
use crate::base::text_file;

const CERTIFICATE: &str = "certificate";
const KEY: &str = "private key";
const AUTHORITIES: &str = "certificate authorities";

/// TLS 1.3 cipher suites, which `cipher_suites` does not restrict.
const SUITES_1_3: [SupportedCipherSuite; 3] = [
    cipher_suite::TLS13_AES_128_GCM_SHA256,
    cipher_suite::TLS13_AES_256_GCM_SHA384,
    cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
];

static FROM_1_2: [&SupportedProtocolVersion; 2] = [&rustls::version::TLS13, &rustls::version::TLS12];
static FROM_1_3: [&SupportedProtocolVersion; 1] = [&rustls::version::TLS13];

/// Algorithms that the options allow.
pub(super) fn provider(options: &Tls) -> Arc<CryptoProvider> {
    let mut provider = pki::provider();
    if !options.cipher_suites.is_empty() {
        provider.cipher_suites = options.cipher_suites.iter().map(|suite| cipher(*suite)).collect();
        if !provider.cipher_suites.iter().any(|suite| SUITES_1_3.contains(suite)) {
            provider.cipher_suites.splice(0..0, SUITES_1_3);
        }
    }
    if !options.curve_preferences.is_empty() {
        provider.kx_groups = options.curve_preferences.iter().map(|curve| group(*curve)).collect();
    }
    Arc::new(provider)
}

fn cipher(suite: CipherSuite) -> SupportedCipherSuite {
    match suite {
        CipherSuite::Tls13Aes128GcmSha256 => cipher_suite::TLS13_AES_128_GCM_SHA256,
        CipherSuite::Tls13Aes256GcmSha384 => cipher_suite::TLS13_AES_256_GCM_SHA384,
        CipherSuite::Tls13Chacha20Poly1305Sha256 => cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        CipherSuite::EcdheEcdsaAes128GcmSha256 => cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        CipherSuite::EcdheEcdsaAes256GcmSha384 => cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        CipherSuite::EcdheEcdsaChacha20Poly1305Sha256 => {
            cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
        }
        CipherSuite::EcdheRsaAes128GcmSha256 => cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        CipherSuite::EcdheRsaAes256GcmSha384 => cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        CipherSuite::EcdheRsaChacha20Poly1305Sha256 => {
            cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
        }
    }
}

fn group(curve: Curve) -> &'static dyn SupportedKxGroup {
    match curve {
        Curve::X25519 => kx_group::X25519,
        Curve::P256 => kx_group::SECP256R1,
        Curve::P384 => kx_group::SECP384R1,
    }
}

/// Protocol versions that the options allow.
pub(super) fn versions(options: &Tls) -> &'static [&'static SupportedProtocolVersion] {
    match options.min_version {
        TlsVersion::V1_2 => &FROM_1_2,
        TlsVersion::V1_3 => &FROM_1_3,
    }
}

/// The certificates of `ca_file`. Without that file, the system's roots.
pub(super) fn trust(ca_file: Option<&str>) -> Result<Trust, TlsError> {
    let Some(file) = ca_file else {
        let system = rustls_native_certs::load_native_certs();
        let trust = Trust::system(system.certs);
        if trust.anchor_count() == 0 {
            let problem = system
                .errors
                .first()
                .map_or_else(|| "no system CA certificates found".to_owned(), ToString::to_string);
            return Err(TlsError::NoAuthorities(format!(
                "set ca_file or install the system's CA bundle: {problem}"
            )));
        }
        return Ok(trust);
    };
    let certificates = read_chain(AUTHORITIES, file)?;
    let count = certificates.len();
    let trust = Trust::listed(certificates);
    if trust.anchor_count() == 0 {
        return Err(TlsError::Parse {
            what: AUTHORITIES,
            file: file.to_owned(),
            problem: "none of its certificates can be trusted".to_owned(),
        });
    }
    let ignored = count - trust.anchor_count();
    if ignored > 0 {
        tracing::warn!("{ignored} certificates of {file:?} are not usable CA certificates");
    }
    Ok(trust)
}

/// The certificates of `ca_file`, or else the system's roots, as candidates for a certificate's issuer.
pub fn authorities(ca_file: Option<&str>) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    match ca_file {
        Some(file) => read_chain(AUTHORITIES, file),
        None => Ok(rustls_native_certs::load_native_certs().certs),
    }
}

/// All certificates of the block with their keys.
pub(super) fn certificates(options: &Tls) -> Result<Certificates, TlsError> {
    let load = |files: &Certificate| {
        let key = Arc::new(load(files)?);
        Ok::<_, TlsError>(Credential { file: files.cert_file.clone(), key, staple: OnceLock::new() })
    };
    Ok(Certificates(options.certificates.iter().map(load).collect::<Result<_, _>>()?))
}

fn load(files: &Certificate) -> Result<CertifiedKey, TlsError> {
    let Certificate { cert_file, key_file } = files;
    let chain = read_chain(CERTIFICATE, cert_file)?;
    let key = PrivateKeyDer::from_pem_slice(&read(KEY, key_file)?).map_err(|e| bad_pem(KEY, key_file, &e))?;
    pki::certified_key(chain, &key).map_err(|error| match error {
        KeyError::Certificate(problem) => {
            TlsError::Parse { what: CERTIFICATE, file: cert_file.clone(), problem }
        }
        KeyError::Key => TlsError::Parse { what: KEY, file: key_file.clone(), problem: error.to_string() },
        KeyError::Mismatch => {
            TlsError::KeyMismatch { cert_file: cert_file.clone(), key_file: key_file.clone() }
        }
    })
}

fn read(what: &'static str, file: &str) -> Result<Vec<u8>, TlsError> {
    text_file::read(file).map(String::into_bytes).map_err(|source| TlsError::Read {
        what,
        file: file.to_owned(),
        source,
    })
}

fn read_chain(what: &'static str, file: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let bytes = read(what, file)?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let chain = chain.map_err(|e| bad_pem(what, file, &e))?;
    if chain.is_empty() { Err(bad_pem(what, file, &pem::Error::NoItemsFound)) } else { Ok(chain) }
}

fn bad_pem(what: &'static str, file: &str, error: &pem::Error) -> TlsError {
    let problem = match error {
        pem::Error::NoItemsFound if what == AUTHORITIES => "no PEM block of a certificate in it".to_owned(),
        pem::Error::NoItemsFound => format!("no PEM block of a {what} in it"),
        other => other.to_string(),
    };
    TlsError::Parse { what, file: file.to_owned(), problem }
}

/// A certificate chain of this server, with its key and OCSP staple.
#[derive(Debug)]
pub struct Credential {
    /// `cert_file`.
    pub file: String,
    key: Arc<CertifiedKey>,
    staple: OnceLock<Arc<dyn StapleSource>>,
}

impl Credential {
    /// DER of the server's own certificate.
    pub fn leaf(&self) -> &[u8] {
        &self.key.cert[0]
    }

    /// The other certificates of `cert_file`.
    pub fn issuers(&self) -> &[CertificateDer<'static>] {
        &self.key.cert[1..]
    }

    /// Staples this certificate from now on. Only the first call has an effect.
    pub fn set_staple(&self, source: Arc<dyn StapleSource>) {
        self.staple.get_or_init(|| source);
    }

    fn stapled(&self) -> Option<Arc<CertifiedKey>> {
        let Some(staple) = self.staple.get() else { return Some(Arc::clone(&self.key)) };
        let ocsp = staple.current();
        (ocsp.is_some() || !staple.is_required())
            .then(|| Arc::new(CertifiedKey { ocsp, ..CertifiedKey::clone(&self.key) }))
    }
}

/// Certificates with their keys, of which each handshake takes the one that fits.
#[derive(Debug)]
pub(super) struct Certificates(pub(super) Vec<Credential>);

impl Certificates {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// When the first certificate expires, in seconds since 1970.
    pub(super) fn not_after(&self) -> Option<i64> {
        let leaf = self.0.first()?.leaf();
        let (_, leaf) = X509Certificate::from_der(leaf).ok()?;
        Some(leaf.validity().not_after.timestamp())
    }

    fn usable<'a>(&'a self, schemes: &'a [SignatureScheme]) -> impl Iterator<Item = &'a Credential> {
        self.0.iter().filter(|credential| credential.key.key.choose_scheme(schemes).is_some())
    }
}

impl ResolvesServerCert for Certificates {
    /// The first certificate for the name that the client asks for, else the first whose key the client
    /// understands.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let wanted = hello.server_name().and_then(|name| ServerName::try_from(name).ok());
        let mut usable = self.usable(hello.signature_schemes()).peekable();
        let first = usable.peek().copied();
        let named = wanted
            .filter(|_| self.0.len() > 1)
            .and_then(|name| usable.find(|credential| is_for(&credential.key, &name)));
        named.or(first)?.stapled()
    }
}

fn is_for(certified: &CertifiedKey, name: &ServerName<'_>) -> bool {
    let leaf = certified.end_entity_cert().and_then(ParsedCertificate::try_from);
    leaf.is_ok_and(|leaf| verify_server_name(&leaf, name).is_ok())
}

impl ResolvesClientCert for Certificates {
    fn resolve(&self, _: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.usable(schemes).next().map(|credential| Arc::clone(&credential.key))
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}
