//! ECDSA variants that ring lacks: the P-521 curve, and SHA-512 with P-256 and P-384.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::pkcs8::{DecodePrivateKey, EncodePublicKey};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};
use sha2::{Digest, Sha256, Sha384, Sha512};

const P521_SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;

/// ring's signature algorithms, extended with those of this module.
pub(crate) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    // TLS 1.3 uses only the first algorithm of a scheme. TLS 1.2 does not tie the hash to a curve.
    const SHA512: &[&dyn SignatureVerificationAlgorithm] =
        &[&Ecdsa::P521Sha512, &Ecdsa::P384Sha512, &Ecdsa::P256Sha512];
    #[expect(deprecated, reason = "ring has no post-quantum algorithms: docs/decisions/0002-tls.md")]
    let ring = rustls::crypto::ring::default_provider().signature_verification_algorithms;
    let mut mapping = ring.mapping.to_vec();
    for (scheme, algorithms) in &mut mapping {
        let extra: &dyn SignatureVerificationAlgorithm = match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => &Ecdsa::P521Sha256,
            SignatureScheme::ECDSA_NISTP384_SHA384 => &Ecdsa::P521Sha384,
            _ => continue,
        };
        *algorithms = [*algorithms, &[extra]].concat().leak();
    }
    mapping.push((P521_SCHEME, SHA512));
    WebPkiSupportedAlgorithms {
        all: [ring.all, SHA512, &[&Ecdsa::P521Sha256, &Ecdsa::P521Sha384]].concat().leak(),
        mapping: mapping.leak(),
    }
});

#[derive(Debug)]
enum Ecdsa {
    P256Sha512,
    P384Sha512,
    P521Sha256,
    P521Sha384,
    P521Sha512,
}

impl Ecdsa {
    fn verify(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), p521::ecdsa::Error> {
        let digest = match self {
            Self::P521Sha256 => Sha256::digest(message).to_vec(),
            Self::P521Sha384 => Sha384::digest(message).to_vec(),
            _ => Sha512::digest(message).to_vec(),
        };
        match self {
            Self::P256Sha512 => p256::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(&digest, &p256::ecdsa::Signature::from_der(signature)?),
            Self::P384Sha512 => p384::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(&digest, &p384::ecdsa::Signature::from_der(signature)?),
            _ => {
                // The library rejects a 32-byte digest for this curve. Leading zeros do not change its value.
                let mut padded = [0; 64];
                padded[64 - digest.len()..].copy_from_slice(&digest);
                p521::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                    .verify_prehash(&padded, &p521::ecdsa::Signature::from_der(signature)?)
            }
        }
    }
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.verify(key, message, signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self {
            Self::P256Sha512 => alg_id::ECDSA_P256,
            Self::P384Sha512 => alg_id::ECDSA_P384,
            _ => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self {
            Self::P521Sha256 => alg_id::ECDSA_SHA256,
            Self::P521Sha384 => alg_id::ECDSA_SHA384,
            _ => alg_id::ECDSA_SHA512,
        }
    }
}

/// Parses a P-521 private key in PKCS#8 or SEC1 form.
pub(crate) fn p521_key(der: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let key = p521::SecretKey::from_pkcs8_der(der).or_else(|_| p521::SecretKey::from_sec1_der(der)).ok()?;
    Some(Arc::new(P521Key(key)))
}

#[derive(Debug, Clone)]
struct P521Key(p521::SecretKey);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&P521_SCHEME).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.0.public_key().to_public_key_der().ok()?.into_vec().into())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signature: p521::ecdsa::Signature = p521::ecdsa::SigningKey::from_bytes(&self.0.to_bytes())
            .and_then(|key| key.try_sign(message))
            .map_err(|_| rustls::Error::General("P-521 signing failed".into()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        P521_SCHEME
    }
}
