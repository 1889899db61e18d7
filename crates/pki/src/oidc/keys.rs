//! JSON Web Key Sets (RFC 7517) and the signature algorithms of RFC 7518 and RFC 8037.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use p521::ecdsa::signature::Verifier;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::Value;

use super::Error;

/// Usable keys in one set.
const KEYS_MAX: usize = 256;

/// Keys tried for one token. Several fit if the token or the keys have no `kid`.
const CANDIDATES_MAX: usize = 8;

/// RSA moduli of 2,048 to 8,192 bits.
const MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

/// A key set is not usable.
#[derive(Debug, thiserror::Error)]
pub enum KeySetError {
    /// The document is not a JSON object with a `keys` list.
    #[error("not a JSON Web Key Set: {0}")]
    Malformed(#[from] serde_json::Error),
    /// The set exceeds the limit.
    #[error("the key set has {0} keys, and the limit is {KEYS_MAX}")]
    TooLarge(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Algorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    Es512,
    EdDsa,
}

impl Algorithm {
    pub(super) fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rs256,
            "RS384" => Self::Rs384,
            "RS512" => Self::Rs512,
            "PS256" => Self::Ps256,
            "PS384" => Self::Ps384,
            "PS512" => Self::Ps512,
            "ES256" => Self::Es256,
            "ES384" => Self::Es384,
            "ES512" => Self::Es512,
            "EdDSA" | "Ed25519" => Self::EdDsa,
            _ => return None,
        })
    }

    fn rsa_parameters(self) -> Option<&'static signature::RsaParameters> {
        Some(match self {
            Self::Rs256 => &signature::RSA_PKCS1_2048_8192_SHA256,
            Self::Rs384 => &signature::RSA_PKCS1_2048_8192_SHA384,
            Self::Rs512 => &signature::RSA_PKCS1_2048_8192_SHA512,
            Self::Ps256 => &signature::RSA_PSS_2048_8192_SHA256,
            Self::Ps384 => &signature::RSA_PSS_2048_8192_SHA384,
            Self::Ps512 => &signature::RSA_PSS_2048_8192_SHA512,
            Self::Es256 | Self::Es384 | Self::Es512 | Self::EdDsa => return None,
        })
    }
}

/// The signature keys of one issuer.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct KeySet(Vec<Key>);

impl KeySet {
    /// Parses a JWKS document. Encryption keys and unsupported or invalid keys are skipped, as RFC 7517 asks.
    pub fn parse(json: &[u8]) -> Result<Self, KeySetError> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<Value>,
        }
        let document: Document = serde_json::from_slice(json)?;
        let keys: Vec<_> = document.keys.iter().filter_map(Key::parse).collect();
        if keys.len() > KEYS_MAX { Err(KeySetError::TooLarge(keys.len())) } else { Ok(Self(keys)) }
    }

    /// The number of usable keys.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn verify(
        &self,
        algorithm: Algorithm,
        id: Option<&str>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), Error> {
        let is_named = |key: &Key| id.is_some() && key.id.as_deref() == id;
        let is_candidate =
            |key: &&Key| key.supports(algorithm) && (is_named(key) || id.and(key.id.as_deref()).is_none());
        let mut error = Error::UnknownKey;
        for key in self.0.iter().filter(is_candidate).take(CANDIDATES_MAX) {
            if key.material.verifies(algorithm, message, signature) {
                return Ok(());
            }
            if is_named(key) {
                error = Error::Signature;
            }
        }
        Err(error)
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Key {
    id: Option<String>,
    /// The only algorithm that the key may be used with.
    algorithm: Option<Algorithm>,
    material: Material,
}

#[derive(Debug, PartialEq, Eq)]
enum Material {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// An uncompressed point, or an Ed25519 key.
    Curve(Vec<u8>),
}

impl Key {
    fn parse(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk.get(name).and_then(Value::as_str);
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
        let number =
            |name: &str| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>());
        // Some issuers omit the leading zeros of a coordinate.
        let coordinate = |name: &str, size: usize| {
            let value = number(name)?;
            Some([vec![0; size.checked_sub(value.len())?], value].concat())
        };
        let point =
            |size| Some(Material::Curve([vec![4], coordinate("x", size)?, coordinate("y", size)?].concat()));
        let operations = jwk.get("key_ops").and_then(Value::as_array);
        if text("use").is_some_and(|usage| usage != "sig")
            || operations.is_some_and(|operations| !operations.iter().any(|operation| operation == "verify"))
        {
            return None;
        }
        let (implied, material) = match (text("kty")?, text("crv")) {
            ("RSA", _) => {
                let modulus = number("n").filter(|modulus| MODULUS_BYTES.contains(&modulus.len()))?;
                (None, Material::Rsa { modulus, exponent: number("e")? })
            }
            ("EC", Some("P-256")) => (Some(Algorithm::Es256), point(32)?),
            ("EC", Some("P-384")) => (Some(Algorithm::Es384), point(48)?),
            ("EC", Some("P-521")) => (Some(Algorithm::Es512), point(66)?),
            ("OKP", Some("Ed25519")) => (Some(Algorithm::EdDsa), Material::Curve(bytes("x")?)),
            _ => return None,
        };
        let declared = match text("alg") {
            Some(name) => Some(Algorithm::from_name(name)?),
            None => None,
        };
        Some(Self { id: text("kid").map(str::to_owned), algorithm: implied.or(declared), material })
    }

    fn supports(&self, algorithm: Algorithm) -> bool {
        self.algorithm.is_none_or(|only| only == algorithm)
            && matches!(self.material, Material::Rsa { .. }) == algorithm.rsa_parameters().is_some()
    }
}

impl Material {
    fn verifies(&self, algorithm: Algorithm, message: &[u8], signed: &[u8]) -> bool {
        let key = match self {
            Self::Rsa { modulus, exponent } => {
                let key = RsaPublicKeyComponents { n: modulus, e: exponent };
                return algorithm
                    .rsa_parameters()
                    .is_some_and(|rsa| key.verify(rsa, message, signed).is_ok());
            }
            Self::Curve(key) => key,
        };
        let algorithm: &dyn signature::VerificationAlgorithm = match algorithm {
            Algorithm::Es256 => &signature::ECDSA_P256_SHA256_FIXED,
            Algorithm::Es384 => &signature::ECDSA_P384_SHA384_FIXED,
            Algorithm::EdDsa => &signature::ED25519,
            Algorithm::Es512 => {
                return p521::ecdsa::VerifyingKey::from_sec1_bytes(key)
                    .and_then(|key| key.verify(message, &p521::ecdsa::Signature::from_slice(signed)?))
                    .is_ok();
            }
            _ => return false,
        };
        UnparsedPublicKey::new(algorithm, key).verify(message, signed).is_ok()
    }
}
