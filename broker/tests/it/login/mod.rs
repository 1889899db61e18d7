//! Logins with nkeys, user JWTs and auth callout.
