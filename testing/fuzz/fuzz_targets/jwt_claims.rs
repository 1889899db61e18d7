//! Target `jwt_claims`: see `checks/jwt_claims.rs` for what must hold.

#![no_main]

#[path = "../checks/jwt_claims.rs"]
mod jwt_claims;

libfuzzer_sys::fuzz_target!(|data: &[u8]| jwt_claims::check(data));
