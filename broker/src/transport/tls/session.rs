//! Properties of an established TLS session and its peer.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use pki::{Chain, Trust, Usage};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CipherSuite, CommonState, ProtocolVersion};
use sha2::{Digest, Sha256};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;

use super::TlsError;
use super::name::DistinguishedName;

/// A certificate that the peer showed, as monitoring names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCertificate {
    /// Subject in RFC 2253 form.
    pub subject: String,
    /// Hex SHA-256 of the DER public key: what pins are written as.
    pub spki_sha256: String,
    /// Hex SHA-256 of the whole certificate.
    pub cert_sha256: String,
}

/// A TLS session. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Session(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    version: &'static str,
    cipher_suite: &'static str,
    certificates: Vec<PeerCertificate>,
    leaf: Leaf,
    client: Option<Box<ClientChain>>,
}

/// The certificates of a verified client. rustls does not keep the path that it verified, so the path is built
/// again for the few features that need it.
#[derive(Debug)]
struct ClientChain {
    presented: Vec<CertificateDer<'static>>,
    trust: Trust,
    usage: Usage,
    verified_at: UnixTime,
    chain: OnceLock<Option<Chain>>,
}

/// Names in the peer's own certificate.
#[derive(Debug, Default)]
struct Leaf {
    names: Vec<String>,
    subject: Option<DistinguishedName>,
    dns: Vec<String>,
    addresses: Vec<IpAddr>,
    /// The last second of its validity, since 1970.
    not_after: Option<i64>,
}

impl Session {
    /// The session of a connection whose handshake is done. `trust` holds the CAs that verified the peer.
    pub(super) fn new(state: &CommonState, trust: Option<&Trust>, usage: Usage) -> Result<Self, TlsError> {
        let version = match state.protocol_version() {
            Some(ProtocolVersion::TLSv1_3) => "1.3",
            Some(ProtocolVersion::TLSv1_2) => "1.2",
            _ => "unknown",
        };
        let suite = state.negotiated_cipher_suite().map(|suite| suite.suite());
        let presented = state.peer_certificates().unwrap_or(&[]);
        let mut inner = Inner::new(version, suite.map_or("unknown", suite_name), presented)?;
        inner.client = trust.filter(|_| !presented.is_empty()).map(|trust| {
            let (presented, trust) = (presented.to_vec(), trust.clone());
            Box::new(ClientChain {
                presented,
                trust,
                usage,
                verified_at: UnixTime::now(),
                chain: OnceLock::new(),
            })
        });
        Ok(Self(Arc::new(inner)))
    }

    /// The verified chain of a client: its certificate, then its issuers up to the CA in `ca_file`. Empty if the
    /// listener does not verify clients.
    pub fn verified_chain(&self) -> &[CertificateDer<'static>] {
        self.chain().map_or(&[], |chain| &chain.certificates)
    }

    /// The verified path of a client, for revocation checks.
    pub fn chain(&self) -> Option<&Chain> {
        let client = self.0.client.as_ref()?;
        let (leaf, intermediates) = client.presented.split_first()?;
        let build = || client.trust.chain(leaf, intermediates, client.usage, client.verified_at);
        client.chain.get_or_init(build).as_ref()
    }

    /// Whether the peer's certificate is expired at this Unix time.
    pub(super) fn is_expired(&self, at: i64) -> bool {
        self.0.leaf.not_after.is_some_and(|not_after| not_after < at)
    }

    /// `1.2` or `1.3`.
    pub fn version(&self) -> &'static str {
        self.0.version
    }

    /// Name of the cipher suite in the TLS registry.
    pub fn cipher_suite(&self) -> &'static str {
        self.0.cipher_suite
    }

    /// The chain that the peer showed, its own certificate first; empty if it showed none.
    pub fn peer_certificates(&self) -> &[PeerCertificate] {
        &self.0.certificates
    }

    /// Names of the peer's certificate in the order in which they are tried as user names: e-mail addresses,
    /// DNS names, URIs, then the subject.
    pub fn names(&self) -> &[String] {
        &self.0.leaf.names
    }

    /// The user that the peer's certificate stands for: the first of its names that is one, else the user
    /// whose name is the certificate's subject written in another way, in the same order if possible.
    pub fn user<'a>(
        &'a self,
        is_user: impl Fn(&str) -> bool,
        users: impl Iterator<Item = &'a str>,
    ) -> Option<&'a str> {
        let leaf = &self.0.leaf;
        if let Some(name) = leaf.names.iter().find(|name| is_user(name)) {
            return Some(name);
        }
        let subject = leaf.subject.as_ref()?;
        let reduced = subject.without_extra_attributes();
        let (mut loose, mut partial) = (None, None);
        for user in users {
            let Some(name) = DistinguishedName::parse(user) else { continue };
            if name == *subject {
                return Some(user);
            }
            // Pick the smallest name, so that the choice is deterministic.
            if name.has_same_parts(subject) && loose.is_none_or(|other| user < other) {
                loose = Some(user);
            }
            if name.has_same_parts(&reduced) && partial.is_none_or(|other| user < other) {
                partial = Some(user);
            }
        }
        loose.or(partial)
    }

    /// Whether the peer's certificate matches one of the hosts, for `verify_cert_and_check_known_urls`.
    pub fn matches_known_hosts(&self, hosts: &[String]) -> bool {
        let leaf = &self.0.leaf;
        hosts.iter().any(|host| match host.parse::<IpAddr>() {
            Ok(address) => leaf.addresses.contains(&address),
            Err(_) => leaf.dns.iter().any(|name| name_covers(name, host)),
        })
    }
}

impl Inner {
    fn new(
        version: &'static str,
        cipher_suite: &'static str,
        chain: &[CertificateDer<'_>],
    ) -> Result<Self, TlsError> {
        let leaf = match chain.first() {
            None => Leaf::default(),
            Some(der) => {
                let (_, leaf) =
                    X509Certificate::from_der(der).map_err(|e| TlsError::PeerCertificate(e.to_string()))?;
                Leaf::new(&leaf)
            }
        };
        // A peer may send anything behind its own certificate; what does not parse is not shown.
        let certificates = chain.iter().filter_map(|der| describe(der)).collect();
        Ok(Self { version, cipher_suite, certificates, leaf, client: None })
    }
}

/// Whether a DNS name, possibly with a leading wildcard, matches the host.
fn name_covers(name: &str, host: &str) -> bool {
    if let Some(parent) = name.strip_prefix("*.") {
        return host
            .split_once('.')
            .is_some_and(|(label, rest)| !label.is_empty() && rest.eq_ignore_ascii_case(parent));
    }
    name.eq_ignore_ascii_case(host)
}

/// The registry's name; the library writes those of TLS 1.3 in its own way.
fn suite_name(suite: CipherSuite) -> &'static str {
    match suite {
        CipherSuite::TLS13_AES_128_GCM_SHA256 => "TLS_AES_128_GCM_SHA256",
        CipherSuite::TLS13_AES_256_GCM_SHA384 => "TLS_AES_256_GCM_SHA384",
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256 => "TLS_CHACHA20_POLY1305_SHA256",
        other => other.as_str().unwrap_or("unknown"),
    }
}

/// The subject and issuer of a certificate in RFC 2253 form. Both are empty if it is malformed.
pub fn subject_and_issuer(der: &[u8]) -> (String, String) {
    let Ok((_, certificate)) = X509Certificate::from_der(der) else { return Default::default() };
    let text = |name| DistinguishedName::from_certificate(name).to_string();
    (text(certificate.subject()), text(certificate.issuer()))
}

fn describe(der: &CertificateDer<'_>) -> Option<PeerCertificate> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    Some(PeerCertificate {
        subject: DistinguishedName::from_certificate(certificate.subject()).to_string(),
        spki_sha256: sha256(certificate.public_key().raw),
        cert_sha256: sha256(der),
    })
}

fn sha256(bytes: &[u8]) -> String {
    use std::fmt::Write;
    let mut hex = String::with_capacity(64);
    for byte in Sha256::digest(bytes) {
        // Writing into a string cannot fail.
        let _ = write!(hex, "{byte:02x}");
    }
    hex
}

impl Leaf {
    fn new(certificate: &X509Certificate<'_>) -> Self {
        let not_after = Some(certificate.validity().not_after.timestamp());
        let mut leaf = Self { not_after, ..Self::default() };
        let (mut emails, mut uris) = (Vec::new(), Vec::new());
        let alternatives = certificate.subject_alternative_name().ok().flatten();
        for name in alternatives.iter().flat_map(|extension| &extension.value.general_names) {
            match name {
                GeneralName::RFC822Name(email) => emails.push((*email).to_owned()),
                GeneralName::DNSName(dns) => leaf.dns.push((*dns).to_owned()),
                GeneralName::URI(uri) => uris.push((*uri).to_owned()),
                GeneralName::IPAddress(bytes) => leaf.addresses.extend(address(bytes)),
                _ => {}
            }
        }
        leaf.names.append(&mut emails);
        leaf.names.extend_from_slice(&leaf.dns);
        leaf.names.append(&mut uris);
        let subject = DistinguishedName::from_certificate(certificate.subject());
        if !subject.is_empty() {
            leaf.names.push(subject.to_string());
            leaf.subject = Some(subject);
        }
        leaf.names.retain(|name| !name.is_empty());
        leaf
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

#[cfg(test)]
mod tests;
