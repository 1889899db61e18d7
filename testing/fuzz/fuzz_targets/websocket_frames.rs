//! Target `websocket_frames`: see `checks/websocket_frames.rs` for what must hold.

#![no_main]

#[path = "../checks/websocket_frames.rs"]
mod websocket_frames;

libfuzzer_sys::fuzz_target!(|data: &[u8]| websocket_frames::check(data));
