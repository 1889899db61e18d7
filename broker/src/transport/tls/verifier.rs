//! Verification of peer certificates.
//!
//! webpki decides first. Three kinds of certificate that it rejects and nats-server accepts get a second check:
//!
//! - one that is itself listed in `ca_file`, such as the output of `openssl req -x509`;
//! - a chain that uses `anyExtendedKeyUsage`;
//! - an X.509 v1 client certificate, signed directly by a trusted CA without name constraints.
//!
//! Validity period, usage, host name and proof of possession of the key are checked in every case.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter, RawPublicKeyEntity};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use super::ecdsa::ALGORITHMS;
use super::{TlsError, explain, material};

/// The role that a certificate must allow (RFC 5280, section 4.2.1.12).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Usage {
    Server = 1,
    Client = 2,
}

impl Usage {
    fn is_allowed_by(self, certificate: &X509Certificate<'_>) -> bool {
        certificate.extended_key_usage().is_ok_and(|extension| {
            extension.map(|extension| extension.value).is_none_or(|usage| {
                usage.any || if self == Self::Server { usage.server_auth } else { usage.client_auth }
            })
        })
    }
}

impl ExtendedKeyUsageValidator for Usage {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        // DER of the OIDs 2.5.29.37.0 (any usage) and 1.3.6.1.5.5.7.3.n.
        let allowed: [&[u8]; 2] = [&[0x55, 29, 37, 0], &[0x2b, 6, 1, 5, 5, 7, 3, *self as u8]];
        let purposes = purposes.collect::<Result<Vec<_>, _>>()?;
        if purposes.is_empty() || allowed.iter().any(|oid| purposes.contains(&KeyPurposeId::new(oid))) {
            Ok(())
        } else {
            Err(webpki::Error::ExtensionValueInvalid)
        }
    }
}

/// The trusted certificates of one `tls` block.
#[derive(Debug)]
pub(super) struct Trust {
    roots: Arc<RootCertStore>,
    /// The contents of `ca_file`. Empty when the system's roots are used.
    listed: Vec<CertificateDer<'static>>,
}

impl Trust {
    pub(super) fn load(ca_file: Option<&str>) -> Result<Self, TlsError> {
        let (roots, listed) = material::roots(ca_file)?;
        Ok(Self { roots: Arc::new(roots), listed })
    }

    /// Combines webpki's verdict with the second check.
    fn decide(
        &self,
        verdict: Result<(), Error>,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let leaf = parse(der)?;
        if let Some(problem) = explain::weak_key(&leaf) {
            return Err(CertificateError::Other(OtherError(Arc::new(std::io::Error::other(problem)))).into());
        }
        let Err(error) = verdict else { return Ok(()) };
        check_validity(&leaf, now)?;
        let is_listed = self.listed.iter().any(|listed| listed.as_ref() == der.as_ref());
        let accepted = match EndEntityCert::try_from(der) {
            Ok(_) if is_listed => usage.is_allowed_by(&leaf),
            Ok(parsed) => parsed
                .verify_for_usage(ALGORITHMS.all, &self.roots.roots, intermediates, now, usage, None, None)
                .is_ok(),
            Err(_) => is_v1(&leaf) && (is_listed || self.issued_directly(&leaf, usage, now)),
        };
        match error {
            _ if accepted => Ok(()),
            // Typically a CA that was recreated under the same name.
            Error::InvalidCertificate(CertificateError::BadSignature) => {
                Err(CertificateError::UnknownIssuer.into())
            }
            error => Err(error),
        }
    }

    fn issued_directly(&self, leaf: &X509Certificate<'_>, usage: Usage, now: UnixTime) -> bool {
        self.listed.iter().filter_map(|der| parse(der).ok()).any(|issuer| {
            let is_v1_root = is_v1(&issuer) && issuer.subject() == issuer.issuer();
            issuer.subject().as_raw() == leaf.issuer().as_raw()
                && (issuer.is_ca() || is_v1_root)
                && issuer.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
                && matches!(issuer.name_constraints(), Ok(None))
                && usage.is_allowed_by(&issuer)
                && check_validity(&issuer, now).is_ok()
                && is_signed_by(
                    &issuer,
                    ALGORITHMS.all,
                    leaf.tbs_certificate.as_ref(),
                    &leaf.signature_value.data,
                )
        })
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding.into()),
    }
}

fn is_v1(certificate: &X509Certificate<'_>) -> bool {
    certificate.version() == X509Version::V1 && certificate.extensions().is_empty()
}

fn check_validity(certificate: &X509Certificate<'_>, time: UnixTime) -> Result<(), CertificateError> {
    let validity = certificate.validity();
    let [not_before, not_after] = [validity.not_before, validity.not_after].map(|bound| {
        UnixTime::since_unix_epoch(std::time::Duration::from_secs(bound.timestamp().try_into().unwrap_or(0)))
    });
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after });
    }
    Ok(())
}

fn is_signed_by(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}

/// Verifies a TLS 1.2 handshake signature against the bare public key, which also works for X.509 v1.
fn verify_tls12(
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

/// Verifies clients and inbound routes. A certificate is mandatory.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    trust: Trust,
    webpki: Arc<dyn ClientCertVerifier>,
}

impl ClientVerifier {
    pub(super) fn new(trust: Trust, provider: Arc<CryptoProvider>) -> Result<Self, TlsError> {
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&trust.roots), provider);
        Ok(Self { trust, webpki: builder.build().map_err(|e| TlsError::NoAuthorities(e.to_string()))? })
    }
}

impl ClientCertVerifier for ClientVerifier {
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
        verify_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &parse(certificate)?.public_key().raw.into(),
            signed,
            &ALGORITHMS,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// Verifies the servers that this one dials.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    /// `None` with `insecure`. Handshake signatures are still verified then, so pinning works.
    pub(super) trust: Option<Trust>,
    /// Host names of the configured routes. Gossip carries IP addresses, so a peer dialled by IP address may
    /// present one of these names instead.
    pub(super) route_hosts: Vec<ServerName<'static>>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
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
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &parse(certificate)?.public_key().raw.into(),
            signed,
            &ALGORITHMS,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

#[cfg(test)]
mod tests;
