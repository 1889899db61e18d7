//! Logins with OIDC tokens.
