//! Target `trace_headers`: see `checks/trace_headers.rs` for what must hold.

#![no_main]

#[path = "../checks/trace_headers.rs"]
mod trace_headers;

libfuzzer_sys::fuzz_target!(|data: &[u8]| trace_headers::check(data));
