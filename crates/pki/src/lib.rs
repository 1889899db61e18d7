//! Verification of certificates, OCSP responses and OIDC tokens.
