//! The signed envelope: `header.payload.signature`, each in unpadded base64url.

use base64::Engine;
use base64::engine::{GeneralPurpose, general_purpose};
use nkeys::KeyPair;
use serde_json::Value;

use crate::KeyKind;
use crate::issues::shorten;
use crate::json::{self, Object};

/// Maximum size of a token, as in nats-server.
pub const TOKEN_BYTES_MAX: usize = 1024 * 1024;

/// The header of every token that this crate writes.
const HEADER: &str = r#"{"typ":"JWT","alg":"ed25519-nkey"}"#;

/// Other NATS libraries ignore the unused bits of the last character.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::URL_SAFE,
    general_purpose::NO_PAD.with_decode_allow_trailing_bits(true),
);

/// A token cannot be decoded or encoded. Messages never contain a whole token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The token exceeds [`TOKEN_BYTES_MAX`].
    #[error("JWT has {0} bytes; the limit is {TOKEN_BYTES_MAX}")]
    TooLarge(usize),
    /// The token does not have three parts.
    #[error("not a JWT: expected three parts separated by dots")]
    Shape,
    /// The named part is not base64url.
    #[error("JWT {0} is not unpadded base64url")]
    Base64(&'static str),
    /// The named part is not the expected JSON.
    #[error("JWT {0} is malformed: {1}")]
    Json(&'static str, String),
    /// The header names another type or algorithm.
    #[error(
        "JWT header must have typ \"JWT\" and alg \"ed25519-nkey\" or \"ed25519\"; post-quantum keys are not supported, \
         so create the operator with `nsc add operator --alg ed25519`"
    )]
    Header,
    /// The claims have an unknown version.
    #[error("JWT has version {0}; versions 1 and 2 are supported")]
    Version(i64),
    /// The token is of another type.
    #[error("expected a JWT of type {expected:?}, found {found:?}")]
    Type {
        /// The type that the caller asked for.
        expected: &'static str,
        /// The type in the token.
        found: String,
    },
    /// The issuer is no public key, or its kind may not sign this type.
    #[error("JWT issuer is not a public nkey that may sign {0} claims")]
    Issuer(&'static str),
    /// The subject is missing or of the wrong kind. Only encoding checks this.
    #[error("JWT subject is not valid for {0} claims")]
    Subject(&'static str),
    /// The issuer did not sign the token.
    #[error("JWT signature does not match its issuer")]
    Signature,
    /// The key pair cannot sign.
    #[error("signing a JWT needs a seed, not a public key")]
    NoSeed,
}

impl Error {
    pub(crate) fn json(part: &'static str, error: &serde_json::Error) -> Self {
        // The message can quote input, and is logged.
        Self::Json(part, shorten(error.to_string().replace(char::is_control, " ")))
    }
}

/// A token whose signature has not been checked.
pub(crate) struct Envelope<'a> {
    /// Whether the header names the algorithm of version 1.
    pub(crate) has_v1_header: bool,
    header_and_payload: &'a str,
    payload: &'a str,
    signature: Vec<u8>,
}

impl<'a> Envelope<'a> {
    /// Splits a token, and returns the fields of its payload too.
    pub(crate) fn open(token: &'a str) -> Result<(Self, Object), Error> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Error::TooLarge(token.len()));
        }
        let (header_and_payload, signature) = token.rsplit_once('.').ok_or(Error::Shape)?;
        let (header, payload) = header_and_payload.split_once('.').ok_or(Error::Shape)?;
        if payload.contains('.') {
            return Err(Error::Shape);
        }
        let header = object("header", header)?;
        let has = |name, value| {
            header.get(name).and_then(Value::as_str).is_some_and(|found| found.eq_ignore_ascii_case(value))
        };
        let has_v1_header = has("alg", "ed25519");
        if !(has("typ", "JWT") && (has_v1_header || has("alg", "ed25519-nkey"))) {
            return Err(Error::Header);
        }
        let signature = BASE64.decode(signature).map_err(|_| Error::Base64("signature"))?;
        Ok((Self { has_v1_header, header_and_payload, payload, signature }, object("payload", payload)?))
    }

    /// Checks the signature, which in version 1 covers only the payload.
    pub(crate) fn verify(&self, issuer: &str, is_v1: bool) -> Result<(), Error> {
        let signed = if is_v1 { self.payload } else { self.header_and_payload };
        KeyPair::from_public_key(issuer)
            .and_then(|key| key.verify(signed.as_bytes(), &self.signature))
            .map_err(|_| Error::Signature)
    }
}

/// The `exp` claim of a token, without checking its signature. It serves to index stored tokens cheaply, and
/// must not decide access.
pub fn unverified_expiry(token: &str) -> Result<i64, Error> {
    Ok(Envelope::open(token)?.1.get("exp").and_then(Value::as_i64).unwrap_or(0))
}

/// Whether a token's header names `ed25519`, the algorithm of version 1.
pub fn has_v1_header(token: &str) -> bool {
    Envelope::open(token).is_ok_and(|(envelope, _)| envelope.has_v1_header)
}

/// Checks that `issuer` is one of the kinds that may sign claims of type `kind`.
pub(crate) fn check_issuer(issuer: &str, kind: &'static str, allowed: &[KeyKind]) -> Result<(), Error> {
    KeyKind::of(issuer).filter(|found| allowed.contains(found)).map(drop).ok_or(Error::Issuer(kind))
}

/// Wraps a payload in a version 2 envelope.
pub(crate) fn seal(payload: &Value, signer: &KeyPair) -> Result<String, Error> {
    let mut token = BASE64.encode(HEADER);
    token.push('.');
    BASE64.encode_string(payload.to_string(), &mut token);
    let signature = signer.sign(token.as_bytes()).map_err(|_| Error::NoSeed)?;
    token.push('.');
    BASE64.encode_string(signature, &mut token);
    if token.len() > TOKEN_BYTES_MAX { Err(Error::TooLarge(token.len())) } else { Ok(token) }
}

fn object(part: &'static str, encoded: &str) -> Result<Object, Error> {
    let bytes = BASE64.decode(encoded).map_err(|_| Error::Base64(part))?;
    let mut object = serde_json::from_slice(&bytes).map_err(|error| Error::json(part, &error))?;
    json::normalize_fields(&mut object);
    Ok(object)
}
