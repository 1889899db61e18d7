//! Verification of OIDC and Kubernetes ServiceAccount tokens: signed JWTs (RFC 7519) and key sets (RFC 7517).
//!
//! Only asymmetric algorithms exist here, and keys come only from the issuer's key set: the `jwk`, `jku` and `x5c`
//! headers are ignored. Times are Unix seconds.

mod keys;

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};

use self::keys::Algorithm;
pub use self::keys::{KeySet, KeySetError};

/// Longest accepted token.
pub const TOKEN_BYTES_MAX: usize = 32 * 1024;

/// Characters of an unverified value that an error repeats.
const QUOTE_CHARS_MAX: usize = 128;

/// A token is refused. The text never contains the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The token is not three base64url parts with JSON objects.
    #[error("the token is not a signed JWT of at most {TOKEN_BYTES_MAX} bytes")]
    Malformed,
    /// The `alg` header is `none`, an HMAC or unknown.
    #[error("unsupported token algorithm {0}: use RS*, PS*, ES* or EdDSA")]
    Algorithm(String),
    /// The `crit` header lists extensions, of which none is supported.
    #[error("the token has a critical header extension")]
    Critical,
    /// A registered claim is absent or has the wrong type.
    #[error("the token's \"{0}\" claim is missing or invalid")]
    Claim(&'static str),
    /// The `iss` claim differs.
    #[error("the token's issuer {0} is not configured")]
    Issuer(String),
    /// The `aud` claim names no configured audience.
    #[error("the token's audience {0} is not among the configured audiences")]
    Audience(String),
    /// `exp` has passed.
    #[error("the token expired {0} s ago")]
    Expired(i64),
    /// `nbf` is in the future.
    #[error("the token is not valid for another {0} s")]
    NotYetValid(i64),
    /// The key set has no key for the token. A newer set may have one.
    #[error("the issuer has no key for the token's kid and algorithm")]
    UnknownKey,
    /// The key that the token names does not verify it.
    #[error("the token's signature is invalid")]
    Signature,
}

/// Requirements for the tokens of one issuer.
#[derive(Debug, Clone, Copy)]
pub struct Policy<'a> {
    /// The exact `iss` claim.
    pub issuer: &'a str,
    /// The `aud` claim must contain one of these.
    pub audiences: &'a [String],
    /// Tolerance for `exp` and `nbf`.
    pub clock_skew: Duration,
}

/// The contents of a verified token.
#[derive(Debug, Clone, PartialEq)]
pub struct Verified {
    /// The `sub` claim.
    pub subject: String,
    /// The first second at which the token is refused: `exp` plus the clock skew.
    pub expires: i64,
    /// All claims.
    pub claims: Map<String, Value>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<IgnoredAny>,
}

/// A parsed token that is not verified yet. Not `Debug`, because it is a credential.
pub struct Token<'a> {
    header: Header,
    claims: Map<String, Value>,
    /// The encoded header and claims.
    signed: &'a str,
    signature: Vec<u8>,
}

impl<'a> Token<'a> {
    /// Parses the compact serialization.
    pub fn parse(text: &'a str) -> Result<Self, Error> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err(Error::Malformed);
        }
        let (signed, signature) = text.rsplit_once('.').ok_or(Error::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(Error::Malformed)?;
        Ok(Self { header: json(header)?, claims: json(claims)?, signed, signature: decode(signature)? })
    }

    /// The unverified `iss` claim, for choosing the policy and keys.
    pub fn issuer(&self) -> Option<&str> {
        self.claims.get("iss")?.as_str()
    }

    /// Verifies the token. Claims are checked first, so a stale token costs no signature check or key lookup.
    pub fn verify(&self, policy: Policy<'_>, keys: &KeySet, now: i64) -> Result<Verified, Error> {
        let Header { alg, kid, crit } = &self.header;
        let algorithm =
            Algorithm::from_name(alg).ok_or_else(|| Error::Algorithm(quote(&alg.as_str().into())))?;
        if crit.is_some() {
            return Err(Error::Critical);
        }
        let issuer = self.issuer().ok_or(Error::Claim("iss"))?;
        if issuer != policy.issuer {
            return Err(Error::Issuer(quote(&issuer.into())));
        }
        self.check_audience(policy.audiences)?;
        let expires = self.check_validity(policy.clock_skew, now)?;
        let subject = self.claims.get("sub").and_then(Value::as_str).filter(|subject| !subject.is_empty());
        let subject = subject.ok_or(Error::Claim("sub"))?;
        keys.verify(algorithm, kid.as_deref(), self.signed.as_bytes(), &self.signature)?;
        Ok(Verified { subject: subject.to_owned(), expires, claims: self.claims.clone() })
    }

    fn check_audience(&self, accepted: &[String]) -> Result<(), Error> {
        let claim = self.claims.get("aud").ok_or(Error::Claim("aud"))?;
        let audiences = claim.as_array().map_or_else(|| std::slice::from_ref(claim), Vec::as_slice);
        if audiences.iter().any(|audience| accepted.iter().any(|accepted| audience == accepted)) {
            Ok(())
        } else {
            Err(Error::Audience(quote(claim)))
        }
    }

    fn check_validity(&self, clock_skew: Duration, now: i64) -> Result<i64, Error> {
        let expiry = self.time("exp")?.ok_or(Error::Claim("exp"))?;
        let expires = expiry.saturating_add_unsigned(clock_skew.as_secs());
        if now >= expires {
            return Err(Error::Expired(now.saturating_sub(expiry)));
        }
        match self.time("nbf")? {
            Some(start) if now < start.saturating_sub_unsigned(clock_skew.as_secs()) => {
                Err(Error::NotYetValid(start.saturating_sub(now)))
            }
            _ => Ok(expires),
        }
    }

    /// A time claim, which may have a fraction.
    fn time(&self, name: &'static str) -> Result<Option<i64>, Error> {
        let seconds = |value: &Value| value.as_f64().map(|seconds| seconds as i64).ok_or(Error::Claim(name));
        self.claims.get(name).map(seconds).transpose()
    }
}

fn decode(part: &str) -> Result<Vec<u8>, Error> {
    URL_SAFE_NO_PAD.decode(part).map_err(|_| Error::Malformed)
}

fn json<T: DeserializeOwned>(part: &str) -> Result<T, Error> {
    serde_json::from_slice(&decode(part)?).map_err(|_| Error::Malformed)
}

/// An unverified value for a log line: escaped and shortened.
fn quote(value: &Value) -> String {
    value.to_string().chars().take(QUOTE_CHARS_MAX).collect()
}
