//! Target `proxy_header`: see `checks/proxy_header.rs` for what must hold.

#![no_main]

#[path = "../checks/proxy_header.rs"]
mod proxy_header;

libfuzzer_sys::fuzz_target!(|data: &[u8]| proxy_header::check(data));
