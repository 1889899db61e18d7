//! The crypto provider, and certificates paired with their private keys.

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{self, sign};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::{ecdsa, explain};

/// A certificate and key cannot be used for TLS.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The certificate is malformed or its key is too weak.
    #[error("{0}")]
    Certificate(String),
    /// The private key has an unsupported type or encoding.
    #[error("use an unencrypted RSA (2048 to 4096 bits), P-256, P-384, P-521 or Ed25519 key")]
    Key,
    /// The private key belongs to another certificate.
    #[error("private key does not match public key")]
    Mismatch,
}

/// ring's algorithms, extended with P-521 and with SHA-512 for all ECDSA curves.
#[expect(deprecated, reason = "ring has no post-quantum algorithms: docs/decisions/0002-tls.md")]
pub fn provider() -> CryptoProvider {
    CryptoProvider { signature_verification_algorithms: *ecdsa::ALGORITHMS, ..ring::default_provider() }
}

/// Pairs a chain, leaf first, with its key. Unlike rustls, this accepts X.509 v1 certificates and P-521 keys.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: &PrivateKeyDer<'_>,
) -> Result<CertifiedKey, KeyError> {
    let leaf = chain.first().and_then(|der| X509Certificate::from_der(der).ok());
    let (_, leaf) = leaf.ok_or_else(|| KeyError::Certificate("not an X.509 certificate".into()))?;
    if let Some(problem) = explain::weak_key(&leaf) {
        return Err(KeyError::Certificate(problem));
    }
    // The encoding is detected from the contents, because some tools write the wrong PEM label.
    let detected = PrivateKeyDer::try_from(key.secret_der()).ok();
    let signer = sign::any_supported_type(detected.as_ref().unwrap_or(key)).ok();
    let signer = signer.or_else(|| ecdsa::p521_key(key.secret_der())).ok_or(KeyError::Key)?;
    if signer.public_key().is_some_and(|public| public.as_ref() != leaf.public_key().raw) {
        return Err(KeyError::Mismatch);
    }
    Ok(CertifiedKey::new(chain, signer))
}
