//! Target `mqtt_packets`: see `checks/mqtt_packets.rs` for what must hold.

#![no_main]

#[path = "../checks/mqtt_packets.rs"]
mod mqtt_packets;

libfuzzer_sys::fuzz_target!(|data: &[u8]| mqtt_packets::check(data));
