//! Target `s2_stream`: see `checks/s2_stream.rs` for what must hold.

#![no_main]

#[path = "../checks/s2_stream.rs"]
mod s2_stream;

libfuzzer_sys::fuzz_target!(|data: &[u8]| s2_stream::check(data));
