//! Target `oidc_token`: see `checks/oidc_token.rs` for what must hold.

#![no_main]

#[path = "../checks/oidc_token.rs"]
mod oidc_token;

libfuzzer_sys::fuzz_target!(|data: &[u8]| oidc_token::check(data));
