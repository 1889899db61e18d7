//! Trusted certificates and chain verification.
//!
//! webpki decides first. Three kinds of certificate that it rejects and nats-server accepts get a second check:
//!
//! - one that is itself listed in `ca_file`, such as the output of `openssl req -x509`;
//! - a chain that uses `anyExtendedKeyUsage`;
//! - an X.509 v1 client certificate, signed directly by a trusted CA without name constraints.
//!
//! Validity period and usage are checked in every case.

use std::sync::Arc;

use der::asn1::AnyRef;
use der::{Encode, Tag};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{CertificateError, Error, OtherError, RootCertStore};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter, RawPublicKeyEntity};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use crate::ecdsa::ALGORITHMS;
use crate::{explain, ocsp};

/// The role that a certificate must allow (RFC 5280, section 4.2.1.12).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// `serverAuth`.
    Server = 1,
    /// `clientAuth`.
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

/// The certificates that lead from a peer to a trusted CA.
#[derive(Debug)]
pub struct Chain {
    /// The leaf, then its issuers. The last is the trusted certificate, unless that is one of the system's roots.
    pub certificates: Vec<CertificateDer<'static>>,
    /// The public key of the issuer of each certificate below the trusted one.
    issuer_keys: Vec<Vec<u8>>,
}

impl Chain {
    /// The OCSP query for each certificate below the trusted one, leaf first.
    pub fn queries(&self) -> Result<Vec<ocsp::Query>, ocsp::Error> {
        self.certificates.iter().zip(&self.issuer_keys).map(|(der, key)| ocsp::Query::new(der, key)).collect()
    }
}

/// The trusted certificates of one `tls` block. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Trust {
    pub(crate) roots: Arc<RootCertStore>,
    /// The contents of `ca_file`. Empty when the system's roots are used.
    listed: Arc<[CertificateDer<'static>]>,
}

impl Trust {
    /// Trusts the certificates of a CA file, both as issuers and when a peer presents one as its own.
    pub fn listed(certificates: Vec<CertificateDer<'static>>) -> Self {
        Self { listed: certificates.as_slice().into(), ..Self::system(certificates) }
    }

    /// Trusts the system's roots, as issuers only.
    pub fn system(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        Self { roots: Arc::new(roots), listed: Arc::default() }
    }

    /// How many of the certificates are usable as trust anchors.
    pub fn anchor_count(&self) -> usize {
        self.roots.len()
    }

    /// The chain of a leaf that a verifier has accepted. Certificates that the peer sent but that are not part of
    /// the verified path are left out.
    pub fn chain(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
        now: UnixTime,
    ) -> Option<Chain> {
        let mut chain = Chain { certificates: vec![der.clone().into_owned()], issuer_keys: Vec::new() };
        let parsed = EndEntityCert::try_from(der).ok();
        let path = parsed.as_ref().and_then(|parsed| {
            parsed
                .verify_for_usage(ALGORITHMS.all, &self.roots.roots, intermediates, now, usage, None, None)
                .ok()
        });
        let leaf = parse(der).ok()?;
        let anchor_key = match path {
            _ if self.is_listed(der) && (path.is_none() || leaf.subject() == leaf.issuer()) => {
                return Some(chain);
            }
            Some(path) => {
                for issuer in path.intermediate_certificates() {
                    chain.certificates.push(issuer.der().into_owned());
                    chain.issuer_keys.push(issuer.subject_public_key_info().to_vec());
                }
                // An anchor stores its key without the outer tag.
                AnyRef::new(Tag::Sequence, &path.anchor().subject_public_key_info).ok()?.to_der().ok()?
            }
            None if is_v1(&leaf) => self.direct_issuer(&leaf, usage, now)?.public_key().raw.to_vec(),
            None => return None,
        };
        let is_anchor =
            |der: &&CertificateDer<'_>| parse(der).is_ok_and(|ca| ca.public_key().raw == anchor_key);
        chain.certificates.extend(self.listed.iter().find(is_anchor).cloned());
        chain.issuer_keys.push(anchor_key);
        Some(chain)
    }

    fn is_listed(&self, der: &[u8]) -> bool {
        self.listed.iter().any(|listed| listed.as_ref() == der)
    }

    /// Combines webpki's verdict with the second check.
    pub(crate) fn decide(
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
        let is_listed = self.is_listed(der);
        let accepted = match EndEntityCert::try_from(der) {
            Ok(_) if is_listed => usage.is_allowed_by(&leaf),
            Ok(parsed) => parsed
                .verify_for_usage(ALGORITHMS.all, &self.roots.roots, intermediates, now, usage, None, None)
                .is_ok(),
            Err(_) => is_v1(&leaf) && (is_listed || self.direct_issuer(&leaf, usage, now).is_some()),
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

    fn direct_issuer(
        &self,
        leaf: &X509Certificate<'_>,
        usage: Usage,
        now: UnixTime,
    ) -> Option<X509Certificate<'_>> {
        self.listed.iter().filter_map(|der| parse(der).ok()).find(|issuer| {
            let is_v1_root = is_v1(issuer) && issuer.subject() == issuer.issuer();
            issuer.subject().as_raw() == leaf.issuer().as_raw()
                && (issuer.is_ca() || is_v1_root)
                && issuer.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
                && matches!(issuer.name_constraints(), Ok(None))
                && usage.is_allowed_by(issuer)
                && check_validity(issuer, now).is_ok()
                && is_signed_by(
                    issuer,
                    ALGORITHMS.all,
                    leaf.tbs_certificate.as_ref(),
                    &leaf.signature_value.data,
                )
        })
    }
}

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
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

pub(crate) fn is_signed_by(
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
