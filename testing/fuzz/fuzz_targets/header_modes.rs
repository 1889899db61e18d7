//! Target `header_modes`: see `checks/header_modes.rs` for what must hold.

#![no_main]

#[path = "../checks/header_modes.rs"]
mod header_modes;

libfuzzer_sys::fuzz_target!(|data: &[u8]| header_modes::check(data));
