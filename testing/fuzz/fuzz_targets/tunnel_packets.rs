//! Target `tunnel_packets`: see `checks/tunnel_packets.rs` for what must hold.

#![no_main]

#[path = "../checks/tunnel_packets.rs"]
mod tunnel_packets;

libfuzzer_sys::fuzz_target!(|data: &[u8]| tunnel_packets::check(data));
