//! Target `ocsp_response`: see `checks/ocsp_response.rs` for what must hold.

#![no_main]

#[path = "../checks/ocsp_response.rs"]
mod ocsp_response;

libfuzzer_sys::fuzz_target!(|data: &[u8]| ocsp_response::check(data));
