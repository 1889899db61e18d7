//! Certificates, OCSP responses and tokens that other implementations wrote.

#![allow(clippy::unwrap_used, reason = "helpers of a test")]

#[path = "../../../../testing/fuzz/checks/mutate.rs"]
mod mutate;
mod ocsp;
#[path = "../../../../testing/fuzz/checks/ocsp_response.rs"]
mod ocsp_response;
mod oidc;
#[path = "../../../../testing/fuzz/checks/oidc_token.rs"]
mod oidc_token;
mod verifier;
