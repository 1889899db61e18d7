//! Certificate and signature verification, shared by the broker and the operator.
//!
//! The verifiers accept the certificates that nats-server accepts, including some that webpki alone rejects. The
//! crate also verifies OCSP responses and OIDC tokens. It does no I/O: callers supply bytes and the time.

mod ecdsa;
pub mod explain;
mod keys;
pub mod ocsp;
pub mod oidc;
mod trust;
mod verifier;

pub use keys::{KeyError, certified_key, provider};
pub use trust::{Chain, Trust, Usage};
pub use verifier::{
    ClientVerifier, ServerVerifier, StapleObserver, verify_tls12_signature, verify_tls13_signature,
};
