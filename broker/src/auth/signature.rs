//! Verifies signatures of the nonce, by users and by trusted proxies.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};

use super::attempt::{Attempt, Refusal};
use crate::bus::Nonce;

/// Whether the client signed the nonce with the private half of `key`.
pub(super) fn is_signed_by(attempt: &Attempt, key: &str) -> bool {
    attempt.credentials.signature.as_deref().is_some_and(|signature| verify(key, attempt.nonce, signature))
}

/// The trusted proxy that the client came through. A proxy signature is ignored if no proxy is trusted.
pub(super) fn proxy(attempt: &Attempt, trusted: &[Arc<str>]) -> Result<Option<Arc<str>>, Refusal> {
    let Some(signature) = attempt.credentials.proxy_signature.as_deref().filter(|_| !trusted.is_empty())
    else {
        return Ok(None);
    };
    let key = trusted.iter().find(|key| verify(key, attempt.nonce, signature));
    key.cloned().map(Some).ok_or(Refusal::ProxyNotTrusted)
}

fn verify(key: &str, nonce: Nonce, signature: &str) -> bool {
    let Ok(signature) = URL_SAFE_NO_PAD.decode(signature).or_else(|_| STANDARD.decode(signature)) else {
        return false;
    };
    nkeys::KeyPair::from_public_key(key)
        .is_ok_and(|key| key.verify(nonce.to_string().as_bytes(), &signature).is_ok())
}
