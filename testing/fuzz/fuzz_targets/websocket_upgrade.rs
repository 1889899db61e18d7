//! Target `websocket_upgrade`: see `checks/websocket_upgrade.rs` for what must hold.

#![no_main]

#[path = "../checks/websocket_upgrade.rs"]
mod websocket_upgrade;

libfuzzer_sys::fuzz_target!(|data: &[u8]| websocket_upgrade::check(data));
